"""A harness that opens, kills and closes a log manager on the same directories."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any

from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.clock import ManualClock
from blumfeld.env.disk import Disk
from blumfeld.env.entropy import SeededEntropy
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.cleaner.compaction import CompactionAborted
from blumfeld.storage.log.unified_log import Log
from blumfeld.storage.log_manager import LogManager
from tests.storage.builders import offsets, read, sized_batch

CLUSTER = "cluster-of-the-tests"
ID_A, ID_B = bytes([0xA]) * 16, bytes([0xB]) * 16
MINUTE_MS = 60_000


class InlineExecutor(Executor):
    """An executor that runs tasks immediately in the calling thread."""

    def submit(self, fn: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(fn(*args, **kwargs))
        return future


class InlineThread(Executor):
    """Runs a task at once. Its exception goes into the future, as with a thread."""

    def submit(self, fn: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except (CompactionAborted, OSError) as error:
            future.set_exception(error)
        return future


class ManualExecutor(Executor):
    """An executor that queues tasks until the test calls `run`."""

    def __init__(self) -> None:
        self.queued: list[tuple[Future[Any], Callable[[], Any]]] = []

    def submit(self, fn: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        self.queued.append((future, partial(fn, *args, **kwargs)))
        return future

    def run(self) -> None:
        queued, self.queued = self.queued, []
        for future, work in queued:
            future.set_result(work())


class LogManagerHarness:
    """A log manager that can be restarted or killed on the same directories."""

    def __init__(self, disk: Disk, clock: ManualClock, *roots: str) -> None:
        self.disk = disk
        self.clock = clock
        self.roots = roots
        self.properties: dict[str, str] = {"log.dirs": ",".join(roots), "log.segment.bytes": str(1 << 20)}
        if isinstance(disk, FaultyDisk):  # It is not thread-safe, and its seed must replay.
            self.properties["num.recovery.threads.per.data.dir"] = "1"
        self.entropy = SeededEntropy(5)
        self.executor: Executor = InlineExecutor()
        self._manager: LogManager | None = None

    @property
    def manager(self) -> LogManager:
        if self._manager is None:
            self.open()
        assert self._manager is not None
        return self._manager

    def open(self, *, cluster_id: str = CLUSTER, node_id: int = 1) -> LogManager:
        config = Config([Layer("test", self.properties)])
        manager = LogManager(config, self.disk, self.clock, self.entropy, executor=self.executor)
        manager.open(cluster_id, node_id)
        self._manager = manager
        return manager

    def restart(self, broker_epoch: int = 7) -> LogManager:
        self.manager.close(broker_epoch)
        return self.open()

    def kill(self) -> LogManager:
        self.release()
        return self.open()

    def release(self) -> None:
        if self._manager is not None:
            self._manager.release()
        self._manager = None

    def advance(self, ms: int = 0) -> None:
        self.clock.advance(ms=ms)
        self.manager.maintenance.poll(self.clock.time_ms())

    def file(self, name: str, root: int = 0) -> str:
        return self.disk.read_file(f"{self.roots[root]}/{name}").decode()


def fill(log: Log, count: int = 3, *, clock: ManualClock, size: int = 1000) -> None:
    data = bytes(sized_batch(size, timestamp=clock.time_ms()))
    for _ in range(count):
        assert log.append_as_leader(data, 1, now_ms=clock.time_ms()).error is ErrorCode.NONE


def all_offsets(log: Log) -> list[int]:
    found: list[int] = []
    while len(records := read(log, found[-1] + 1 if found else log.log_start_offset).records):
        found += offsets(records)
    return found


def four_logs(harness: LogManagerHarness, overrides: dict[str, str] | None = None) -> list[Log]:
    """Return t-0 and t-1 in the first directory, and t-2 and t-3 in the second. New ones get 2, 3, 4 and 5 records."""
    manager, logs = harness.manager, []
    for partition in range(4):
        log = manager.create("t", partition, ID_A, overrides, directory_id=manager.directories[partition // 2].id)
        if not log.log_end_offset:
            fill(log, partition + 2, clock=harness.clock)
            log.update_high_watermark(log.log_end_offset)
        logs.append(log)
    return logs
