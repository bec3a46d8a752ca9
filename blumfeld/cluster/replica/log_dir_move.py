"""One replica on its way to another log directory of its broker (KIP-113, KIP-858), as a state machine.

Owns the order of the steps. Copying and exchanging logs is `storage/directories/future_logs.py`'s; `log_dir_mover.py`
takes the steps, and has a thread do what waits for the device.

Invariants
- The controller knows the new directory before the replica is there, and hears of the old one again should it stay:
  so it never takes for readable what lies in a directory that failed.
- The log is exchanged at a moment when both have the same records; nothing is appended in between.
- A step takes about a millisecond, however much there is to copy.

    COPYING ─has everything─> ASKED ─metadata say so─> NAMED ─has everything─> EXCHANGED ─durable─> OVER
       └──────────────────────── cancelled, or a directory fails ──┴──────────────────────────────────^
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
"""In how many seconds to take the next step (None: when something has moved), or what a thread has to do before."""

STEP_S: Final = 0.001
"""What is copied at once grows and shrinks so that it takes about this long."""
LEAST_BYTES: Final = 16 << 10
MOST_BYTES: Final = 1 << 20
AGAIN_S: Final = 0.1
"""How long to wait for a compaction that was going on."""


class Stage(Enum):
    """How far it is."""

    COPYING = auto()
    ASKED = auto()
    NAMED = auto()
    EXCHANGED = auto()
    OVER = auto()


class Throttle:
    """How fast moves may copy, all together. Any time is in seconds."""

    def wait_s(self, now: float) -> float:
        """How long until there may be more."""
        return 0.0

    def record(self, size: int, now: float) -> None:
        """So much was copied."""


class Move:
    """One replica's move.

    Args:
        partition: the replica.
        future: its log in the new directory.
        logs: the broker's.
        clock: measures the steps.
        assigned: the directory in which metadata place the replica.
        note_directory: tells the controller in which directory it is.
        throttle: of all moves.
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
        """What a thread has read."""

    def __repr__(self) -> str:
        return f"Move({self.partition.topic}-{self.partition.index} to {self.future.home.path}, {self.stage.name})"

    def step(self) -> Next:
        """Go on. Raises OSError and `StorageError` where it can't: `cancel` it then."""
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
        if current.generation != self._generation:  # records were cut off, perhaps before this move went on
            is_new, self._generation, self._read = self._generation < 0, current.generation, None
            future_logs.agree(future, current)
            if is_new:
                return future.flush  # a power cut would make it forgotten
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
            return None  # compaction has removed the last records: it goes on with the next one
        future_logs.add(future, current, result.records)
        self._throttle.record(size, began)
        took = self._clock.monotonic() - began
        self._bytes = min(self._bytes * 2, MOST_BYTES) if took < STEP_S / 2 else self._bytes
        self._bytes = max(self._bytes // 2, LEAST_BYTES) if took > STEP_S else self._bytes
        return took  # the other half of the time is others'

    def _with_everything(self, current: Log) -> Next:
        """Both logs have the same records."""
        partition, future = self.partition, self.future
        if self.stage is Stage.COPYING:
            if self._assigned() != current.home.id:
                return None  # the controller is just being told where it is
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
        """Whether no step is left."""
        return self.stage is Stage.OVER

    def cancel(self) -> None:
        """Have the replica stay where it is, unless it is in the new directory already.

        If its own directory has failed, the copy is kept: it may be the best there is.
        """
        if self.stage in (Stage.EXCHANGED, Stage.OVER):
            return
        partition = self.partition
        if self.stage is not Stage.COPYING:
            self._note_directory(partition.topic_id, partition.index, partition.log.home.id)
        self.stage = Stage.OVER
        if partition.log.home.error is None:
            self._logs.futures.drop(partition.topic, partition.index)
