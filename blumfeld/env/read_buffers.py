"""A pool of reusable buffers for large file reads.

Allocating a 1 MiB buffer causes 256 page faults, and these take longer than copying cached file data into the buffer.
Callers never return buffers explicitly: a buffer is free when its reference count shows that no view of it remains. If
reference counts are unreliable (other interpreters, free-threaded builds), every read allocates a new buffer.

Invariants:
- A buffer is never handed out while a view of it exists.
- The pool holds at most `MAX_POOLED_BYTES`.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import sys
import threading
from typing import Final

MIN_POOLED_SIZE: Final = 128 << 10
"""The smallest pooled size. Smaller buffers come from the heap, which already reuses memory."""
STEP_BYTES: Final = 256 << 10
"""The granularity of buffer sizes, so that one buffer fits reads of many sizes."""
MAX_POOLED_BYTES: Final = 16 << 20


class ReadBuffers:
    """A thread-safe pool of read buffers."""

    __slots__ = ("_buffers", "_free_count", "_lock", "_pooled_bytes")

    def __init__(self) -> None:
        self._buffers: list[bytearray] = []
        self._pooled_bytes = 0
        self._free_count = _count_when_free()
        self._lock = threading.Lock()

    def take(self, size: int) -> memoryview:
        """Return a buffer of exactly `size` bytes with arbitrary contents."""
        if size < MIN_POOLED_SIZE or size > MAX_POOLED_BYTES or self._free_count is None:
            return memoryview(bytearray(size))
        with self._lock:
            too_small = []
            for index, count in enumerate(
                _reference_counts(self._buffers)
            ):  # the first fit is most likely in the CPU cache
                if count == self._free_count:
                    if len(self._buffers[index]) >= size:
                        return memoryview(self._buffers[index])[:size]
                    too_small.append(index)
            return self._allocate(size, too_small)

    def _allocate(self, size: int, too_small: list[int]) -> memoryview:
        """Allocate a buffer, and add it to the pool if there is room.

        `too_small` holds the indexes of the unused buffers in the pool that are smaller than `size`. Those buffers are
        evicted as needed to make room.
        """
        capacity = -(-size // STEP_BYTES) * STEP_BYTES
        while too_small and self._pooled_bytes + capacity > MAX_POOLED_BYTES:
            self._pooled_bytes -= len(self._buffers.pop(too_small.pop()))
        buffer = bytearray(capacity)
        if self._pooled_bytes + capacity <= MAX_POOLED_BYTES:
            self._buffers.append(buffer)
            self._pooled_bytes += capacity
        return memoryview(buffer)[:size]


def _reference_counts(buffers: list[bytearray]) -> list[int]:
    """Return the reference count of each buffer, including the references that this function holds."""
    return [sys.getrefcount(buffer) for buffer in buffers]


def _count_when_free() -> int | None:
    """Return the reference count that a buffer has when no memoryview refers to it.

    Return None if this interpreter's reference counts do not reveal such views.
    """
    has_global_lock = getattr(sys, "_is_gil_enabled", lambda: True)()
    if not has_global_lock or not hasattr(sys, "getrefcount"):
        return None
    probe = [bytearray(1)]
    free = _reference_counts(probe)[0]
    view = memoryview(probe[0])[:1]
    return free if _reference_counts(probe)[0] > free and len(view) == 1 else None
