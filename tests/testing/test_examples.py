"""Tests that the examples in the README, the testing guide and the chaos guide run as printed."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.own_network import has_network_namespaces, in_network_namespace
from tests.testing.examples import PATIENCE_S, assert_shows, examples, named_files, shell_steps

ROOT = Path(__file__).parents[2]
GUIDES = ROOT / "docs" / "guides"
PAGES = [pytest.param(ROOT / "README.md", marks=pytest.mark.readme), GUIDES / "testing.md"]


@pytest.mark.slow
@pytest.mark.skipif(not has_network_namespaces(), reason="the examples use port 9092, so they need a network namespace")
@pytest.mark.parametrize("page", PAGES, ids=lambda path: path.name)
def test_python_examples_run_as_printed(page: Path) -> None:
    assert examples(page)
    command = in_network_namespace(sys.executable, "-m", "tests.testing.examples", str(page))
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=PATIENCE_S * 2)
    assert done.returncode == 0, done.stdout + done.stderr
    if page.name == "README.md":
        assert list(named_files(page)) == ["kitchen.py", "test_kitchen.py"]
        assert "\n2 passed in " in done.stdout, done.stdout


@pytest.fixture
def reader_environment() -> dict[str, str]:
    """Return the variables of a reader who has installed only the packages that the guides name."""
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "PYTEST_"))},
        "PATH": os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]]),
        "PYTEST_ADDOPTS": "-p no:asyncio -p no:hypothesispytest",
        "PYTHONDONTWRITEBYTECODE": "1",  # an edit within a second that keeps the size would go unnoticed
    }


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


CONTAINER_TEST = """
from confluent_kafka import Producer

def test_both_listeners_lead_to_one_broker(kafka):
    producer = Producer({"bootstrap.servers": "127.0.0.2:29092"})
    assert [broker.host for broker in producer.list_topics(timeout=30).brokers.values()] == ["127.0.0.2"]
    producer.produce("orders", "two coffees")
    producer.flush(30)
    assert kafka.bootstrap_servers.startswith("127.0.0.1:")
    kafka.assert_produced("orders", "two coffees")
"""


@pytest.mark.slow
@pytest.mark.skipif(not has_network_namespaces(), reason="a wildcard listener must stay inside a network namespace")
def test_listener_for_containers_serves_another_address(tmp_path: Path, reader_environment: dict[str, str]) -> None:
    blocks = re.findall(r"^```toml\n(.*?)^```$", (GUIDES / "testing.md").read_text(), re.MULTILINE | re.DOTALL)
    (settings,) = [block for block in blocks if "host.docker.internal" in block]
    (tmp_path / "pyproject.toml").write_text(settings.replace("host.docker.internal", "127.0.0.2"))
    (tmp_path / "test_container.py").write_text(CONTAINER_TEST)
    command = in_network_namespace(sys.executable, "-m", "pytest", str(tmp_path))
    done = subprocess.run(command, cwd=ROOT, env=reader_environment, capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_package_docstring_example_runs(tmp_path: Path) -> None:
    import inspect

    import blumfeld.testing

    text = inspect.getdoc(blumfeld.testing) or ""
    example = "\n".join(line[4:] for line in text.splitlines() if line.startswith("    ") or not line)
    assert "import blumfeld\n" in example
    subprocess.run([sys.executable, "-c", example], cwd=tmp_path, check=True, timeout=PATIENCE_S)
