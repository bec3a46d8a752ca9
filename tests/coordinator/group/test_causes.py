"""The bounded history of rebalance causes."""

from __future__ import annotations

from itertools import count

from blumfeld.coordinator.group.causes import LONGEST, MOST_CAUSES, MOST_GROUPS, Causes


def test_only_recent_causes_of_recent_groups_are_kept() -> None:
    causes = Causes(count().__next__)
    for number in range(MOST_CAUSES + 2):
        causes.note("kitchen", f"{number}" * 1000)
    assert [cause.at_ms for cause in causes.of("kitchen")] == list(range(2, MOST_CAUSES + 2))
    assert {len(cause.why) for cause in causes.of("kitchen")} == {LONGEST}
    causes.note("bar", "")
    causes.note("kitchen", "")
    for number in range(MOST_GROUPS - 1):
        causes.note(f"{number}", "")
    assert (len(causes.of("kitchen")), causes.of("bar")) == (MOST_CAUSES, [])
