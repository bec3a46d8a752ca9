"""The states of a classic group.

- Empty to PreparingRebalance: the first member joins.
- PreparingRebalance to CompletingRebalance: all members have rejoined, or the rebalance timeout expires.
- PreparingRebalance to Empty: no members remain.
- CompletingRebalance to Stable: the leader sends the assignment.
- CompletingRebalance or Stable to PreparingRebalance: a member joins, changes its metadata, leaves or fails.

A deleted group has no state; clients see it as Dead.
"""

from __future__ import annotations

from enum import Enum


class GroupState(Enum):
    """The state of a classic group, with the names that Kafka reports to clients."""

    EMPTY = "Empty"
    """The group has no members but may have committed offsets."""
    PREPARING_REBALANCE = "PreparingRebalance"
    """The group is waiting for its members to rejoin. JoinGroup responses are held back."""
    COMPLETING_REBALANCE = "CompletingRebalance"
    """The group is waiting for the leader's assignment. SyncGroup responses are held back."""
    STABLE = "Stable"
    """The leader's assignment is stored and available to all members."""


DEAD = "Dead"
"""The state reported for a group that does not exist."""
