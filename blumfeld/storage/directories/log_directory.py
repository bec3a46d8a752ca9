"""Holds the state that the logs of one log directory share: resource limits, pending deletions and disk errors.

A log that is opened without a log manager gets a private `LogDirectory`.

Invariants:
- Once `error` is set, the directory stays offline until it is opened again.
- A file that is scheduled for deletion has already been renamed. It is deleted when due, or at the next startup.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import errno
import heapq
import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.env.disk import room_advice
from blumfeld.kernel import mypyc_attr
from blumfeld.storage.directories.strays import DISK_FULL, ExpiringStrays
from blumfeld.storage.segment.files import OpenFiles
from blumfeld.storage.segment.index import LoadedIndexes

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock
    from blumfeld.env.disk import Disk
    from blumfeld.storage.causes import DeletionCause
    from blumfeld.storage.directories.memory_bound import MemoryBound
    from blumfeld.storage.log.unified_log import Log

_logger = logging.getLogger("blumfeld.storage.log_directory")

_IN_USE = (errno.EACCES, errno.ENOTEMPTY)
"""The errors with which Windows rejects a deletion while another program has a file open."""
_DELETION_BACKOFF_MS = 60_000


def full_disk_advice(disk: Disk, path: str) -> str:
    """Return a sentence that tells the operator how to fix a full disk. Error messages include it."""
    return (
        f"{room_advice(disk, path)}, then start the broker again. Directories that end in "
        "-delete can be removed, and those that end in -stray can be moved elsewhere. Do not delete segment files"
    )


@mypyc_attr(allow_interpreted_subclasses=True)
class LogDirectory:
    """The resources and failure state shared by the logs of one log directory."""

    def __init__(
        self,
        path: str,
        disk: Disk,
        clock: Clock,
        *,
        max_open_files: int = 512,
        max_index_bytes: int = 64 << 20,
        jitter: Callable[[int], int] | None = None,
    ) -> None:
        """Initialize the directory. `jitter(bound)` returns a random integer below `bound`, for segment.jitter.ms."""
        self.path = path
        self.disk = disk
        self.disk_is_memory: bool = getattr(disk, "volatile", False)
        self.keeps_strays = not self.disk_is_memory
        self.strays = ExpiringStrays(disk, path)
        self.clock = clock
        self.id = b""
        self.lock = threading.Lock()
        self.open_files = OpenFiles(disk, max_open_files, self.lock)
        self.loaded_indexes = LoadedIndexes(disk, max_index_bytes, self.lock)
        self.jitter = jitter
        self.recovered_bytes = 0
        """The bytes that crash recovery has read so far, for progress reports."""
        self.error: OSError | None = None
        self.memory: MemoryBound | None = None
        """The memory limit, if the directory is on an in-memory disk."""
        self.appending = False
        """Whether an append is in progress on the event loop. Background threads then yield the GIL."""
        self.high_watermarks_moved = True
        """Whether any high watermark may have changed since the last checkpoint."""
        self.dirty: dict[Log, int] = {}
        """The time in milliseconds at which each unflushed log became dirty.

        Only logs that have flush.ms set are listed.
        """
        self.unprepared: dict[Log, None] = {}
        """The logs that the maintenance has yet to prepare for their next roll (`log/flush.py`)."""
        self.on_failure: Callable[[LogDirectory], None] | None = None
        self.isolate: Callable[[OSError], bool] | None = None
        """A callback that handles an error if it concerns only one log's files, and returns whether it did."""
        self.on_roll: Callable[[Log, int], None] | None = None
        """A callback that runs when a log rolls a new segment, so that the earlier segments can be flushed.

        It receives the log and the new segment's base offset.
        """
        self.before_truncation: Callable[[Log, int], None] | None = None
        """A callback that runs before a log is truncated, so that checkpoints above the new end can be lowered.

        It receives the log and the offset to truncate to.
        """
        self.before_create: Callable[[Log], None] | None = None
        """A callback that runs before a new log's directory is created. It removes stale checkpoint entries."""
        self._deletions: list[tuple[int, int, str, DeletionCause]] = []
        self._deletion_count = 0
        self._last_time_ms = 0
        """The wall-clock time at which the scheduled deletions were last looked at."""

    @property
    def offline(self) -> bool:
        """Whether a disk error has taken the directory offline."""
        return self.error is not None

    def fail(self, error: OSError, action: str) -> None:
        """Take the log directory offline after a disk error, log the error and call `on_failure`.

        Only the first call has an effect. This can be called from any thread. The directory stays online if
        `isolate` handles the error.
        """
        if self.isolate is not None and self.isolate(error):
            return
        with self.lock:
            if self.error is not None:
                return
            self.error = error
        _logger.error(
            "Log directory %s is offline: %s while %s. Its partitions return KAFKA_STORAGE_ERROR until the "
            "disk is repaired and the broker is restarted.%s",
            self.path,
            error,
            action,
            f" {full_disk_advice(self.disk, self.path)}." if error.errno in DISK_FULL else "",
        )
        if self.on_failure is not None:
            self.on_failure(self)

    def durable_start(self, log: Log) -> int:
        """Return the log start offset that `log` would have after a crash.

        This base class has no checkpoint files, so it returns the value in memory. Subclasses return the checkpointed
        value.
        """
        return log.log_start_offset

    def cleaner_offset(self, log: Log) -> int:
        """Return the checkpointed offset below which `log` was compacted, or 0."""
        return 0

    def schedule_deletion(self, path: str, due_ms: int, cause: DeletionCause) -> None:
        """Schedule a file or directory for deletion at `due_ms`.

        On an in-memory disk, the deletion is due immediately. This frees the memory sooner, and a reader that already
        holds the data can still use it.
        """
        if self.disk_is_memory:
            due_ms = 0
        with self.lock:
            self._follow_clock()
            self._deletion_count += 1
            heapq.heappush(self._deletions, (due_ms, self._deletion_count, path, cause))

    def _follow_clock(self) -> None:
        """Move the scheduled deletions back with the clock, so that their delays do not grow. Hold `lock`."""
        now_ms = self.clock.time_ms()
        if (back_ms := self._last_time_ms - now_ms) > 0:
            self._deletions = [(due - back_ms, number, path, cause) for due, number, path, cause in self._deletions]
        self._last_time_ms = now_ms

    def on_renamed(self, old: str, new: str) -> None:
        """Update the scheduled deletions after a log's directory was renamed. The caller must hold `lock`."""
        inside = f"{old}/"
        self._deletions = [
            (due_ms, number, new + path.removeprefix(old) if path.startswith(inside) else path, cause)
            for due_ms, number, path, cause in self._deletions
        ]  # The heap order is unchanged, because unique numbers precede the paths.

    def next_due_ms(self) -> int | None:
        """Return the time of the next scheduled deletion, or None."""
        with self.lock:
            self._follow_clock()
            return self._deletions[0][0] if self._deletions else None

    def delete_due_files(self, now_ms: int) -> int:
        """Delete the files that are due and return their number. This blocks, so call it in a worker thread."""
        count = 0
        while True:
            with self.lock:
                if not self._deletions or self._deletions[0][0] > now_ms or self.error is not None:
                    return count
                _, _, path, cause = heapq.heappop(self._deletions)
            _logger.debug("Deleting %s (%s)", path, cause.name)
            try:
                if self.disk.is_directory(path):
                    self.disk.remove_tree(path)
                elif self.disk.exists(path):
                    self.disk.remove(path)
            except FileNotFoundError:
                continue
            except OSError as error:
                if error.errno in _IN_USE:
                    _logger.warning("Cannot delete %s, retrying in %d s: %s", path, _DELETION_BACKOFF_MS // 1000, error)
                    self.schedule_deletion(path, now_ms + _DELETION_BACKOFF_MS, cause)
                else:
                    self.fail(error, f"deleting {path}")
                return count
            count += 1
