"""Runs the recipes for other languages and the control port's examples exactly as printed."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from kafka import KafkaConsumer

from blumfeld.testing import Cluster
from tests.cli.shell import blumfeld
from tests.interop.java import class_path, require_java
from tests.interop.node import MODULES, require_packages

GUIDES = Path(__file__).parents[2] / "docs" / "guides"
RECIPES, CONTROL_PORT = GUIDES / "recipes.md", GUIDES / "control-port.md"
GO, JEST = Path(__file__).parent / "go", Path(__file__).parent / "jest"
AND_THEN = f"{sys.executable} -m blumfeld consume orders --from-start && {sys.executable} -m blumfeld fault list --json"
SPRING_POM = """<project>
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-parent</artifactId><version>4.0.0</version>
  </parent>
  <artifactId>shop</artifactId>
  <dependencies>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-kafka</artifactId></dependency>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-test</artifactId></dependency>
  </dependencies>
</project>
"""
SPRING_APPLICATION = "package shop; @org.springframework.boot.autoconfigure.SpringBootApplication class Shop {}"


def write_recipe(page: Path, language: str, file: Path, number: int = 0) -> None:
    """Write one of a page's blocks in `language` to `file`."""
    recipe = re.findall(rf"^```{language}\n(.*?)^```$", page.read_text(), re.MULTILINE | re.DOTALL)[number]
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(recipe)


def assert_written_once(command: str, directory: Path, printed: str = "", **environment: str) -> None:
    """Run a recipe against a broker and check that the fault fired and the order was written exactly once."""
    done = blumfeld("run", "--", "sh", "-c", f"cd {directory} && {command} >&2 && {AND_THEN}", **environment)
    assert done.returncode == 0, done.stdout + done.stderr
    assert printed in done.stderr
    output = re.fullmatch(r"two coffees\n(.*)", done.stdout, re.DOTALL)
    assert output, done.stdout + done.stderr
    assert [(fault["api"], fault["times"], fault["done"]) for fault in json.loads(output[1])] == [("PRODUCE", 1, 1)]


def run_greeter(runner: str, directory: Path) -> str:
    """Run the page's command for a test runner with its seed file, and return the output of the passed tests."""
    write_recipe(RECIPES, "yaml", directory / "seed.yaml")
    (command,) = re.findall(rf"`(blumfeld run --seed seed.yaml -- {runner} .*?)`", RECIPES.read_text())
    done = subprocess.run([sys.executable, "-m", *command.split()], cwd=directory, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def control_port_commands() -> list[str]:
    """Return the page's first `curl` command, one for each row of its table, and its `blumfeld fault` command."""
    page = CONTROL_PORT.read_text()
    (example,) = re.findall(r"^\$ (curl \$CONTROL/.*)", page, re.MULTILINE)
    rows = re.findall(r"^\| `(GET|POST) (\S+)` \| (?:`(.*?)` )?\|", page, re.MULTILINE)
    assert len(rows) == len(re.findall(r"^\| `(?:GET|POST) ", page, re.MULTILINE)) > 0
    requests = [
        f'curl -X {method} "$CONTROL/{path}"' + (f" -d '{body}'" if body else "") for method, path, body in rows
    ]
    (command,) = re.findall(r"`(blumfeld fault add .*?)`", page)
    return [example, *requests, command]


@pytest.mark.slow
def test_curl_recipe(tmp_path: Path) -> None:
    """Only the `links/cut` line fails, because a single broker has no link to cut."""
    if shutil.which("curl") is None:
        pytest.skip("needs curl")
    with Cluster(data=tmp_path / "data") as cluster:
        # librdkafka can deadlock if close() finds an assignment that no poll() has handled.
        consumer = KafkaConsumer(
            bootstrap_servers=cluster.bootstrap_servers, group_id="kitchen", enable_auto_commit=False
        )
        consumer.subscribe([cluster.kafka.topic("orders")])
        cluster.kafka.wait_until(
            lambda: consumer.poll(100) or cluster.kafka.members("kitchen"), "the group has a member"
        )
        home = os.path.dirname(sys.executable)
        environment = {**os.environ, "CONTROL": str(cluster.control().url), "PATH": f"{home}:{os.environ['PATH']}"}
        for line in control_port_commands():
            done = subprocess.run(line, shell=True, cwd=tmp_path, env=environment, capture_output=True, text=True)
            assert done.returncode == 0, done.stderr
            assert ('{"error"' in done.stdout) == ("links/cut" in line), (line, done.stdout)
        consumer.close()


@pytest.mark.interop
@pytest.mark.full
def test_javascript_recipe(tmp_path: Path) -> None:
    (tmp_path / "node_modules").symlink_to(require_packages(JEST, MODULES.with_name("blumfeld-jest")))
    shutil.copy(JEST / "package.json", tmp_path)
    write_recipe(RECIPES, "javascript", tmp_path / "greeter.test.js")
    assert "3 passed" in run_greeter("npx", tmp_path)


@pytest.mark.java
def test_java_recipe(tmp_path: Path) -> None:
    jars = require_java()
    write_recipe(CONTROL_PORT, "java", tmp_path / "Order.java")
    assert_written_once("java Order.java", tmp_path, "written at offset 0\n", CLASSPATH=class_path(jars))


@pytest.mark.interop
@pytest.mark.full
def test_go_recipe(tmp_path: Path) -> None:
    if shutil.which("go") is None:
        pytest.skip("needs Go: no `go` on the path")
    for name in ("go.mod", "go.sum"):
        shutil.copy(GO / name, tmp_path)
    write_recipe(RECIPES, "go", tmp_path / "greeter_test.go")
    assert re.search(r"^ok .*\ds$", run_greeter("go", tmp_path), re.MULTILINE)


@pytest.mark.java
@pytest.mark.full
def test_spring_boot_recipe(tmp_path: Path) -> None:
    if shutil.which("mvn") is None:
        pytest.skip("needs Maven: no `mvn` on the path")
    write_recipe(RECIPES, "java", tmp_path / "src/test/java/shop/GreeterTest.java")
    write_recipe(RECIPES, "properties", tmp_path / "src/main/resources/application.properties")
    (tmp_path / "src/test/java/shop/Shop.java").write_text(SPRING_APPLICATION)
    (tmp_path / "pom.xml").write_text(SPRING_POM)
    assert "Tests run: 3, Failures: 0, Errors: 0, Skipped: 0" in run_greeter("mvn", tmp_path)


NAMED_GO_TEST = """package shop

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestOnce(parent *testing.T) {
	t := named(parent)
	output, _ := exec.Command("sh", "-c", os.Getenv("ORDER")).Output()
	if orders := strings.Fields(string(output)); len(orders) != 1 {
		t.Fatalf("got %v, want [tea]", orders)
	}
}

func TestPasses(parent *testing.T) { named(parent) }
"""
NAMED_JUNIT_TEST = """package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

@org.junit.jupiter.api.extension.ExtendWith(NamedTests.class)
class OrderTest {
    @Test
    void once() throws Exception {
        assertEquals(1, new ProcessBuilder("sh", "-c", System.getenv("ORDER")).start().inputReader().lines().count());
    }

    @Test
    void passes() {}
}
"""
ORDER = f"""{sys.executable} -c '
import os
from confluent_kafka import Producer
producer = Producer({{"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}})
producer.produce("orders", "tea")
producer.flush()' && {sys.executable} -m blumfeld consume orders --from-start"""


def assert_explained(command: str, directory: Path, test: str) -> None:
    """Run a suite whose one failed test gets a duplicate from `$ORDER`, and check the report."""
    chaos = "--chaos-replay=timeout-after-write:PRODUCE:orders:1"
    words = [sys.executable, "-m", "blumfeld", "run", chaos, "--", *command.split()]
    done = subprocess.run(words, cwd=directory, env=os.environ | {"ORDER": ORDER}, capture_output=True, text=True)
    assert f"Failed test {test}:\n  Likely cause: Offsets 0 and 1 of orders-0" in done.stderr, done.stdout + done.stderr
    assert done.stderr.count("Failed test") == 1


@pytest.mark.interop
@pytest.mark.full
def test_go_names_its_tests(tmp_path: Path) -> None:
    if shutil.which("go") is None:
        pytest.skip("needs Go: no `go` on the path")
    write_recipe(RECIPES, "go", tmp_path / "named_test.go", 1)
    (tmp_path / "order_test.go").write_text(NAMED_GO_TEST)
    (tmp_path / "go.mod").write_text("module shop\ngo 1.21\n")
    assert_explained("go test -p 1 ./...", tmp_path, "TestOnce")


@pytest.mark.java
@pytest.mark.full
def test_junit_names_its_tests(tmp_path: Path) -> None:
    if shutil.which("mvn") is None:
        pytest.skip("needs Maven: no `mvn` on the path")
    write_recipe(RECIPES, "java", tmp_path / "src/test/java/shop/NamedTests.java", 1)
    (tmp_path / "src/test/java/shop/OrderTest.java").write_text(NAMED_JUNIT_TEST)
    (tmp_path / "pom.xml").write_text(SPRING_POM)
    assert_explained("mvn --batch-mode test", tmp_path, "OrderTest.once()")
