"""Tests that the public interface of every release still exists. Additions are always allowed."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

RELEASES = sorted(Path(__file__).parent.glob("surface-*.json"))


@pytest.mark.slow
def test_nothing_was_removed_and_no_argument_became_required() -> None:
    """This is one test because every xdist worker would collect the interface again for a shared fixture."""
    today = json.loads(subprocess.check_output([sys.executable, "-m", "tests.promise.surface"]))
    broken = []
    for path in RELEASES:
        released = json.loads(path.read_text(encoding="utf-8"))
        for section, lines in released["offers"].items():
            broken += [f"{path.stem}: {section} lost {line}" for line in set(lines) - set(today["offers"][section])]
        for name, required in released["demands"].items():
            added = set(today["demands"].get(name, ())) - set(required)
            broken += [f"{path.stem}: {name} now requires {argument}" for argument in added]
    assert RELEASES
    assert not broken, "\n".join(sorted(broken))


def test_fatal_error_exit_code_is_70() -> None:
    from blumfeld.launch.node_process.main import EXIT_FAULT

    assert EXIT_FAULT == 70
