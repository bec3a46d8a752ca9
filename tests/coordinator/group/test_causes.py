"""The bounded history of rebalance causes."""

from __future__ import annotations

from itertools import count

from blumfeld.coordinator.group.causes import MAX_CAUSES, MAX_GROUPS, MAX_REASON_LENGTH, RebalanceHistory


def test_only_recent_causes_of_recent_groups_are_kept() -> None:
    causes = RebalanceHistory(count().__next__)
    for number in range(MAX_CAUSES + 2):
        causes.record("kitchen", f"{number}" * 1000)
    assert [cause.at_ms for cause in causes.of("kitchen")] == list(range(2, MAX_CAUSES + 2))
    assert {len(cause.why) for cause in causes.of("kitchen")} == {MAX_REASON_LENGTH}
    causes.record("bar", "")
    causes.record("kitchen", "")
    for number in range(MAX_GROUPS - 1):
        causes.record(f"{number}", "")
    assert (len(causes.of("kitchen")), causes.of("bar")) == (MAX_CAUSES, [])
