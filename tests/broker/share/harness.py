"""A test harness for one share partition on an in-memory list of batches."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from blumfeld.broker.share.acquisition import AcquireRequest, LogBatches, acquire
from blumfeld.broker.share.delivery_state import Acknowledgement, DeliveryState
from blumfeld.broker.share.limits import ShareGroupLimits
from blumfeld.coordinator.share.batches import StateBatch
from blumfeld.protocol.errors import ErrorCode

LOCK_MS = 1_000


class SharePartitionHarness:
    """The delivery state of a share partition whose batches are given as (first offset, last offset)."""

    def __init__(
        self,
        *batches: tuple[int, int],
        start: int = 0,
        saved: Sequence[StateBatch] = (),
        aborted: Sequence[tuple[int, int]] = (),
        **limits: Any,
    ) -> None:
        self.batches, self.aborted = batches, aborted
        self.limits = ShareGroupLimits(lock_duration_ms=LOCK_MS)._replace(**limits)
        self.deliveries = DeliveryState(start, saved)
        self.now_ms = 0

    def fetch(self, member: str = "ada", most: int = 500, *, size: int = 500, strict: bool = False) -> list[Any]:
        """Acquire records for `member` and return them as (first offset, last offset, delivery count)."""
        offset = self.deliveries.next_offset(self.limits)
        found = [batch for batch in self.batches if offset is not None and batch[1] >= offset]
        if offset is None or not found:
            return []
        wanted = AcquireRequest(member, most, size, strict)
        return [
            (part.first, part.last, part.deliveries)
            for part in acquire(
                self.deliveries, LogBatches(offset, found, self.aborted), wanted, self.limits, self.now_ms
            )
        ]

    def acknowledge(self, first: int, last: int, *kinds: int, member: str = "ada") -> ErrorCode:
        return self.deliveries.acknowledge(member, [Acknowledgement(first, last, kinds)], self.limits, self.now_ms)

    def write(self, *, succeeded: bool = True) -> list[StateBatch]:
        """Complete the pending state write with the given outcome and return its batches."""
        change = self.deliveries.take_change()
        if change is None:
            return []
        self.deliveries.complete_write(self.limits, self.now_ms, succeeded=succeeded)
        return change.batches

    def advance_ms(self, ms: int) -> None:
        self.now_ms += ms
        self.deliveries.expire(self.limits, self.now_ms)
