"""Deadlines by key: one queue for everything that a runtime's shards wait for.

Owns the order of deadlines. Pure: `now` and deadlines are milliseconds of a monotonic clock, passed in. Must never
know what a key means.

Setting a deadline later, as every heartbeat does, writes it down and no more: the heap keeps the key's earlier entry
and puts it back when that comes up. So that this wakes nobody for each member, all such entries at the top are put back
whenever somebody asks when to look again. Invariant: the heap holds, for each key, an entry that is not later than its
deadline, and at most about twice as many entries as there are keys.

A deadline that its owner keeps can be put off without a look-up.
"""

from __future__ import annotations

import heapq
from collections.abc import Hashable

from blumfeld.concurrency import budgets

NEVER = -1
_FEW = 64


class Deadline:
    """Of one key. `due_ms` may be set to any time from `queued_ms` on, unless that is `NEVER`: then it is over."""

    __slots__ = ("due_ms", "key", "queued_ms")

    def __init__(self, key: Hashable, due_ms: int) -> None:
        self.key = key
        self.due_ms = due_ms
        self.queued_ms = due_ms
        """When its entry in the heap comes up; others of it count no more."""


class DeadlineQueue:
    """Which keys are due."""

    __slots__ = ("_deadlines", "_heap", "_sequence")

    def __init__(self) -> None:
        self._deadlines: dict[Hashable, Deadline] = {}
        self._heap: list[tuple[int, int, Deadline]] = []
        self._sequence = 0

    def __len__(self) -> int:
        return len(self._deadlines)

    def __contains__(self, key: Hashable) -> bool:
        return key in self._deadlines

    def schedule(self, key: Hashable, due_ms: int) -> Deadline:
        """Set or replace the deadline of `key`."""
        deadline = self._deadlines.get(key)
        if deadline is None:
            deadline = self._deadlines[key] = Deadline(key, due_ms)
        else:
            deadline.due_ms = due_ms
            if due_ms >= deadline.queued_ms:
                return deadline
        self._push(deadline)
        return deadline

    def cancel(self, key: Hashable) -> None:
        """Forget `key`, if it has a deadline."""
        deadline = self._deadlines.pop(key, None)
        if deadline is not None:
            deadline.queued_ms = NEVER
            self._shrink()

    def due(self, key: Hashable) -> int | None:
        """The deadline of `key`."""
        deadline = self._deadlines.get(key)
        return None if deadline is None else deadline.due_ms

    def overdue(self, now_ms: int) -> list[Hashable]:
        """All keys that are due; looks at every one."""
        return [key for key, deadline in self._deadlines.items() if deadline.due_ms <= now_ms]

    def next_due(self) -> int | None:
        """When to look again: never later than the earliest deadline; None when there is none."""
        if not self._deadlines:
            self._heap.clear()
            return None
        for _ in range(budgets.DEADLINE_HEAP_ENTRIES):
            queued_ms, _, deadline = self._heap[0]
            if queued_ms == deadline.queued_ms == deadline.due_ms:
                break
            heapq.heappop(self._heap)
            if queued_ms == deadline.queued_ms:
                self._push(deadline)
        return self._heap[0][0]

    def pop(self, now_ms: int) -> Hashable | None:
        """Take the key that is due first, None when none is due."""
        while self._heap and self._heap[0][0] <= now_ms:
            queued_ms, _, deadline = heapq.heappop(self._heap)
            if queued_ms != deadline.queued_ms:
                continue
            if deadline.due_ms > now_ms:
                self._push(deadline)
                continue
            deadline.queued_ms = NEVER
            del self._deadlines[deadline.key]
            return deadline.key
        return None

    def _push(self, deadline: Deadline) -> None:
        deadline.queued_ms = deadline.due_ms
        self._sequence += 1
        heapq.heappush(self._heap, (deadline.due_ms, self._sequence, deadline))
        self._shrink()

    def _shrink(self) -> None:
        if len(self._heap) > 2 * len(self._deadlines) + _FEW:
            self._heap = []
            for number, deadline in enumerate(self._deadlines.values()):
                deadline.queued_ms = deadline.due_ms
                self._heap.append((deadline.due_ms, number, deadline))
            self._sequence = len(self._heap)
            heapq.heapify(self._heap)
