"""Runs seeds of the full-cluster simulation, and checks its detection of planted bugs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import pytest

from tests.sim.universe.faults import FAULTS
from tests.sim.universe.planted_bugs import PLANTS, Patcher, acknowledge_retries_before_flush, truncate_without_a_copy
from tests.sim.universe.runner import find, run_seed, run_seeds
from tests.sim.universe.world import SECONDS

SEEDS = 12
MAX_EVENTS = 120_000
"""The event limit of one seed. 20,000 events take about a second of CPU time."""
REGRESSION_SEEDS = (521, 615, 622, 724, 900079, 460370792)
"""Seeds that found bugs. A change in event order changes these runs, so unit tests also cover each broker bug.

- 521: a broker delivered share group records after it had stopped sharing them.
- 615: the simulation cut the power of two nodes at once.
- 622: a client accepted a deposed leader's claim that its position was lost.
- 724: an idle replica stayed out of the ISR after its broker had been fenced.
- 900079: a check reported a valid batch as truncated, because its torn write had lost only zeros.
- 460370792: a probe took the transaction that its own late AddPartitionsToTxn had opened for the finished one.
"""
PARTS = 6
"""The number of tests among which the seeds are split, so that they can run in parallel."""
SLOWLY_FOUND = (acknowledge_retries_before_flush, truncate_without_a_copy)
"""The planted bugs that take much longer to detect than the others."""


@pytest.mark.slow
@pytest.mark.parametrize("part", [0, *(pytest.param(n, marks=pytest.mark.full) for n in range(1, PARTS))])
def test_cluster_invariants_hold_under_faults(part: int) -> None:
    count = SEEDS // PARTS
    counts: Counter[str] = Counter()
    for result in run_seeds(part * count, count):
        replay = f"python -m tests.sim.universe --seed {result.seed}"
        assert not result.failure, f"{result.story}\nseed {result.seed}: {result.failure}\nreplay: {replay}"
        assert result.simulated_s >= 60
        assert result.nodes >= 3
        assert result.events <= MAX_EVENTS
        counts += result.counts
    assert sum(counts[f"fault: {fault.__name__}"] for fault in FAULTS) >= 3 * count
    assert counts["a record acknowledged"] >= 500 * count
    assert counts["a transaction committed"] >= 10 * count


@pytest.mark.slow
@pytest.mark.full
@pytest.mark.parametrize("seed", REGRESSION_SEEDS)
def test_regression_seeds_pass(seed: int) -> None:
    assert [result.failure for result in run_seeds(seed, 1)] == [""]


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [15, pytest.param(SECONDS, marks=pytest.mark.full)])
def test_simulation_is_deterministic(seconds: float) -> None:
    assert run_seed(1, seconds=seconds).fingerprint == run_seed(1, seconds=seconds).fingerprint


@pytest.mark.slow
@pytest.mark.parametrize(
    "plant",
    [pytest.param(plant, marks=pytest.mark.full) if plant in SLOWLY_FOUND else plant for plant in PLANTS],
    ids=lambda plant: plant.__name__,
)
def test_planted_bug_is_detected(plant: Callable[[Patcher], None]) -> None:
    """Try the known seed first, then the others that pass without the bug."""
    known = PLANTS[plant]
    assert find(plant, [known, *(seed for seed in range(SEEDS) if seed != known)]) is not None
