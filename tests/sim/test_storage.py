"""Runs seeds of the storage simulation, and checks its event coverage and its detection of planted bugs."""

from __future__ import annotations

import pytest

from tests.sim.storage.__main__ import REQUIRED_EVENTS, run_seeds
from tests.sim.storage.planted_bugs import PLANTS, find

pytestmark = pytest.mark.slow

_CHUNK = 30


@pytest.mark.parametrize("first", [0, pytest.param(_CHUNK, marks=pytest.mark.full)])
def test_storage_invariants_hold_and_required_events_occur(first: int) -> None:
    occurrences, failures = run_seeds(first, _CHUNK)
    assert not failures, failures[0]
    print(f"seeds {first} to {first + _CHUNK - 1}: {dict(occurrences)}")
    for what in REQUIRED_EVENTS:
        assert occurrences[what] >= _CHUNK * 0.05, f"{what} occurred in too few seeds: {occurrences}"


@pytest.mark.parametrize("name", PLANTS)
def test_planted_bug_is_detected(name: str) -> None:
    found = find(name)
    assert found is not None, f"{name} was not found in 1,000 seeds"
    print(f"{name}: found by seed {found[0]}: {found[1].splitlines()[0]}")


def test_simulation_is_deterministic() -> None:
    from tests.sim.storage.world import World

    lives = [World(7, 300).run() for _ in range(2)]
    assert lives[0].counts == lives[1].counts
    assert lives[0].log.log_end_offset == lives[1].log.log_end_offset
    assert lives[0].disk.calls == lives[1].disk.calls
