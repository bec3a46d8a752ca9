"""Implements the state machine that moves a replica to another log directory of its broker (KIP-113, KIP-858).

A move copies the log (COPYING), asks the controller to assign the new directory (ASSIGNMENT_REQUESTED), catches up
again once the metadata shows it (ASSIGNED), swaps the logs (SWAPPED), and ends when the swap is durable (DONE). It can
be cancelled until the swap. `log_dir_mover.py` runs the steps.

Invariants:
- The controller learns the new directory before the replica moves, and the old one again if the move is cancelled. It
  therefore never treats a replica in a failed directory as online.
- The logs are swapped while both have the same records, with no append in between.
- A step takes about a millisecond, regardless of the log's size.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.directories import future_logs

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.env.clock import Clock
    from blumfeld.storage.log.results import ReadResult
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.log_manager import LogManager

_log = logging.getLogger("blumfeld.cluster.moving")

Next: TypeAlias = "float | Callable[[], object] | None"
"""The result of a step: a delay in seconds, a function to run in a thread, or None to wait for a change."""

STEP_S: Final = 0.001
"""The target duration of a step. The copy size is adjusted to meet it."""
LEAST_BYTES: Final = 16 << 10
MOST_BYTES: Final = 1 << 20
AGAIN_S: Final = 0.1
"""The delay before retrying a step that was blocked by compaction or a failed read."""


class Stage(Enum):
    """The stage of a move between log directories."""

    COPYING = auto()
    ASKED = auto()
    NAMED = auto()
    EXCHANGED = auto()
    OVER = auto()


class Throttle:
    """A limit on the combined copy rate of all moves. This base class does not throttle."""

    def wait_s(self, now: float) -> float:
        """Return the number of seconds to wait before copying more data."""
        return 0.0

    def record(self, size: int, now: float) -> None:
        """Record that `size` bytes were copied."""


class Move:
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
        "_note_directory",
        "_read",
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
        note_directory: Callable[[bytes, int, bytes], None],
        throttle: Throttle,
    ) -> None:
        self.partition = partition
        self.future = future
        self.stage = Stage.COPYING
        self._logs = logs
        self._clock = clock
        self._assigned = assigned
        self._note_directory = note_directory
        self._throttle = throttle
        self._generation = -1
        self._bytes = LEAST_BYTES
        self._read: ReadResult | None = None
        """The result of a read that was done in a worker thread."""

    def __repr__(self) -> str:
        return f"Move({self.partition.topic}-{self.partition.index} to {self.future.home.path}, {self.stage.name})"

    def step(self) -> Next:
        """Run the next step. If this raises OSError or `StorageError`, the caller must cancel the move."""
        if self.stage is Stage.EXCHANGED:
            self._logs.futures.drop_former(self.partition.topic, self.partition.index)
            self.stage = Stage.OVER
        if self.stage is Stage.OVER:
            return None
        current, future = self.partition.log, self.future
        for log in (current, future):
            if log.home.error is not None:
                raise log.home.error
        if self._logs.is_compacting(current):
            return AGAIN_S
        if current.generation != self._generation:  # The log was truncated, or this is the first step.
            is_new, self._generation, self._read = self._generation < 0, current.generation, None
            future_logs.agree(future, current)
            if is_new:
                return future.flush  # Make the move survive a power failure.
        began = self._clock.monotonic()
        if future.log_end_offset != current.log_end_offset:
            following = self._copy(current, began)
            if future.log_end_offset != current.log_end_offset:
                return following
        return self._with_everything(current)

    def _copy(self, current: Log, began: float) -> Next:
        future, result = self.future, self._read
        if self.stage is Stage.COPYING and (wait_s := self._throttle.wait_s(began)):
            return wait_s
        if result is None:
            result = current.read(max(future.log_end_offset, current.log_start_offset), self._bytes)
        self._read = None
        if result.cold is not None:
            cold = result.cold

            def read() -> None:
                self._read = cold()

            return read
        if result.error is not ErrorCode.NONE:
            return AGAIN_S
        size = len(result.records)
        if not size and future.log_end_offset >= current.log_start_offset:
            return None  # Compaction removed the last records; continue after the next append.
        future_logs.add(future, current, result.records)
        self._throttle.record(size, began)
        took = self._clock.monotonic() - began
        self._bytes = min(self._bytes * 2, MOST_BYTES) if took < STEP_S / 2 else self._bytes
        self._bytes = max(self._bytes // 2, LEAST_BYTES) if took > STEP_S else self._bytes
        return took  # Leave half of the event loop time for other work.

    def _with_everything(self, current: Log) -> Next:
        """Advance to the next stage, now that the future log has caught up."""
        partition, future = self.partition, self.future
        if self.stage is Stage.COPYING:
            if self._assigned() != current.home.id:
                return None  # The controller has not recorded the current directory yet.
            self._note_directory(partition.topic_id, partition.index, future.home.id)
            self.stage = Stage.ASKED
        if self.stage is Stage.ASKED:
            if self._assigned() != future.home.id:
                return None
            self.stage = Stage.NAMED
            return lambda: future_logs.prepare(future)
        partition.log = self._logs.exchange(partition.topic, partition.index)
        self.stage = Stage.EXCHANGED
        return future.flush

    @property
    def is_over(self) -> bool:
        """Whether the move has finished or was cancelled."""
        return self.stage is Stage.OVER

    def cancel(self) -> None:
        """Cancel the move, unless the logs have already been swapped.

        If the source directory has failed, the future log is kept, because it may be the best remaining copy.
        """
        if self.stage in (Stage.EXCHANGED, Stage.OVER):
            return
        partition = self.partition
        if self.stage is not Stage.COPYING:
            self._note_directory(partition.topic_id, partition.index, partition.log.home.id)
        self.stage = Stage.OVER
        if partition.log.home.error is None:
            self._logs.futures.drop(partition.topic, partition.index)
