"""The second instance joins while output is held, whichever inputs have an output."""

import pytest

from blumfeld.checks.crash.verdict.content import PROBE
from tests.checks.crash.simulated import ORDERS, crash_test, not_exercised

BILLED = {"all": ORDERS, "first": ORDERS[:2], "last": ORDERS[-2:], "both ends": ORDERS[:2] + ORDERS[-2:]}


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("billed", BILLED)
def test_a_commit_of_held_output_at_the_rebalance_is_a_loss(billed):
    report = crash_test("second-instance", billed=BILLED[billed], commits_early_at="revoke")
    assert [finding.cause for finding in report.findings] == ["unfinished-rebalance"]


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("billed", BILLED)
def test_a_service_that_waits_for_its_output_passes(billed):
    report = crash_test("second-instance", billed=BILLED[billed])
    assert report.exit_code(is_strict=True) == 0
    assert not not_exercised(report)


def test_a_note_says_that_writes_outside_kafka_are_not_held():
    report = crash_test("second-instance", place=PROBE)
    assert report.exit_code(is_strict=True) == 0
    assert any("no output was held" in note for _, note in report.notes)
