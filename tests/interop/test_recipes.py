"""Runs the testing guide's recipes for other languages exactly as printed."""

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
from tests.interop.node import require_kafkajs

PAGE = Path(__file__).parents[2] / "docs" / "guides" / "testing.md"
GO = Path(__file__).parent / "go"
AND_THEN = f"{sys.executable} -m blumfeld consume orders --from-start && {sys.executable} -m blumfeld fault list --json"


def write_recipe(language: str, file: Path) -> None:
    """Write the guide's recipe for `language` to `file`."""
    (recipe,) = re.findall(rf"^```{language}\n(.*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    file.write_text(recipe)


def assert_written_once(command: str, **environment: str) -> None:
    """Run a recipe against a broker and check that the fault fired and the order was written exactly once."""
    done = blumfeld("run", "--", "sh", "-c", f"{command} && {AND_THEN}", **environment)
    assert done.returncode == 0, done.stdout + done.stderr
    output = re.fullmatch(r"taken at offset 0\ntwo coffees\n(.*)", done.stdout, re.DOTALL)
    assert output, done.stdout + done.stderr
    assert [(fault["api"], fault["times"]) for fault in json.loads(output[1])] == [("PRODUCE", 1)]


@pytest.mark.slow
def test_curl_recipe(tmp_path: Path) -> None:
    """Only the `links/cut` line fails, because a single broker has no link to cut."""
    if shutil.which("curl") is None:
        pytest.skip("needs curl")
    (block,) = re.findall(r"^```console\n(\$ curl .*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    lines = [line.removeprefix("$ ") for line in block.splitlines()]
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
        for line in lines:
            done = subprocess.run(line, shell=True, cwd=tmp_path, env=environment, capture_output=True, text=True)
            assert done.returncode == 0, done.stderr
            assert ('{"error"' in done.stdout) == ("links/cut" in line), (line, done.stdout)
        consumer.close()


@pytest.mark.interop
def test_javascript_recipe(tmp_path: Path) -> None:
    modules = require_kafkajs()
    write_recipe("javascript", tmp_path / "order.js")
    assert_written_once(f"node {tmp_path}/order.js", NODE_PATH=str(modules), KAFKAJS_NO_PARTITIONER_WARNING="1")


@pytest.mark.java
def test_java_recipe(tmp_path: Path) -> None:
    jars = require_java()
    write_recipe("java", tmp_path / "Order.java")
    assert_written_once(f"java {tmp_path}/Order.java", CLASSPATH=class_path(jars))


@pytest.mark.interop
@pytest.mark.full
def test_go_recipe(tmp_path: Path) -> None:
    if shutil.which("go") is None:
        pytest.skip("needs Go: no `go` on the path")
    for name in ("go.mod", "go.sum"):
        shutil.copy(GO / name, tmp_path)
    write_recipe("go", tmp_path / "main.go")
    subprocess.run(["go", "build", "-o", "order", "."], cwd=tmp_path, check=True)
    assert_written_once(str(tmp_path / "order"))
