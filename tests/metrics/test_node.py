"""Tests for the metrics that a node counts from metadata changes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from blumfeld.cluster.metadata.topics import RECOVERED, RECOVERING
from blumfeld.metrics.node import UncleanElections


def change(before: int, now: int) -> Any:
    """Return a metadata delta that elects a leader and changes the recovery state from `before` to `now`."""
    was, is_now = (SimpleNamespace(leader_recovery_state=state) for state in (before, now))
    was.leader_epoch, is_now.leader_epoch, is_now.has_leader = 1, 2, True
    topic = SimpleNamespace(previous_partition=lambda index: was)
    return SimpleNamespace(topics=SimpleNamespace(changed_partitions=lambda: [(topic, 0, is_now)]))


def test_unclean_election_is_counted_once_while_the_leader_is_recovering() -> None:
    elections = UncleanElections(lambda: True)
    numbers = []
    for states in ((RECOVERED, RECOVERED), (RECOVERED, RECOVERING), (RECOVERING, RECOVERING), (RECOVERING, RECOVERED)):
        elections(change(*states), SimpleNamespace())
        numbers.append(elections.count)
    assert numbers == [0, 1, 1, 1]
