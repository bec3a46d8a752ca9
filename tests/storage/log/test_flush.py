"""Flushes, group commit and clean shutdown, on a disk that loses unsynced data."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import Mock

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.disk import Disk
from blumfeld.env.faulty_disk import FaultyDisk, FaultyFile
from blumfeld.storage.log.flush import GroupCommit
from blumfeld.storage.log.log_config import FOREVER
from blumfeld.storage.producer_state.snapshots import Snapshots
from blumfeld.storage.segment.log_segment import Segment
from tests.storage.builders import NOW, LogHarness, batch, sized_batch

TOPIC_ID = bytes(range(16))
TIMEOUT_S = 60
"""The time allowed for a sync on a busy disk."""


def faulty(seed: int) -> LogHarness:
    disk = FaultyDisk(seed)
    disk.make_directories("/data")
    disk.sync_directory("/")
    bench = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    return bench.configure(segment_bytes=4000, index_interval_bytes=500)


def power_cut(bench: LogHarness) -> None:
    assert isinstance(bench.disk, FaultyDisk)
    bench.kill()
    bench.disk.crash()


@pytest.mark.parametrize("seed", range(40))
def test_flushed_records_survive_a_power_loss(seed: int) -> None:
    bench = faulty(seed)
    bench.open(topic_id=TOPIC_ID)
    for number in range(10 + seed % 7):
        data = sized_batch(600 + 37 * number, producer_id=1, producer_epoch=0, base_sequence=number)
        bench.append(data, epoch=number // 4)
    flushed = bench.log.flush()
    assert flushed == bench.log.recovery_point == bench.log.log_end_offset
    producer = bench.log.producers.by_id[1].as_tuple()
    epochs = bench.log.epochs.entries
    bench.fill(seed % 5)
    power_cut(bench)
    log = bench.open(recovery_point=flushed)
    found = bench.read_all()
    assert found == list(range(len(found)))
    assert len(found) >= flushed
    assert log.topic_id == TOPIC_ID
    assert log.epochs.entries[: len(epochs)] == epochs
    assert log.producers.by_id[1].as_tuple() == producer


@pytest.mark.parametrize("seed", range(40))
def test_power_loss_after_a_clean_shutdown_changes_nothing(seed: int) -> None:
    bench = faulty(seed)
    bench.fill(3 + seed % 9, epoch=2)
    bench.append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=0), epoch=4)
    if seed % 3 == 0:
        bench.log.truncate_to(3)
    end = bench.log.log_end_offset
    epochs = bench.log.epochs.entries
    bench.log.close()
    assert bench.log.log_dir.error is None
    power_cut(bench)
    log = bench.open(clean=True)
    assert log.log_end_offset == end
    assert log.epochs.entries == epochs
    assert bench.read_all() == list(range(end))
    assert bench.append().base_offset == end


@pytest.mark.parametrize("seed", range(20))
def test_partial_flush_persists_records_below_its_offset(seed: int) -> None:
    bench = faulty(seed)
    bench.fill(12)
    assert bench.log.flush(8) == 8
    power_cut(bench)
    bench.open(recovery_point=8)
    assert bench.read_all()[:8] == list(range(8))


@pytest.mark.parametrize("up_to", range(13))
def test_partial_flush_syncs_only_the_segments_with_records_below_its_offset(up_to: int, monkeypatch) -> None:
    bench, synced = faulty(0), []
    bench.fill(12)
    starts = [segment.base_offset for segment in bench.log.segments]
    monkeypatch.setattr(FaultyFile, "sync", lambda file: synced.append(file.path.rpartition("/")[2]))
    assert (len(starts) > 2, bench.log.flush(up_to)) == (True, up_to)
    assert [name for name in synced if name.endswith(".log")] == [f"{each:020}.log" for each in starts if each < up_to]


@pytest.mark.parametrize("history", ["appended", "truncated", "truncated and flushed"])
def test_a_roll_waits_for_a_sync_of_the_data_only_after_an_unsynced_truncation(history: str, monkeypatch) -> None:
    bench, synced = faulty(0), []
    bench.fill(3)
    first = f"{bench.log.directory}/{0:020}.log"
    if "truncated" in history:
        bench.log.truncate_to(2)
    if "flushed" in history:
        bench.log.flush()
    monkeypatch.setattr(FaultyFile, "sync", lambda file: synced.append(file.path))
    for _ in range(2):
        bench.log.roll()
        bench.append()
    assert [path for path in synced if path.endswith(".log")] == ([first] if history == "truncated" else [])


def test_flushing_twice_syncs_once(bench: LogHarness) -> None:
    bench.fill(3)
    assert bench.log.flush() == 3
    before = bench.log.epochs_written
    assert bench.log.flush() == 3
    assert bench.log.flush(99) == 3
    assert bench.log.epochs_written == before


def test_a_failed_flush_takes_the_directory_offline() -> None:
    bench = faulty(1)
    bench.fill(3)
    assert isinstance(bench.disk, FaultyDisk)
    bench.disk.inject(5, operation="sync", times=None)
    with pytest.raises(OSError, match="Input/output"):
        bench.log.flush()
    assert bench.log.recovery_point == 0
    assert bench.log.offline
    with pytest.raises(OSError, match="Input/output"):
        bench.log.flush()


def test_truncation_during_a_flush_is_not_a_disk_error(bench: LogHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """The truncation deletes the producer snapshot that the flush is about to sync."""
    bench.configure(segment_bytes=4000)
    bench.fill(10)
    path, cuts = Snapshots.path, [3]

    def cut_first(self: Snapshots, offset: int) -> str:
        if cuts:
            bench.log.truncate_to(cuts.pop())
        return path(self, offset)

    monkeypatch.setattr(Snapshots, "path", cut_first)
    bench.log.flush()
    assert not cuts
    assert bench.log.log_dir.error is None
    assert bench.log.flush() == bench.log.recovery_point == 3
    bench.append()


def test_close_writes_a_snapshot_and_trims_the_indexes(bench: LogHarness) -> None:
    bench.configure(segment_bytes=4000)
    bench.fill(10)
    bench.log.close()
    assert bench.names() == [
        "00000000000000000000.index",
        "00000000000000000000.log",
        "00000000000000000000.timeindex",
        "00000000000000000004.index",
        "00000000000000000004.log",
        "00000000000000000004.snapshot",
        "00000000000000000004.timeindex",
        "00000000000000000008.index",
        "00000000000000000008.log",
        "00000000000000000008.snapshot",
        "00000000000000000008.timeindex",
        "00000000000000000010.snapshot",
        "leader-epoch-checkpoint",
    ]
    assert bench.disk.size(f"{bench.directory}/00000000000000000008.index") == 0
    assert bench.disk.size(f"{bench.directory}/00000000000000000008.timeindex") == 12


def test_empty_log_has_only_a_segment_and_partition_metadata(bench: LogHarness) -> None:
    bench.open(topic_id=TOPIC_ID)
    bench.restart(topic_id=TOPIC_ID)
    assert bench.names() == ["00000000000000000000.log", "partition.metadata"]


# Group commit.
class GatedDisk:
    """A disk whose data file syncs are counted and block until the test releases them."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self.gate = threading.Semaphore(0)
        self.syncs = 0
        self.waiting = threading.Event()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._disk, name)

    def open(self, path: str, **options: Any) -> Any:
        file = self._disk.open(path, **options)
        if not path.endswith(".log"):
            return file
        return _GatedFile(file, self)


class _GatedFile:
    def __init__(self, file: Any, disk: GatedDisk) -> None:
        self._file = file
        self._disk = disk

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)

    def sync(self) -> None:
        self._disk.waiting.set()
        assert self._disk.gate.acquire(timeout=TIMEOUT_S)
        self._disk.syncs += 1
        self._file.sync()


@pytest.fixture
def executor() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(2) as pool:
        yield pool


def test_concurrent_waiters_share_one_sync(
    disk: Disk, clock: ManualClock, tmp_path: Any, executor: ThreadPoolExecutor
) -> None:
    gated = GatedDisk(disk)
    disk.make_directories(str(tmp_path))
    bench = LogHarness(gated, clock, str(tmp_path))
    commit = GroupCommit(executor)
    bench.fill(1)
    first = commit.request(bench.log, 1)
    assert gated.waiting.wait(TIMEOUT_S)
    later = []
    for number in range(2, 12):
        bench.fill(1)
        later.append(commit.request(bench.log, number))
    assert not first.done()
    gated.gate.release(2)
    assert first.result(TIMEOUT_S) == 1, "a running sync must not cover later appends"
    assert [future.result(TIMEOUT_S) for future in later] == [11] * 10
    assert gated.syncs == 2
    assert commit.request(bench.log, 11).done()
    bench.stop()


def test_sync_failure_is_raised_to_waiters(executor: ThreadPoolExecutor) -> None:
    bench = faulty(1)
    commit = GroupCommit(executor)
    bench.fill(1)
    assert isinstance(bench.disk, FaultyDisk)
    bench.disk.inject(5, operation="sync", times=None)
    with pytest.raises(OSError, match="Input/output"):
        commit.request(bench.log, 1).result(TIMEOUT_S)


def test_cancelled_waiter_does_not_block_the_others(
    disk: Disk, clock: ManualClock, tmp_path: Any, executor: ThreadPoolExecutor
) -> None:
    gated = GatedDisk(disk)
    disk.make_directories(str(tmp_path))
    bench = LogHarness(gated, clock, str(tmp_path))
    commit = GroupCommit(executor)
    bench.fill(1)
    first = commit.request(bench.log, 1)
    assert gated.waiting.wait(TIMEOUT_S)
    assert not first.cancel(), "a running flush cannot be cancelled"
    bench.fill(2)
    given_up, patient = commit.request(bench.log, 2), commit.request(bench.log, 3)
    assert given_up.cancel()
    gated.gate.release(3)
    assert (first.result(TIMEOUT_S), patient.result(TIMEOUT_S)) == (1, 3)
    bench.fill(1)
    assert commit.request(bench.log, 4).result(TIMEOUT_S) == 4
    bench.stop()


def test_flush_started_during_a_truncation_does_not_cover_later_appends(
    disk: Disk, clock: ManualClock, tmp_path: Any, executor: ThreadPoolExecutor, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The flush saw the old log end offset, but records appended up to that offset later are not flushed."""
    gated = GatedDisk(disk)
    disk.make_directories(str(tmp_path))
    bench = LogHarness(gated, clock, str(tmp_path))
    gated.gate.release()
    bench.fill(10)
    bench.log.flush()
    bench.fill(2)
    gated.waiting.clear()
    cut, flushes = Segment.truncate_to, []

    def flush_first(self: Segment, offset: int) -> int:
        flushes.append(executor.submit(bench.log.flush))
        assert gated.waiting.wait(TIMEOUT_S)
        return cut(self, offset)

    monkeypatch.setattr(Segment, "truncate_to", flush_first)
    bench.log.truncate_to(4)
    gated.gate.release(2)
    flushes[0].result(TIMEOUT_S)
    assert bench.log.recovery_point == bench.log.log_end_offset == 4
    bench.fill(8)
    assert bench.log.recovery_point == 4
    assert bench.log.flush() == 12
    bench.stop()


def test_appends_continue_during_a_flush(bench: LogHarness, executor: ThreadPoolExecutor) -> None:
    commit = GroupCommit(executor)
    bench.configure(segment_bytes=20_000)
    futures = []
    for number in range(200):
        bench.append(sized_batch(500))
        futures.append((number + 1, commit.request(bench.log, number + 1)))
    for offset, future in futures:
        assert future.result(TIMEOUT_S) >= offset
    assert bench.read_all() == list(range(200))


def test_flush_closes_the_files_that_it_replaces(bench: LogHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    def open_and_record(path, **options):
        files[path] = Mock(wraps=open_file(path, **options)) if path.endswith(".tmp") else open_file(path, **options)
        return files[path]

    bench.append(epoch=3)
    files, open_file = {}, bench.disk.open
    monkeypatch.setattr(type(bench.disk), "open", staticmethod(open_and_record))
    bench.log.flush()
    files[f"{bench.directory}/leader-epoch-checkpoint.tmp"].close.assert_called_once()


def test_changed_flush_interval_applies_to_records_that_are_not_yet_flushed(bench: LogHarness) -> None:
    bench.append()
    bench.configure(flush_ms=1000)
    assert bench.log in bench.log.log_dir.dirty
    bench.configure(flush_ms=FOREVER)
    assert bench.log not in bench.log.log_dir.dirty
