"""A test harness for one share partition on an in-memory list of batches."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from blumfeld.broker.share.acquisition import Found, Wanted, acquire
from blumfeld.broker.share.delivery_state import Deliveries, Saved, Word
from blumfeld.broker.share.limits import Limits
from blumfeld.protocol.errors import ErrorCode

LOCK_MS = 1_000


class Story:
    """The delivery state of a share partition whose batches are given as (first offset, last offset)."""

    def __init__(
        self,
        *batches: tuple[int, int],
        start: int = 0,
        saved: Sequence[Saved] = (),
        aborted: Sequence[tuple[int, int]] = (),
        **limits: Any,
    ) -> None:
        self.batches, self.aborted = batches, aborted
        self.limits = Limits(lock_duration_ms=LOCK_MS)._replace(**limits)
        self.deliveries = Deliveries(start, saved)
        self.now_ms = 0

    def fetch(self, member: str = "ada", most: int = 500, *, size: int = 500, strict: bool = False) -> list[Any]:
        """Acquire records for `member` and return them as (first offset, last offset, delivery count)."""
        offset = self.deliveries.next_offset(self.limits)
        found = [batch for batch in self.batches if offset is not None and batch[1] >= offset]
        if offset is None or not found:
            return []
        wanted = Wanted(member, most, size, strict)
        return [
            tuple(part)
            for part in acquire(self.deliveries, Found(offset, found, self.aborted), wanted, self.limits, self.now_ms)
        ]

    def say(self, first: int, last: int, *kinds: int, member: str = "ada") -> ErrorCode:
        return self.deliveries.acknowledge(member, [Word(first, last, kinds)], self.limits, self.now_ms)

    def write(self, *, succeeded: bool = True) -> list[Saved]:
        """Complete the pending state write with the given outcome and return its batches."""
        change = self.deliveries.take_change()
        if change is None:
            return []
        self.deliveries.written(self.limits, self.now_ms, succeeded=succeeded)
        return change.batches

    def pass_ms(self, ms: int) -> None:
        self.now_ms += ms
        self.deliveries.expire(self.limits, self.now_ms)
