"""Runs the moves of replicas between a broker's log directories, with one task per move.

Moves copy one at a time, so that each finishes as early as possible.

Invariants:
- A replica has at most one move. A request for another destination replaces the move, or waits for it if its logs have
  already been swapped.
- `stop` waits for all work in threads, because the logs are closed next.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Any, Final

from blumfeld.cluster.replica.log_dir_move import Move, Stage, Throttle
from blumfeld.concurrency.executor import run_in_thread
from blumfeld.security.quotas.rates import MS, SimpleRate, Window
from blumfeld.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.env.clock import Clock
    from blumfeld.storage.directories.data_directory import DataDirectory
    from blumfeld.storage.log.unified_log import Log

_log = logging.getLogger("blumfeld.cluster.moves")

RATE: Final = "replica.alter.log.dirs.io.max.bytes.per.second"
LONGEST_SLEEP_S: Final = 1.0
"""The longest sleep between steps, so that a cancellation or a changed throttle takes effect soon."""


class CopyingRate(Throttle):
    """A throttle that applies the current value of `replica.alter.log.dirs.io.max.bytes.per.second`."""

    def __init__(self, replicas: ReplicaManager) -> None:
        self._replicas = replicas
        seconds = replicas.config.int("alter.log.dirs.replication.quota.window.size.seconds")
        samples = replicas.config.int("alter.log.dirs.replication.quota.window.num")
        self._used = SimpleRate(Window(samples, seconds * MS))

    def wait_s(self, now: float) -> float:
        return self._used.throttle_ms(max(self._replicas.config.long(RATE), 1), int(now * MS)) / MS

    def record(self, size: int, now: float) -> None:
        self._used.record(size, int(now * MS))


class _Carried:
    """A running move and the event that wakes its task. It watches the partition for appends."""

    __slots__ = ("following", "move", "woken")

    def __init__(self, move: Move) -> None:
        self.move = move
        self.woken = asyncio.Event()
        self.following: DataDirectory | None = None
        """The destination of another move to start after this one, if any."""

    def on_append(self, partition: Partition) -> None:
        """Wake the move's task to copy the new records."""
        self.woken.set()

    def on_commit(self, partition: Partition) -> None:
        """Do nothing, because a move does not depend on the high watermark."""

    def on_leadership(self, partition: Partition) -> None:
        """Do nothing, because leaders and followers move in the same way."""


class Moves:
    """The moves between log directories that are running on one broker.

    Args:
        replicas: The broker's replica manager.
        clock: The source of monotonic time.
        report_directory: Reports a replica's directory to the controller.
        on_moved: Called with each partition whose move has completed.
    """

    def __init__(
        self,
        replicas: ReplicaManager,
        clock: Clock,
        note_directory: Callable[[bytes, int, bytes], None],
        moved: Callable[[Partition], None],
    ) -> None:
        self._replicas = replicas
        self._clock = clock
        self._note_directory = note_directory
        self._moved = moved
        self._throttle = CopyingRate(replicas)
        self._carried: dict[Partition, _Carried] = {}
        self._one_at_a_time = asyncio.Lock()
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._work: dict[asyncio.Future[object], None] = {}
        self._stopped = False

    def __len__(self) -> int:
        return len(self._carried)

    def begin(self, partition: Partition, directory: DataDirectory) -> None:
        """Move a replica to `directory`, or cancel its move if it is already there. Raises OSError on disk errors."""
        carried = self._carried.get(partition)
        if carried is not None:
            if carried.move.future.home is directory:
                carried.following = None
                return
            if carried.move.stage is Stage.EXCHANGED:
                carried.following = directory
                return
            carried.move.cancel()
            self._forget(carried)
        if partition.log.home is not directory:
            self._carry(partition, self._replicas.logs.make_future(partition.log, directory))

    def resume(self, partition: Partition) -> None:
        """Resume a partition's move that a broker shutdown interrupted, if there is one."""
        log = partition.log
        future = self._replicas.logs.futures.get(log.topic, log.partition)
        if future is not None and partition not in self._carried:
            self._carry(partition, future)

    def wake(self, partition: Partition) -> None:
        """Wake a partition's move because the partition's metadata has changed."""
        carried = self._carried.get(partition)
        if carried is not None:
            carried.woken.set()

    def directory_failed(self) -> None:
        """Wake all moves, so that those from or to a failed directory end."""
        for carried in self._carried.values():
            carried.woken.set()

    def forget(self, partition: Partition) -> None:
        """Abandon the move of a replica whose logs are about to be removed."""
        carried = self._carried.get(partition)
        if carried is not None:
            carried.move.stage, carried.following = Stage.OVER, None
            self._forget(carried)

    async def stop(self) -> None:
        """Cancel all move tasks and wait for their work in threads."""
        self._stopped = True
        for task in self._tasks:
            task.cancel()
        waiting: list[asyncio.Future[Any]] = [*self._tasks, *self._work]
        if waiting:
            await asyncio.wait(waiting)

    def _carry(self, partition: Partition, future: Log) -> None:
        if self._stopped:
            return
        move = Move(
            partition,
            future,
            self._replicas.logs,
            self._clock,
            lambda: self._replicas.assigned_directory(partition),
            self._note_directory,
            self._throttle,
        )
        _log.info("Starting %r at offset %d", move, future.log_end_offset)
        carried = self._carried[partition] = _Carried(move)
        self._replicas.watch(partition, carried)
        task = asyncio.get_running_loop().create_task(self._take_steps(carried))
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    def _forget(self, carried: _Carried) -> None:
        """Unregister a move. Its task exits after the current step."""
        partition = carried.move.partition
        self._replicas.unwatch(partition, carried)
        if self._carried.get(partition) is carried:
            del self._carried[partition]
        carried.woken.set()

    async def _take_steps(self, carried: _Carried) -> None:
        move = carried.move
        try:
            async with self._one_at_a_time:
                while move.stage is Stage.COPYING and await self._take_step(carried):
                    pass
            while not move.is_over:
                if not await self._take_step(carried) and not move.is_over:
                    await carried.woken.wait()
        except (OSError, StorageError) as error:
            _log.warning("Cancelling %r: %s", move, error)
            move.cancel()
        except Exception:  # noqa: BLE001  A bug must not leave the replica half moved.
            _log.exception("Cancelling %r after an unexpected error", move)
            move.cancel()
        is_there = move.partition.log is move.future
        self._forget(carried)
        if is_there:
            self._moved(move.partition)
            if carried.following is not None:
                self.begin(move.partition, carried.following)

    async def _take_step(self, carried: _Carried) -> bool:
        """Run one step of a move. Return False if the next step must wait for a change."""
        carried.woken.clear()
        following = carried.move.step()
        if following is None:
            return False
        if not callable(following):
            await asyncio.sleep(min(following, LONGEST_SLEEP_S))
            return True
        work = run_in_thread(following)
        self._work[work] = None
        work.add_done_callback(self._work.pop)
        try:
            await asyncio.shield(work)
        except OSError as error:
            future = carried.move.future
            if not future.deleted:
                future.home.fail(error, f"moving {future.topic_partition}")
            raise
        return True
