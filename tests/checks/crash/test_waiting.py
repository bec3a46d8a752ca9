"""The time for which output is held."""

from types import SimpleNamespace

import pytest

from blumfeld.checks.crash.waiting import Waiter


@pytest.mark.parametrize(
    ("commit_s", "commits_after_s", "is_noted"),
    [(0.1, 10.1, False), (4.0, 15.0, False), (0.1, 13.0, True), (30.0, 40.0, False)],
)
def test_output_is_held_for_a_flush_of_10_s_and_the_commit_after_it(commit_s, commits_after_s, is_noted):
    run = SimpleNamespace(baseline=SimpleNamespace(commit_s=commit_s), deadline_s=0, instances={1: None}, remarks=[])
    run.until = lambda condition, idle_s, restarts: commits_after_s < idle_s < run.deadline_s + 1
    Waiter(run).wait_while_output_is_held(["invoices"])
    assert ["12 s" in remark for remark in run.remarks] == [True] * is_noted
