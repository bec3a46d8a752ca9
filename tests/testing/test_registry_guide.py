"""Runs the seed and test examples of the schema registry guide as printed."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.testing import Cluster
from tests.testing.examples import examples, run_shell_examples, shell_steps
from tests.testing.pytest_runs import run

PAGE = Path(__file__).parents[2] / "docs" / "guides" / "schema-registry.md"


@pytest.mark.full
def test_seed_example(tmp_path: Path) -> None:
    section = PAGE.read_text().partition("## Seed schemas\n")[2].partition("\n## ")[0]
    steps = list(shell_steps(section))
    assert any(step.output for step in steps)
    run_shell_examples(steps, tmp_path)


@pytest.mark.full
def test_schemas_command_example(tmp_path: Path) -> None:
    section = PAGE.read_text().partition("## Manage schemas\n")[2].partition("\n## ")[0]
    with Cluster(registry=True) as cluster:
        export = f"```console\n$ export SCHEMA_REGISTRY_URL={cluster.registry.url}\n```\n"
        steps = list(shell_steps(export + section))
        assert sum(bool(step.output) for step in steps) >= 4
        run_shell_examples(steps, tmp_path)


@pytest.mark.slow
def test_python_examples(tmp_path: Path) -> None:
    assert "1 passed" in run(tmp_path, test_examples="\n".join(examples(PAGE)))  # the script runs on import
