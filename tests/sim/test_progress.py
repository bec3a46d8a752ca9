"""Runs the table of persistent faults and operations, and checks its detection of planted bugs."""

from __future__ import annotations

import pytest

from tests.sim.progress.faults import FAULTS
from tests.sim.progress.planted_bugs import PLANTS, is_detected
from tests.sim.progress.table import OPERATIONS, run, select

QUICK_FAULTS = ("follower_is_down",)
THOROUGH_FAULTS = (
    "writes_are_rejected",
    "follower_cannot_fetch",
    "leader_has_no_power",
    "quorum_has_no_majority",
    "writes_stay_uncommitted",
    "busy_leader_has_no_power",
)
"""The faults that the system tier runs against all operations. The others get a share of them."""
SAMPLED_FAULTS = [fault for fault in FAULTS if fault not in (*QUICK_FAULTS, *THOROUGH_FAULTS)]
ALWAYS = (
    "produce_with_acks_all",
    "shrink_isr",
    "reassign_to.replace_follower",
    "keep_healthy_leaders",
    "replace_voter",
)
"""The operations that are in every share, because their result depends most on the kind of fault."""
ONE_IN = 6
TIMED_OPERATIONS = (
    "abort_abandoned_transactions",
    "apply_retention",
    "compact_",
    "elect_preferred_leader.automatic",
    "expire_",
    "rebalance_without_a_pending_member",
    "redeliver_records_of_stuck_member",
    "remove_group_of_dead_member",
)
"""The prefixes of operations that only a timer or a periodic task completes."""


@pytest.mark.parametrize("fault", [*QUICK_FAULTS, *(pytest.param(f, marks=pytest.mark.slow) for f in THOROUGH_FAULTS)])
def test_every_operation_makes_progress(fault):
    run(fault)


@pytest.mark.slow
def test_busy_neighbours_postpone_no_timeout_expiry_retention_or_compaction():
    run("neighbours_are_busy", only=TIMED_OPERATIONS)


@pytest.mark.slow
def test_follower_that_fetches_but_never_catches_up_delays_no_write_for_long():
    run("follower_is_slow", only=["shrink_isr"])


@pytest.mark.slow
@pytest.mark.parametrize("fault", SAMPLED_FAULTS)
def test_a_share_of_the_operations_makes_progress(fault):
    share = list(OPERATIONS)[SAMPLED_FAULTS.index(fault) % ONE_IN :: ONE_IN]
    run(fault, only=[*ALWAYS, *share])


@pytest.mark.slow
@pytest.mark.full
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("fault", FAULTS)
def test_whole_table(fault, seed):
    run(fault, seed)


def test_every_operation_runs_under_a_fault_that_does_not_block_it():
    unblocked = {name for fault in FAULTS for name, op in select(fault).items() if not op.needs & FAULTS[fault].blocks}
    assert unblocked == set(OPERATIONS)


@pytest.mark.slow
def test_simulation_is_deterministic():
    first, second = (run("leader_has_no_power", 3, ["commit_transaction."]).universe for _ in range(2))
    assert first.fingerprint == second.fingerprint


@pytest.mark.slow
@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
def test_planted_bug_is_detected(plant):
    assert is_detected(plant)
