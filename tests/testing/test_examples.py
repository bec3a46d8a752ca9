"""Tests that the Python examples in the README and the testing guide run as printed."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.own_network import has_network_namespaces, in_network_namespace
from tests.testing.examples import PATIENCE_S, examples

ROOT = Path(__file__).parents[2]
PAGES = [pytest.param(ROOT / "README.md", marks=pytest.mark.readme), ROOT / "docs" / "guides" / "testing.md"]


@pytest.mark.slow
@pytest.mark.skipif(not has_network_namespaces(), reason="the examples use port 9092, so they need a network namespace")
@pytest.mark.parametrize("page", PAGES, ids=lambda path: path.name)
def test_python_examples_run_as_printed(page: Path) -> None:
    assert examples(page)
    command = in_network_namespace(sys.executable, "-m", "tests.testing.examples", str(page))
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=PATIENCE_S * 2)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_package_docstring_example_runs(tmp_path: Path) -> None:
    import inspect

    import blumfeld.testing

    text = inspect.getdoc(blumfeld.testing) or ""
    example = "\n".join(line[4:] for line in text.splitlines() if line.startswith("    ") or not line)
    assert "import blumfeld\n" in example
    subprocess.run([sys.executable, "-c", example], cwd=tmp_path, check=True, timeout=PATIENCE_S)
