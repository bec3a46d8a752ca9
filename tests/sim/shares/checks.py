"""Checks the delivery guarantees of a share-partition."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable


class ViolationError(AssertionError):
    """A violated invariant."""


def require(holds: object, why: str) -> None:
    if not holds:
        raise ViolationError(why)


class Checks:
    """The delivery and acknowledgement history of each offset."""

    def __init__(self) -> None:
        self.delivered: Counter[int] = Counter()
        self.confirmed: set[int] = set()
        """The offsets whose accept or reject the broker confirmed."""
        self.acknowledged: set[int] = set()
        """The offsets for which a member sent an accept or reject, which may have been lost."""

    def deliver(self, offsets: Iterable[int], *, by_leader: bool) -> None:
        """Record a delivery. Only a deposed leader may redeliver a record whose acknowledgement was confirmed."""
        for offset in offsets:
            self.delivered[offset] += 1
            require(
                not by_leader or offset not in self.confirmed,
                f"offset {offset} was redelivered after its acknowledgement was confirmed",
            )

    def record_acknowledgements(self, offsets: Iterable[int]) -> None:
        self.acknowledged.update(offsets)

    def confirm(self, offsets: Iterable[int]) -> None:
        """Record that the broker confirmed these acknowledgements."""
        self.confirmed.update(offsets)

    def at_the_end(self, offsets: Iterable[int], max_deliveries: int) -> None:
        """Check that each record was accepted, rejected or delivered the maximum number of times."""
        for offset in offsets:
            times = self.delivered[offset]
            is_complete = offset in self.acknowledged or times >= max_deliveries
            require(
                is_complete, f"offset {offset} was archived without an acknowledgement after only {times} deliveries"
            )
