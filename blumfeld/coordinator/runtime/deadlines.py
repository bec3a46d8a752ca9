"""A priority queue of deadlines by key, which holds the timers of all partitions that one coordinator leads.

Times are milliseconds of a monotonic clock and are passed in by the caller.

Postponing a deadline, as every heartbeat does, only updates its due time. The old heap entry stays in place. When that
entry reaches the top of the heap, it is re-inserted with the new due time. `next_due` re-inserts such entries in bulk,
which avoids one wake-up per member. A caller that holds a `Deadline` can postpone it without a lookup.

Invariant: each key has a heap entry whose time is at or before the key's deadline. The heap has at most about twice as
many entries as there are keys.
"""

from __future__ import annotations

import heapq
from collections.abc import Hashable
from typing import Final

from blumfeld.concurrency import budgets

NEVER: Final = -1
_HEAP_SLACK: Final = 64


class Deadline:
    """The time at which one coordinator timer expires.

    `due_ms` is the expiry time, and `queued_ms` is the time under which the deadline is stored in the queue's heap. A
    caller may change `due_ms` directly, but not to a time before `queued_ms`. If `queued_ms` is NEVER, the deadline has
    expired or was cancelled.
    """

    __slots__ = ("due_ms", "key", "queued_ms")

    def __init__(self, key: Hashable, due_ms: int) -> None:
        self.key = key
        self.due_ms = due_ms
        self.queued_ms = due_ms
        """The time of the deadline's current heap entry. Entries with any other time are stale."""


class DeadlineQueue:
    """A set of keys ordered by deadline."""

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
        """Remove the deadline of `key`, if it has one."""
        deadline = self._deadlines.pop(key, None)
        if deadline is not None:
            deadline.queued_ms = NEVER
            self._shrink()

    def due(self, key: Hashable) -> int | None:
        """Return the deadline of `key`, or None."""
        deadline = self._deadlines.get(key)
        return None if deadline is None else deadline.due_ms

    def overdue(self, now_ms: int) -> list[Hashable]:
        """Return all keys that are due, using a linear scan."""
        return [key for key, deadline in self._deadlines.items() if deadline.due_ms <= now_ms]

    def next_due(self) -> int | None:
        """Return the time at which to check the queue next, or None if the queue is empty.

        The time may be before the earliest deadline, but never after it.
        """
        if not self._deadlines:
            self._heap.clear()
            return None
        assert len(self._heap) >= len(self._deadlines), "a deadline has no heap entry"
        for _ in range(budgets.DEADLINE_HEAP_ENTRIES):
            queued_ms, _, deadline = self._heap[0]
            if queued_ms == deadline.queued_ms == deadline.due_ms:
                break
            heapq.heappop(self._heap)
            if queued_ms == deadline.queued_ms:
                self._push(deadline)
        return self._heap[0][0]

    def pop(self, now_ms: int) -> Hashable | None:
        """Remove and return a key that is due, or return None if no key is due."""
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
        if len(self._heap) > 2 * len(self._deadlines) + _HEAP_SLACK:
            self._heap = []
            for number, deadline in enumerate(self._deadlines.values()):
                deadline.queued_ms = deadline.due_ms
                self._heap.append((deadline.due_ms, number, deadline))
            self._sequence = len(self._heap)
            heapq.heapify(self._heap)
