"""Runs the moves of replicas between a broker's log directories, with one task per move.

Only one move copies data at a time, so that each move finishes as early as possible.

Invariants:
- A replica has at most one move. A request for another destination replaces the move, or waits for it if its logs have
  already been swapped.
- `stop` waits for all work in threads, because the logs are closed next.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Any, Final

from blumfeld.cluster.replica.log_dir_move import LogDirMove, Stage, Throttle
from blumfeld.concurrency.executor import run_in_thread
from blumfeld.env.shielding import shield
from blumfeld.security.quotas.rates import MS, SimpleRate, Window
from blumfeld.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.env.clock import Clock
    from blumfeld.storage.directories.managed_log_directory import ManagedLogDirectory
    from blumfeld.storage.log.unified_log import Log

_log = logging.getLogger("blumfeld.cluster.moves")

RATE_CONFIG: Final = "replica.alter.log.dirs.io.max.bytes.per.second"
MAX_SLEEP_S: Final = 1.0
"""The longest time that a log directory move sleeps. The limit lets it notice a cancellation or a new throttle."""


class CopyThrottle(Throttle):
    """A throttle that applies the current value of `replica.alter.log.dirs.io.max.bytes.per.second`."""

    def __init__(self, replicas: ReplicaManager) -> None:
        self._replicas = replicas
        seconds = replicas.config.int("alter.log.dirs.replication.quota.window.size.seconds")
        samples = replicas.config.int("alter.log.dirs.replication.quota.window.num")
        self._used = SimpleRate(Window(samples, seconds * MS))

    def wait_s(self, now: float) -> float:
        return self._used.throttle_ms(max(self._replicas.config.long(RATE_CONFIG), 1), int(now * MS)) / MS

    def record(self, size: int, now: float) -> None:
        self._used.record(size, int(now * MS))


class _RunningMove:
    """A log directory move that is in progress, with the event that wakes its task on new appends."""

    __slots__ = ("move", "next_destination", "wakeup")

    def __init__(self, move: LogDirMove) -> None:
        self.move = move
        self.wakeup = asyncio.Event()
        self.next_destination: ManagedLogDirectory | None = None
        """The directory to which the replica must be moved after the current move ends, or None."""

    def on_append(self, partition: Partition) -> None:
        """Wake the task of the log directory move, so that it copies the new records."""
        self.wakeup.set()

    def on_commit(self, partition: Partition) -> None:
        """Do nothing, because a move between log directories does not depend on the high watermark."""

    def on_leadership(self, partition: Partition) -> None:
        """Do nothing, because a move between log directories works the same way on leaders and followers."""


class LogDirMover:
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
        report_directory: Callable[[bytes, int, bytes], None],
        on_moved: Callable[[Partition], None],
    ) -> None:
        self._replicas = replicas
        self._clock = clock
        self._report_directory = report_directory
        self._on_moved = on_moved
        self._throttle = CopyThrottle(replicas)
        self._running: dict[Partition, _RunningMove] = {}
        self._copy_lock = asyncio.Lock()
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._work: dict[asyncio.Future[object], None] = {}
        self._stopped = False

    def __len__(self) -> int:
        return len(self._running)

    def start_move(self, partition: Partition, directory: ManagedLogDirectory) -> None:
        """Start moving a replica to the log directory `directory`.

        If the replica is already being moved to a different directory, that move is cancelled. If that move has already
        swapped the logs, it finishes first instead. No new move starts if the replica is already in `directory`. Raises
        OSError on disk errors.
        """
        running = self._running.get(partition)
        if running is not None:
            if running.move.future.log_dir is directory:
                running.next_destination = None
                return
            if running.move.stage is Stage.SWAPPED:
                running.next_destination = directory
                return
            running.move.cancel()
            self._unregister(running)
        if partition.log.log_dir is not directory:
            self._start_move(partition, self._replicas.logs.create_future(partition.log, directory))

    def resume(self, partition: Partition) -> None:
        """Resume a partition's log directory move if a broker shutdown interrupted it."""
        log = partition.log
        future = self._replicas.logs.futures.get(log.topic, log.partition)
        if future is not None and partition not in self._running:
            self._start_move(partition, future)

    def wake(self, partition: Partition) -> None:
        """Wake the task that moves a partition to another log directory, because its metadata has changed."""
        running = self._running.get(partition)
        if running is not None:
            running.wakeup.set()

    def directory_failed(self) -> None:
        """Wake all log directory moves after a directory failure.

        A move then ends if its source or destination has failed.
        """
        for running in self._running.values():
            running.wakeup.set()

    def abandon(self, partition: Partition) -> None:
        """Stop a replica's move to another log directory, because the replica's logs are about to be removed."""
        running = self._running.get(partition)
        if running is not None:
            running.move.stage, running.next_destination = Stage.DONE, None
            self._unregister(running)

    async def stop(self) -> None:
        """Cancel all move tasks, and wait until the operations that they started in worker threads have finished."""
        self._stopped = True
        for task in self._tasks:
            task.cancel()
        waiting: list[asyncio.Future[Any]] = [*self._tasks, *self._work]
        if waiting:
            await asyncio.wait(waiting)

    def _start_move(self, partition: Partition, future: Log) -> None:
        if self._stopped:
            return
        move = LogDirMove(
            partition,
            future,
            self._replicas.logs,
            self._clock,
            lambda: self._replicas.assigned_directory(partition),
            self._report_directory,
            self._throttle,
        )
        _log.info("Starting the log directory move %r at offset %d", move, future.log_end_offset)
        running = self._running[partition] = _RunningMove(move)
        self._replicas.watch(partition, running)
        task = asyncio.get_running_loop().create_task(self._run_move(running))
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    def _unregister(self, running: _RunningMove) -> None:
        """Stop tracking a log directory move. Its task exits after finishing its current work."""
        partition = running.move.partition
        self._replicas.unwatch(partition, running)
        if self._running.get(partition) is running:
            del self._running[partition]
        running.wakeup.set()

    async def _run_move(self, running: _RunningMove) -> None:
        move = running.move
        try:
            async with self._copy_lock:
                while move.stage is Stage.COPYING and await self._run_step(running):
                    pass
            while not move.is_done:
                if not await self._run_step(running) and not move.is_done:
                    await running.wakeup.wait()
        except (OSError, StorageError) as error:
            _log.warning("Cancelling the log directory move %r: %s", move, error)
            move.cancel()
        except Exception:  # noqa: BLE001  A bug must not leave the replica half moved.
            _log.exception("Cancelling the log directory move %r after an unexpected error", move)
            move.cancel()
        is_moved = move.partition.log is move.future
        self._unregister(running)
        if is_moved:
            self._on_moved(move.partition)
            if running.next_destination is not None:
                self.start_move(move.partition, running.next_destination)

    async def _run_step(self, running: _RunningMove) -> bool:
        """Do the next piece of work of a move. Return False if the move must wait for the partition to change."""
        running.wakeup.clear()
        next_step = running.move.step()
        if next_step is None:
            return False
        if not callable(next_step):
            await asyncio.sleep(min(next_step, MAX_SLEEP_S))
            return True
        work = run_in_thread(next_step)
        self._work[work] = None
        work.add_done_callback(self._work.pop)
        try:
            await shield(work, expected=(OSError, StorageError))
        except OSError as error:
            future = running.move.future
            if not future.deleted:
                future.log_dir.fail(error, f"moving {future.topic_partition}")
            raise
        return True
