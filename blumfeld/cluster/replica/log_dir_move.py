"""Implements the state machine that moves a replica to another log directory of its broker (KIP-113, KIP-858).

A move copies the log (COPYING), asks the controller to assign the new directory (ASSIGNMENT_REQUESTED), catches up
again once the metadata shows it (ASSIGNED), swaps the logs (SWAPPED), and ends when the swap is durable (DONE). It can
be cancelled until the swap. `log_dir_mover.py` runs the steps.

Invariants:
- The controller learns the new directory before the replica moves, and learns the old one again if the move is
  cancelled. The controller therefore never treats a replica in a failed directory as online.
- The logs are swapped while both have the same records, with no append in between.
- A step takes about a millisecond, regardless of the log's size. The exception is the first step after a restart,
  which reads the end of each copied segment and can save up to one segment as a stray log.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.causes import StrayCause
from blumfeld.storage.directories import future_logs
from blumfeld.storage.directories.stored_logs import StoredLog
from blumfeld.storage.errors import NoRoomForCopy, StorageError

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.env.clock import Clock
    from blumfeld.storage.log.results import ReadResult
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.log_manager import LogManager

_log = logging.getLogger("blumfeld.cluster.moving")

NextStep: TypeAlias = "float | Callable[[], object] | None"
"""The value that `LogDirMove.step` returns to say when the move can continue.

It is a delay in seconds, a function to run in a thread first, or None to wait until the partition changes.
"""

STEP_S: Final = 0.001
"""The target time for copying one chunk of a log. The chunk size is adjusted to meet it."""
MIN_COPY_BYTES: Final = 16 << 10
MAX_COPY_BYTES: Final = 1 << 20
RETRY_BACKOFF_S: Final = 0.1
"""The delay before a log directory move retries after compaction blocked it or a read failed."""


class Stage(Enum):
    """The stage of a move between log directories."""

    COPYING = auto()
    ASSIGNMENT_REQUESTED = auto()
    ASSIGNED = auto()
    SWAPPED = auto()
    DONE = auto()


class Throttle:
    """The base class of throttles that limit the copy rate between log directories. It applies no limit itself."""

    def wait_s(self, now: float) -> float:
        """Return the number of seconds to wait before copying more data."""
        return 0.0

    def record(self, size: int, now: float) -> None:
        """Record that `size` bytes were copied."""


class LogDirMove:
    """The move of one replica to another log directory.

    Args:
        partition: The replica to move.
        future: The future log in the destination directory.
        logs: The broker's log manager.
        clock: The clock used to time the steps.
        assigned: Returns the ID of the directory that the metadata assigns to the replica.
        report_directory: Reports the replica's directory to the controller.
        throttle: The throttle shared by all moves.
    """

    __slots__ = (
        "_assigned",
        "_bytes",
        "_clock",
        "_generation",
        "_logs",
        "_read",
        "_report_directory",
        "_throttle",
        "future",
        "partition",
        "stage",
    )

    def __init__(
        self,
        partition: Partition,
        future: Log,
        logs: LogManager,
        clock: Clock,
        assigned: Callable[[], bytes],
        report_directory: Callable[[bytes, int, bytes], None],
        throttle: Throttle,
    ) -> None:
        self.partition = partition
        self.future = future
        self.stage = Stage.COPYING
        self._logs = logs
        self._clock = clock
        self._assigned = assigned
        self._report_directory = report_directory
        self._throttle = throttle
        self._generation = -1
        self._bytes = MIN_COPY_BYTES
        self._read: ReadResult | None = None
        """The result of a read that was done in a worker thread."""

    def __repr__(self) -> str:
        return f"Move({self.partition.topic}-{self.partition.index} to {self.future.log_dir.path}, {self.stage.name})"

    def step(self) -> NextStep:
        """Do the next small piece of work of the move, such as copying one chunk of the log.

        If this raises OSError or `StorageError`, the caller must cancel the move.
        """
        if self.stage is Stage.SWAPPED:
            self._logs.futures.drop_former(self.partition.topic, self.partition.index)
            self.stage = Stage.DONE
        if self.stage is Stage.DONE:
            return None
        current, future = self.partition.log, self.future
        for log in (current, future):
            if log.log_dir.error is not None:
                raise log.log_dir.error
        if self._logs.is_compacting(current):
            return RETRY_BACKOFF_S
        if current.generation != self._generation:  # The log was truncated, or this is the first step.
            is_new, self._generation, self._read = self._generation < 0, current.generation, None
            if is_new:
                self._resume(current)
            future_logs.truncate_to_match(future, current)
            if is_new:
                return future.flush  # Make the move survive a power failure.
        started_at = self._clock.monotonic()
        if future.log_end_offset != current.log_end_offset:
            next_step = self._copy(current, started_at)
            if future.log_end_offset != current.log_end_offset:
                return next_step
        return self._advance_stage(current)

    def _resume(self, current: Log) -> None:
        try:
            future_logs.resume(self.future, current)
        except NoRoomForCopy as error:  # Cancelling would delete records that only the future log has.
            self._logs.remove(StoredLog.of(self.future), StrayCause.SUPERSEDED)
            raise StorageError("the destination is too full, so the whole future log became a stray log") from error

    def _copy(self, current: Log, started_at: float) -> NextStep:
        future, result = self.future, self._read
        if self.stage is Stage.COPYING and (wait_s := self._throttle.wait_s(started_at)):
            return wait_s
        if result is None:
            result = current.read(max(future.log_end_offset, current.log_start_offset), self._bytes)
        self._read = None
        if result.blocking_read is not None:
            blocking_read = result.blocking_read

            def read() -> None:
                self._read = blocking_read()

            return read
        if result.error is not ErrorCode.NONE:
            return RETRY_BACKOFF_S
        size = len(result.records)
        if not size and future.log_end_offset >= current.log_start_offset:
            return None  # Compaction removed the last records; continue after the next append.
        future_logs.append_from(future, current, result.records)
        self._throttle.record(size, started_at)
        elapsed_s = self._clock.monotonic() - started_at
        self._bytes = min(self._bytes * 2, MAX_COPY_BYTES) if elapsed_s < STEP_S / 2 else self._bytes
        self._bytes = max(self._bytes // 2, MIN_COPY_BYTES) if elapsed_s > STEP_S else self._bytes
        return elapsed_s  # Leave half of the event loop time for other work.

    def _advance_stage(self, current: Log) -> NextStep:
        """Advance the log directory move to its next stage, because the future log has caught up."""
        partition, future = self.partition, self.future
        if self.stage is Stage.COPYING:
            if self._assigned() != current.log_dir.id:
                return None  # The controller has not recorded the current directory yet.
            self._report_directory(partition.topic_id, partition.index, future.log_dir.id)
            self.stage = Stage.ASSIGNMENT_REQUESTED
        if self.stage is Stage.ASSIGNMENT_REQUESTED:
            if self._assigned() != future.log_dir.id:
                return None
            self.stage = Stage.ASSIGNED
            return lambda: future_logs.prepare(future)
        assert self.stage is Stage.ASSIGNED, "the controller has not recorded the new directory"
        assert future.log_end_offset == current.log_end_offset, "the future log has not caught up"
        partition.replace_log(self._logs.swap_future(partition.topic, partition.index))
        self.stage = Stage.SWAPPED
        return future.flush

    @property
    def is_done(self) -> bool:
        """Whether the move has finished or was cancelled."""
        return self.stage is Stage.DONE

    def cancel(self) -> None:
        """Cancel the move, unless the logs have already been swapped.

        If the source directory has failed, the future log is kept, because it may be the best remaining copy.
        """
        if self.stage in (Stage.SWAPPED, Stage.DONE):
            return
        partition = self.partition
        if self.stage is not Stage.COPYING:
            self._report_directory(partition.topic_id, partition.index, partition.log.log_dir.id)
        self.stage = Stage.DONE
        if partition.log.log_dir.error is None:
            self._logs.futures.drop(partition.topic, partition.index)
