"""The cause of a loss, from the state in which a kill left the service."""

import pytest

from blumfeld.checks.crash.advice import find_cause
from blumfeld.checks.crash.verdict.record import Snapshot
from tests.checks.crash.verdict.models import ALL, ModelRunner, invoices, rows


def cause_of_loss(model, lost, committed, scenario="kill-after-commit"):
    """Return the cause and the evidence. Even inputs are in partition 0, and odd ones in partition 1."""
    runner = ModelRunner(model)
    stop = Snapshot(runner.effects([i for i in committed if i not in lost]), frozenset(ALL), frozenset(committed))
    record = runner.run([i for i in ALL if i not in lost], snapshots=[stop])
    outcomes = [outcome for outcome in runner.judge(record) if outcome.result == "lost"]
    return find_cause("lost", scenario, outcomes, record, runner.evidence.expectation)


@pytest.mark.parametrize("model", [invoices, rows])
@pytest.mark.parametrize(
    ("lost", "committed", "cause"),
    [
        ([2], [0, 2, 4], "commit-out-of-order"),
        ([0, 1], [0, 1, 2, 3], "commit-out-of-order"),
        ([4], [0, 2, 4], "early-commit"),
        ([2, 4], [0, 2, 4], "early-commit"),
        ([2], [0, 1, 2, 3], "early-commit"),
        ([0, 3], [0, 1, 2, 3], "early-commit"),
    ],
)
def test_a_commit_is_out_of_order_if_its_own_record_was_complete(model, lost, committed, cause):
    assert cause_of_loss(model, lost, committed)[0] == cause


def test_the_evidence_has_the_committed_offset():
    assert "committed offset 4 of orders-0" in cause_of_loss(invoices, [2], [0, 2, 4, 6])[1]


def test_an_error_keeps_its_own_cause_and_gets_both_kinds_of_advice():
    cause, evidence = cause_of_loss(invoices, [2], [0, 2, 4], "reject-output")
    assert (cause, "concurrently" in evidence) == ("ignored-error", True)


def test_a_commit_for_an_input_without_effects_gets_both_kinds_of_advice():
    def filtered(lives):
        return [effect for effect in invoices(lives) if '"o-5"' not in effect.text]

    cause, evidence = cause_of_loss(filtered, [2], [0, 2, 4], "hold-output")
    assert (cause, "concurrently" in evidence) == ("early-commit", True)
