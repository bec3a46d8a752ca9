"""Runs seeds of the group simulation, and checks its fault coverage and its detection of planted bugs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.sim.groups.__main__ import find_plant, run_seeds
from tests.sim.groups.planted_bugs import PLANTS
from tests.sim.groups.world import EVENTS, FAULTS, World
from tests.sim.transactions.planted_bugs import Patcher

pytestmark = pytest.mark.slow

SEEDS = 80


def test_groups_converge_with_one_owner_per_partition() -> None:
    occurrences, _, _, failures = run_seeds(0, SEEDS)
    assert not failures, f"{len(failures)} of {SEEDS} seeds failed: {failures[0][1]}"
    absent = [what for what in (*FAULTS, *EVENTS) if not occurrences[what]]
    assert not absent, f"in none of {SEEDS} seeds: {absent}"


def test_simulation_is_deterministic() -> None:
    first, second = World(7).run(), World(7).run()
    assert first.story == second.story
    assert first.counts == second.counts


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
def test_planted_bug_is_detected(plant: Callable[[Patcher], None]) -> None:
    assert find_plant(plant) is not None
