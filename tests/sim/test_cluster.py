"""Runs seeds of the cluster simulation, and checks its fault coverage and its detection of planted bugs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.sim.cluster.__main__ import find_plant, run_seeds
from tests.sim.cluster.planted_bugs import (
    Patcher,
    act_on_stale_metadata,
    count_only_the_committed_isr,
    expand_before_catch_up,
    ignore_divergence,
    shrink_before_it_is_committed,
    skip_follower_truncation,
)
from tests.sim.cluster.world import FAULTS, World

pytestmark = pytest.mark.slow

SEEDS = 60
QUICKLY_FOUND = (
    expand_before_catch_up,
    count_only_the_committed_isr,
    shrink_before_it_is_committed,
    ignore_divergence,
    act_on_stale_metadata,
    skip_follower_truncation,
)
"""The planted bugs that few seeds detect quickly. The others need hundreds or thousands of seeds; run `python -m
tests.sim.cluster --plants`.
"""


def test_replication_invariants_hold_and_every_fault_occurs() -> None:
    occurrences, steps, _, failures = run_seeds(0, SEEDS)
    assert not failures, f"{len(failures)} of {SEEDS} seeds failed: {failures[0][1]}"
    assert steps >= 1_000 * SEEDS
    rare = {what: occurrences[what] for what in (*FAULTS, "election") if occurrences[what] < 0.05 * SEEDS}
    assert not rare, f"in too few of {SEEDS} seeds: {rare}"


def test_simulation_is_deterministic() -> None:
    first, second = World(7).run(), World(7).run()
    assert (first.now, first.steps, first.counts) == (second.now, second.steps, second.counts)


@pytest.mark.parametrize("plant", QUICKLY_FOUND, ids=lambda plant: plant.__name__)
def test_planted_bug_is_detected(plant: Callable[[Patcher], None]) -> None:
    assert find_plant(plant, 100) is not None
