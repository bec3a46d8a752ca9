"""Verifies a segment's max timestamp against its batches before time-based retention deletes the segment.

The max timestamp of a segment found at startup is the last entry of its time index. That file has no checksum, so a
corrupt or truncated index can make the segment look older than it is. The check scans from the batch of that entry to
the end of the segment. Earlier batches have lower timestamps, even if the index has lost its later entries.

Invariants:
- A check never lowers a max timestamp, and changes no file.
- Checks occupy at most one worker thread, so that flushes do not queue behind them.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import BASE_OFFSET, LAST_OFFSET_DELTA
from blumfeld.storage.log import max_timestamps
from blumfeld.storage.segment.files import TOO_MANY_OPEN_FILES
from blumfeld.storage.segment.index import CorruptIndex
from blumfeld.storage.segment.scan import BadBatch, scan

if TYPE_CHECKING:
    from concurrent.futures import Executor, Future

    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.segment")


class TimestampCheck:
    """The check of one segment. It is created and finished on the event loop, and can run in a worker thread."""

    def __init__(self, log: Log, segment: Segment) -> None:
        self.log = log
        self.segment = segment
        self.is_cancelled = False
        self._generation = log.generation
        self._size = segment.size
        self._offset_index = segment.offset_index.copy()
        self._timestamp, self._offset = segment.max_timestamp, segment.offset_of_max_timestamp
        self._error: OSError | None = None

    def run(self) -> None:
        """Read the batches. This blocks."""
        try:
            try:
                start, _ = self._offset_index.position_for(self._offset)
            except CorruptIndex:
                start = 0
            self._offset_index.unload()
            if not 0 < start < self._size or not self._scan(start):  # The offset index can be corrupt too.
                self._scan(0)
        except OSError as error:
            self._error = error

    def _scan(self, start: int) -> bool:
        """Scan from the file position `start`. Return whether the batches are readable and reach the max timestamp."""
        is_reached = False
        with self.segment.data.pinned() as file:
            try:
                for _, header, batch in scan(file, start, self._size):
                    if self.is_cancelled:
                        break
                    timestamp = max_timestamps.of_scanned(header, batch, self.segment.config)
                    is_reached |= timestamp >= self._timestamp
                    if timestamp > self._timestamp:
                        self._timestamp, self._offset = timestamp, header[BASE_OFFSET] + header[LAST_OFFSET_DELTA]
            except BadBatch:
                return False  # A read reports the damage. It must not stop retention for the whole log.
        return is_reached

    def finish(self) -> None:
        """Store the result of `run`, unless the log was truncated or the segment was removed. May raise OSError."""
        log, segment = self.log, self.segment
        if self.is_cancelled or log.generation != self._generation or log.deleted or segment not in log.segments:
            return
        if self._error is not None:
            raise self._error
        if self._timestamp > segment.max_timestamp:
            _logger.warning(
                "%s is corrupt: its max timestamp is %d, but the segment has timestamp %d. Retention uses the "
                "segment's timestamp. To rebuild the index, delete it while the broker is stopped",
                segment.time_index.path,
                segment.max_timestamp,
                self._timestamp,
            )
            segment.set_max_timestamp(self._timestamp, self._offset)
        segment.is_max_timestamp_verified = True


class TimestampChecker:
    """Runs checks in a worker thread, one group at a time. `on_done` is called from any thread after each group."""

    def __init__(self, executor: Executor, on_done: Callable[[], None]) -> None:
        self._executor = executor
        self._on_done = on_done
        self._waiting: dict[Segment, TimestampCheck] = {}
        self._running: dict[Segment, TimestampCheck] = {}
        self._done: Future[None] | None = None

    def add(self, check: TimestampCheck) -> None:
        """Queue a check, unless its segment is already being checked."""
        if check.segment not in self._running:
            self._waiting[check.segment] = check

    def start(self) -> None:
        """Start the queued checks, unless the previous group has not been collected yet."""
        if self._waiting and self._done is None:
            self._running, self._waiting = self._waiting, {}
            self._done = self._executor.submit(_run_all, list(self._running.values()))
            self._done.add_done_callback(lambda _: self._on_done())

    def collect(self) -> list[Log]:
        """Finish the running checks if they are all done, and return the logs that need retention again."""
        if self._done is None or not self._done.done():
            return []
        done, checks = self._done, self._running
        self._done, self._running = None, {}
        done.result()
        logs = dict.fromkeys(check.log for check in checks.values())
        for check in checks.values():
            try:
                check.finish()
            except OSError as error:
                if error.errno not in TOO_MANY_OPEN_FILES:  # Otherwise the next retention run repeats the check.
                    check.log.log_dir.fail(error, f"reading {check.segment.data.path}")
                logs.pop(check.log, None)
        return list(logs)

    def close(self) -> None:
        """Cancel all checks, so that a shutdown does not wait for them."""
        self._waiting.clear()
        for check in self._running.values():
            check.is_cancelled = True


def _run_all(checks: list[TimestampCheck]) -> None:
    for check in checks:
        if not check.is_cancelled:
            check.run()
