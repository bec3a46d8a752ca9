"""Runs seeds of the share group simulation, and checks its fault coverage and its detection of planted bugs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.sim.shares.__main__ import find_plant, run_seeds
from tests.sim.shares.planted_bugs import PLANTS
from tests.sim.shares.world import EVENTS, FAULTS, World
from tests.sim.transactions.planted_bugs import Patcher

pytestmark = pytest.mark.slow

SEEDS = 60


def test_every_record_completes_and_no_confirmed_record_is_redelivered() -> None:
    occurrences, _, records, failures = run_seeds(0, SEEDS)
    assert not failures, f"{len(failures)} of {SEEDS} seeds failed: {failures[0][1]}"
    assert records >= 100 * SEEDS
    rare = {what: occurrences[what] for what in (*FAULTS, *EVENTS) if occurrences[what] < 0.05 * SEEDS}
    assert not rare, f"in too few of {SEEDS} seeds: {rare}"


def test_simulation_is_deterministic() -> None:
    first, second = World(7).run(), World(7).run()
    assert first.story == second.story
    assert first.counts == second.counts


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
def test_planted_bug_is_detected(plant: Callable[[Patcher], None]) -> None:
    assert find_plant(plant) is not None
