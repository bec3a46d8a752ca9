"""Tests that the public interface of every release still exists. Additions are always allowed."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.promise.releases import record, surfaces


@pytest.mark.slow
def test_nothing_was_removed_and_no_argument_became_required() -> None:
    """This is one test because every xdist worker would collect the interface again for a shared fixture."""
    today = json.loads(subprocess.check_output([sys.executable, "-m", "tests.promise.surface"]))
    releases, broken = surfaces(), []
    for version, released in releases.items():
        for section, lines in released["offers"].items():
            broken += [f"{version}: {section} lost {line}" for line in set(lines) - set(today["offers"][section])]
        for name, required in released["demands"].items():
            added = set(today["demands"].get(name, ())) - set(required)
            broken += [f"{version}: {name} now requires {argument}" for argument in added]
    assert releases
    assert not broken, "\n".join(sorted(broken))


def test_recorded_differences_rebuild_each_release(tmp_path) -> None:
    releases = {
        "0.9.0": {"offers": {"a": ["2", "3"], "b": ["1"]}, "demands": {"f": ["y", "x"], "g": ["x"], "h": []}},
        "0.10.0": {"offers": {"a": ["1", "2"], "c": ["1"]}, "demands": {"f": ["y", "x"], "g": [], "i": []}},
    }
    for version in (*releases, "0.10.0"):
        record(version, releases[version], tmp_path)
    with pytest.raises(SystemExit, match="newest version"):
        record("0.9.0", releases["0.10.0"], tmp_path)
    assert surfaces(tmp_path) == releases


def test_fatal_error_exit_code_is_70() -> None:
    from blumfeld.launch.node_process.main import EXIT_FAULT

    assert EXIT_FAULT == 70
