"""Enforces `blumfeld.memory.max.bytes` for a broker that keeps its logs in memory.

An append that would exceed the limit is rejected before anything is written. The log directory stays online, and
appends succeed again once topics are purged or deleted, or records expire.

Coordinators may exceed the limit by one eighth, so that consumers can still commit offsets. The metadata log is not
limited, because deleting a topic requires a metadata record.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

if TYPE_CHECKING:
    from blumfeld.env.memory_disk import MemoryDisk

Refit: TypeAlias = Callable[["MemoryDisk", int], int]
"""A function that takes a disk and its current limit, and returns a higher limit if more memory has become free."""

_logger = logging.getLogger("blumfeld.storage.memory_bound")

_RESERVE_DIVISOR: Final = 8
"""The size of the coordinators' memory reserve, given as a divisor of the memory limit.

Coordinators may exceed the limit by the limit divided by this number.
"""
_WARNING_RESET_RATIO: Final = 0.9
"""The fraction of the memory limit at which the limit warning is reset.

The warning can be logged again once usage has fallen below this fraction.
"""


class MemoryBound:
    """A limit of `max_bytes` on the memory usage that `used_bytes()` reports.

    `refit` is called with the limit before an append is rejected, and returns the limit that applies from then on.
    """

    def __init__(
        self, max_bytes: int, used_bytes: Callable[[], int], refit: Callable[[int], int] | None = None
    ) -> None:
        self.max_bytes = max_bytes
        self._used_bytes = used_bytes
        self._refit = refit
        self._warned = False
        self._rejected_bytes = 0
        """The size of the latest append by a producer if it was rejected, and 0 otherwise."""

    @property
    def usable_bytes(self) -> int:
        """The bytes that producers can still append. This is 0 while the latest append would be rejected again."""
        free = self.max_bytes - self._used_bytes()
        return free if free >= self._rejected_bytes else 0

    def rejects(self, size: int, *, reserve: bool = False) -> bool:
        """Return whether an append of `size` bytes would exceed the memory limit.

        If `reserve` is true, the append may also use the extra memory that is reserved for coordinators.
        """
        used = self._used_bytes()
        if used + size > self.max_bytes and self._refit is not None:
            self.max_bytes = self._refit(self.max_bytes)
        fits = used + size <= self.max_bytes
        if not reserve and size <= self.max_bytes:  # no purge would help a larger append
            self._rejected_bytes = 0 if fits else size
        if fits:
            if self._warned and used < self.max_bytes * _WARNING_RESET_RATIO:
                self._warned = False
            return False
        if not self._warned:
            self._warned = True
            _logger.warning("%s", self.error_message)
        return not (reserve and used + size <= self.max_bytes + self.max_bytes // _RESERVE_DIVISOR)

    @property
    def error_message(self) -> str:
        """The message that reports the exceeded memory limit. It is both logged and returned to producers."""
        return (
            "This broker keeps all data in memory and has reached "
            f"blumfeld.memory.max.bytes={self.max_bytes}. Appends are rejected until topics are purged or deleted, or "
            "records expire. Start the broker with --data DIR to keep data on disk, or raise the limit"
        )
