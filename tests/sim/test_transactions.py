"""Runs seeds of the transaction simulation, and checks its fault coverage and its detection of planted bugs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.sim.transactions.__main__ import find_plant, run_seeds
from tests.sim.transactions.planted_bugs import PLANTS, Patcher
from tests.sim.transactions.world import EVENTS, FAULTS, World

pytestmark = pytest.mark.slow

SEEDS = 100


def test_every_transaction_commits_or_aborts_atomically() -> None:
    occurrences, _, transactions, failures = run_seeds(0, SEEDS)
    assert not failures, f"{len(failures)} of {SEEDS} seeds failed: {failures[0][1]}"
    assert transactions >= 10 * SEEDS
    rare = {what: occurrences[what] for what in (*FAULTS, *EVENTS) if occurrences[what] < 0.05 * SEEDS}
    assert not rare, f"in too few of {SEEDS} seeds: {rare}"


def test_simulation_is_deterministic() -> None:
    first, second = World(7).run(), World(7).run()
    assert first.story == second.story
    assert first.counts == second.counts


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
def test_planted_bug_is_detected(plant: Callable[[Patcher], None]) -> None:
    assert find_plant(plant) is not None
