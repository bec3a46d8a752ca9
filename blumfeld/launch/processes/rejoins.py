"""A supervisor's view of how its in-memory children rejoin their cluster after a restart.

The facts come from the children's membership files (`node/membership.py`). A child without such a file counts as a
full member of a quorum of all nodes, so nothing waits for it. Any thread may call the methods.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.node.membership import Membership
from blumfeld.node.ready_file import Ready

if TYPE_CHECKING:
    from blumfeld.launch.processes.broker import BrokerProcess

REJOIN_TIMEOUT_S: Final = 15.0
"""The longest that a start waits for a serving child to become a voter and to be in sync."""
POLL_S: Final = 0.05


class Rejoins:
    """Answers who the voters are, what a restarted child still lacks, and whether its start must wait for that."""

    def __init__(self, children: Mapping[int, BrokerProcess]) -> None:
        self._children = children
        self._deadlines: dict[int, float] = {}
        """The time until which the start of each restarted child waits, once that child serves clients."""

    def note_start(self, node_id: int) -> None:
        """Discard what is known about the earlier process of a child. Raises OSError."""
        self._deadlines.pop(node_id, None)
        Membership.remove_stale(self._children[node_id].ready_file)

    def note_serving(self, node_id: int) -> None:
        """Begin the wait for a restarted child."""
        self._deadlines.setdefault(node_id, time.monotonic() + REJOIN_TIMEOUT_S)

    def _memberships(self) -> dict[int, Membership]:
        """Return the membership of each child that serves clients."""
        return {
            node_id: Membership.read(child.ready_file) or Membership(list(self._children))
            for node_id, child in self._children.items()
            if child.is_running and Ready.read(child.ready_file) is not None
        }

    def voters(self) -> set[int]:
        """Return the nodes whose majority can elect a leader: those that a serving voter lists.

        If no child serves, all nodes begin a new quorum. If only observers do, no node counts, because the voters have
        lost the log that the observers hold.
        """
        memberships = self._memberships().values()
        if not memberships:
            return set(self._children)
        return {voter for membership in memberships if membership.is_voter for voter in membership.voters}

    def has_majority(self) -> bool:
        """Return whether a majority of the current voters serves clients.

        While the voters change, the children can list different ones. A majority of each list must then serve.
        """
        memberships = self._memberships()
        serving = {node_id for node_id, membership in memberships.items() if membership.is_voter}
        lists = [membership.voters for membership in memberships.values()]
        return bool(lists) and all(2 * len(serving.intersection(voters)) > len(voters) for voters in lists)

    def lacking(self, node_id: int) -> str:
        """Return what keeps a restarted child that serves clients from being a full member, or an empty string."""
        membership = Membership.read(self._children[node_id].ready_file) if node_id in self._deadlines else None
        return "" if membership is None else membership.lacking

    def is_awaited(self, node_id: int) -> bool:
        """Return whether the start of a restarted child that serves clients must still wait for it."""
        deadline = self._deadlines.get(node_id)
        if deadline is None or time.monotonic() >= deadline or not self.lacking(node_id):
            return False
        voters = self.voters()
        running = {each for each, child in self._children.items() if child.is_running}
        return node_id in running and 2 * len(running & voters) > len(voters)

    def wait(self, node_ids: Collection[int]) -> None:
        """Block until none of these children is awaited."""
        while any(self.is_awaited(node_id) for node_id in node_ids):
            time.sleep(POLL_S)
