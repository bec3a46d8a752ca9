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
        self.accepted: set[int] = set()
        """The offsets in `acknowledged` for which a member sent an accept."""
        self.rejected: set[int] = set()
        """The offsets in `acknowledged` for which a member sent a reject."""
        self.must_queue: set[int] = set()
        """The offsets whose reject the broker applied and confirmed, even if retention has deleted them since."""
        self.queued: set[int] = set()
        """The offsets that have reached the dead letter queue."""
        self.logged: set[int] = set()
        """The offsets for which an error was logged because the dead letter queue was invalid."""

    def deliver(self, offsets: Iterable[int], *, by_leader: bool) -> None:
        """Record a delivery. Only a deposed leader may redeliver a record whose acknowledgement was confirmed."""
        for offset in offsets:
            self.delivered[offset] += 1
            require(
                not by_leader or offset not in self.confirmed,
                f"offset {offset} was redelivered after its acknowledgement was confirmed",
            )

    def record_acknowledgements(self, accepted: list[int], rejected: list[int]) -> None:
        self.accepted.update(accepted)
        self.rejected.update(rejected)
        self.acknowledged.update(accepted, rejected)

    def enqueue(self, offset: int, max_deliveries: int) -> None:
        """Record an arrival in the dead letter queue. Offsets without a record have no delivery history."""
        self.queued.add(offset)
        times = self.delivered[offset]
        require(
            offset in self.rejected or not 0 < times < max_deliveries,
            f"offset {offset} is in the dead letter queue without a reject after only {times} deliveries",
        )

    def queue_is_complete(self, offsets: Iterable[int]) -> None:
        """Check that each record that was not accepted is in the dead letter queue, unless an error was logged."""
        lost = (self.must_queue | (set(offsets) - self.accepted)) - self.queued - self.logged
        require(not lost, f"offsets {sorted(lost)} were archived without reaching the dead letter queue")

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
