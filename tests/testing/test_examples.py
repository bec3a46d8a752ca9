"""Tests that the examples in the README, the testing guides and the chaos guide run as printed."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.own_network import has_network_namespaces, in_network_namespace
from tests.testing.examples import PATIENCE_S, assert_shows, examples, named_files, shell_steps

ROOT = Path(__file__).parents[2]
GUIDES = ROOT / "docs" / "guides"
TESTING_GUIDES = [GUIDES / name for name in ("testing.md", "testing-services.md", "testing-faults.md")]

needs_namespace = pytest.mark.skipif(not has_network_namespaces(), reason="fixed ports need a network namespace")


@pytest.mark.slow
@pytest.mark.readme
@needs_namespace
def test_readme_examples_run_as_printed() -> None:
    page = ROOT / "README.md"
    assert examples(page)
    command = in_network_namespace(sys.executable, "-m", "tests.testing.examples", str(page))
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=PATIENCE_S * 2)
    assert done.returncode == 0, done.stdout + done.stderr
    assert list(named_files(page)) == ["test_greeting.py", "kitchen.py", "pyproject.toml", "test_kitchen.py"]
    assert "\n3 passed in " in done.stdout, done.stdout


@pytest.fixture
def reader_environment() -> dict[str, str]:
    """Return the variables of a reader who has installed only the packages that the guides name."""
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "PYTEST_"))},
        "PATH": os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]]),
        "PYTEST_ADDOPTS": f"{os.environ['PYTEST_ADDOPTS']} -p no:asyncio",
        "PYTHONDONTWRITEBYTECODE": "1",  # an edit within a second that keeps the size would go unnoticed
    }


IMPORTED_APPLICATION = """
import os

from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]})


def order(item):
    producer.produce("carts", item)
    producer.flush()
"""
TEST_OF_IMPORTED_APPLICATION = """
import shop


def test_an_order_is_sent(kafka):
    shop.order("tea")
    kafka.assert_produced("carts", "tea", times=1)
"""


@pytest.mark.slow
def test_recipe_for_an_address_that_is_read_at_import(tmp_path: Path, reader_environment: dict[str, str]) -> None:
    page = ROOT / "README.md"
    guide = (GUIDES / "testing-services.md").read_text(encoding="utf-8")
    section = guide.partition("## Code that tests import")[2].partition("\n## ")[0]
    settings = re.findall(r"blumfeld_(?:env|broker) = \[.*?\]", section)
    files = named_files(page) | {"shop.py": IMPORTED_APPLICATION, "test_shop.py": TEST_OF_IMPORTED_APPLICATION}
    files["pyproject.toml"] += "\n".join(settings)
    files["test_kitchen.py"] = files["test_kitchen.py"].replace("@pytest.mark.kafka(brokers=3)\n", "")
    for name, text in files.items():
        (tmp_path / name).write_text(text)

    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(
        command, cwd=tmp_path, env=reader_environment, capture_output=True, text=True, timeout=PATIENCE_S
    )
    assert "\n4 passed in " in done.stdout, done.stdout + done.stderr
    assert "Kafka notes" not in done.stdout, done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("guide", ["testing.md", "chaos.md"])
def test_opening_task_prints_what_the_guide_shows(
    guide: str, tmp_path: Path, reader_environment: dict[str, str]
) -> None:
    steps = list(shell_steps((GUIDES / guide).read_text(encoding="utf-8")))
    assert any(step.output for step in steps)
    for command, shown in steps:
        done = subprocess.run(
            command,
            shell=True,
            cwd=tmp_path,
            env=reader_environment,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
        )
        assert_shows(shown, done.stdout + done.stderr)
        assert done.returncode == (1 if "1 failed" in shown else 0)


def write_suite(directory: Path, section: str = "") -> None:
    """Write the named files of the testing guides, and add the settings of a section to their configuration."""
    for page in TESTING_GUIDES:
        for block, name in re.findall(r"(?ms)^```\w*\n(# (\S+\.\w+)\n.*?)^```$", page.read_text()):
            (directory / name).write_text(block)
    with (directory / "pyproject.toml").open("a") as file:
        file.writelines(recipe(section, "toml") if section else [])


def recipe(section: str, language: str) -> list[str]:
    """Return the code blocks of one section of the guide to kinds of service."""
    text = (GUIDES / "testing-services.md").read_text().split(f"\n## {section}\n")[1].partition("\n## ")[0]
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", text)


def run_suite(directory: Path, environment: dict[str, str], *options: str) -> str:
    """Assert that a suite passes without a skip, a warning or a note, and return pytest's output."""
    command = in_network_namespace("env", "-C", str(directory), sys.executable, "-m", "pytest", "-q", *options)
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=PATIENCE_S * 2)
    assert re.search(r"\n\d+ passed in ", done.stdout), done.stdout + done.stderr
    assert "Kafka notes" not in done.stdout, done.stdout
    return done.stdout


@pytest.mark.slow
@needs_namespace
def test_testing_guides_pass_as_one_suite(tmp_path: Path, reader_environment: dict[str, str]) -> None:
    write_suite(tmp_path)
    blocks = [block for page in (*TESTING_GUIDES, GUIDES / "security.md") for block in examples(page)]
    blocks.remove(*recipe("A container", "python"))
    for number, block in enumerate(blocks):
        (tmp_path / f"test_example_{number:02}.py").write_text(block)
    shutil.copy(tmp_path / "test_billing.py", tmp_path / "test_last.py")  # no example may disturb the shared service
    run_suite(tmp_path, {**reader_environment, "PYTEST_ADDOPTS": os.environ["PYTEST_ADDOPTS"]})


TEST_OF_REPLACED_FIXTURE = """
from confluent_kafka import Producer


@pytest.mark.parametrize("order", ["tea", "coffee"])
def test_each_test_has_an_empty_broker(bootstrap_servers, order):
    offsets = []
    producer = Producer({"bootstrap.servers": bootstrap_servers})
    producer.produce("orders", order, on_delivery=lambda _, record: offsets.append(record.offset()))
    producer.flush(30)
    assert offsets == [0]
"""


@pytest.mark.slow
def test_recipe_for_replacing_testcontainers(tmp_path: Path, reader_environment: dict[str, str]) -> None:
    page = GUIDES / "containers.md"
    (fixture,) = examples(page)
    (setting,) = re.findall(r"`(kafka_isolation = .*?)`", page.read_text(encoding="utf-8"))
    (tmp_path / "pyproject.toml").write_text(f"[tool.pytest.ini_options]\n{setting}\n")
    (tmp_path / "test_orders.py").write_text(fixture + TEST_OF_REPLACED_FIXTURE)
    run_suite(tmp_path, reader_environment)


FAKE_DOCKER = """#!/bin/sh
case $1 in
run)
    for word; do case $word in *=*) export "$word";; esac; done
    echo $$ >container.pid
    exec python billing.py;;
kill) kill -9 "$(cat container.pid)";;
esac
"""
CREATE_TOPIC = """producer.list_topics("orders")\nconsumer.subscribe"""


@pytest.mark.slow
@needs_namespace
def test_container_recipe_uses_the_second_listener(tmp_path: Path, reader_environment: dict[str, str]) -> None:
    write_suite(tmp_path, "A container")
    (tmp_path / "test_billing.py").write_text(*recipe("A container", "python"))
    for file in tmp_path.iterdir():
        file.write_text(file.read_text().replace("host.docker.internal", "127.0.0.2"))
    (tmp_path / "docker").write_text(FAKE_DOCKER)
    (tmp_path / "docker").chmod(0o755)
    run_suite(tmp_path, {**reader_environment, "PATH": f"{tmp_path}{os.pathsep}{reader_environment['PATH']}"})


@pytest.mark.slow
@needs_namespace
@pytest.mark.parametrize("number", [0, 1], ids=["by the fixture", "by the service"])
def test_recipe_for_creating_topics(number: int, tmp_path: Path, reader_environment: dict[str, str]) -> None:
    write_suite(tmp_path)
    (tmp_path / "conftest.py").write_text(recipe("Topics", "python")[number])
    service = tmp_path / "billing.py"
    service.write_text(service.read_text().replace("consumer.subscribe", CREATE_TOPIC))
    run_suite(tmp_path, reader_environment)


@pytest.mark.slow
@needs_namespace
def test_coverage_recipe_measures_the_service(tmp_path: Path, reader_environment: dict[str, str]) -> None:
    write_suite(tmp_path, "Coverage")
    assert re.search(r"\nbilling.py .* (9\d|100)%", run_suite(tmp_path, reader_environment, "--cov=."))


@pytest.mark.slow
def test_package_docstring_example_runs(tmp_path: Path) -> None:
    import inspect

    import blumfeld.testing

    text = inspect.getdoc(blumfeld.testing) or ""
    example = "\n".join(line[4:] for line in text.splitlines() if line.startswith("    ") or not line)
    assert "import blumfeld\n" in example
    subprocess.run([sys.executable, "-c", example], cwd=tmp_path, check=True, timeout=PATIENCE_S)
