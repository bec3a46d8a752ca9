"""Runs seeds of the log directory move simulation, and checks its detection of planted bugs."""

from __future__ import annotations

import pytest

from tests.sim.storage.moves import PLANTS, REQUIRED_EVENTS, find, run_seeds

CHUNK = 40


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 80, CHUNK))
def test_move_invariants_hold_and_required_events_occur(first: int) -> None:
    occurrences, failures = run_seeds(first, CHUNK)
    assert not failures, failures[0]
    for what in REQUIRED_EVENTS:
        assert occurrences[what] >= CHUNK * 0.05, f"{what} occurred in too few seeds: {occurrences}"


@pytest.mark.slow
@pytest.mark.parametrize("name", PLANTS)
def test_planted_bug_is_detected(name: str) -> None:
    assert find(name) is not None
