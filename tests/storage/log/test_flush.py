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
    log_harness = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    return log_harness.configure(segment_bytes=4000, index_interval_bytes=500)


def power_cut(log_harness: LogHarness) -> None:
    assert isinstance(log_harness.disk, FaultyDisk)
    log_harness.kill()
    log_harness.disk.crash()


@pytest.mark.parametrize("seed", range(40))
def test_flushed_records_survive_a_power_loss(seed: int) -> None:
    log_harness = faulty(seed)
    log_harness.open(topic_id=TOPIC_ID)
    for number in range(10 + seed % 7):
        data = sized_batch(600 + 37 * number, producer_id=1, producer_epoch=0, base_sequence=number)
        log_harness.append(data, epoch=number // 4)
    flushed = log_harness.log.flush()
    assert flushed == log_harness.log.recovery_point == log_harness.log.log_end_offset
    producer = log_harness.log.producers.by_id[1].as_tuple()
    epochs = log_harness.log.epochs.entries
    log_harness.fill(seed % 5)
    power_cut(log_harness)
    log = log_harness.open(recovery_point=flushed)
    found = log_harness.read_all()
    assert found == list(range(len(found)))
    assert len(found) >= flushed
    assert log.topic_id == TOPIC_ID
    assert log.epochs.entries[: len(epochs)] == epochs
    assert log.producers.by_id[1].as_tuple() == producer


@pytest.mark.parametrize("seed", range(40))
def test_power_loss_after_a_clean_shutdown_changes_nothing(seed: int) -> None:
    log_harness = faulty(seed)
    log_harness.fill(3 + seed % 9, epoch=2)
    log_harness.append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=0), epoch=4)
    if seed % 3 == 0:
        log_harness.log.truncate_to(3)
    end = log_harness.log.log_end_offset
    epochs = log_harness.log.epochs.entries
    log_harness.log.close()
    assert log_harness.log.log_dir.error is None
    power_cut(log_harness)
    log = log_harness.open(clean=True)
    assert log.log_end_offset == end
    assert log.epochs.entries == epochs
    assert log_harness.read_all() == list(range(end))
    assert log_harness.append().base_offset == end


@pytest.mark.parametrize("seed", range(20))
def test_partial_flush_persists_records_below_its_offset(seed: int) -> None:
    log_harness = faulty(seed)
    log_harness.fill(12)
    assert log_harness.log.flush(8) == 8
    power_cut(log_harness)
    log_harness.open(recovery_point=8)
    assert log_harness.read_all()[:8] == list(range(8))


@pytest.mark.parametrize("up_to", range(13))
def test_partial_flush_syncs_only_the_segments_with_records_below_its_offset(up_to: int, monkeypatch) -> None:
    log_harness, synced = faulty(0), []
    log_harness.fill(12)
    starts = [segment.base_offset for segment in log_harness.log.segments]
    monkeypatch.setattr(FaultyFile, "sync", lambda file: synced.append(file.path.rpartition("/")[2]))
    assert (len(starts) > 2, log_harness.log.flush(up_to)) == (True, up_to)
    assert [name for name in synced if name.endswith(".log")] == [f"{each:020}.log" for each in starts if each < up_to]


@pytest.mark.parametrize("history", ["appended", "truncated", "truncated and flushed"])
def test_a_roll_waits_for_a_sync_of_the_data_only_after_an_unsynced_truncation(history: str, monkeypatch) -> None:
    log_harness, synced = faulty(0), []
    log_harness.fill(3)
    first = f"{log_harness.log.directory}/{0:020}.log"
    if "truncated" in history:
        log_harness.log.truncate_to(2)
    if "flushed" in history:
        log_harness.log.flush()
    monkeypatch.setattr(FaultyFile, "sync", lambda file: synced.append(file.path))
    for _ in range(2):
        log_harness.log.roll()
        log_harness.append()
    assert [path for path in synced if path.endswith(".log")] == ([first] if history == "truncated" else [])


def test_flushing_twice_syncs_once(log_harness: LogHarness) -> None:
    log_harness.fill(3)
    assert log_harness.log.flush() == 3
    before = log_harness.log.epochs_written
    assert log_harness.log.flush() == 3
    assert log_harness.log.flush(99) == 3
    assert log_harness.log.epochs_written == before


def test_a_failed_flush_takes_the_directory_offline() -> None:
    log_harness = faulty(1)
    log_harness.fill(3)
    assert isinstance(log_harness.disk, FaultyDisk)
    log_harness.disk.inject(5, operation="sync", times=None)
    with pytest.raises(OSError, match="Input/output"):
        log_harness.log.flush()
    assert log_harness.log.recovery_point == 0
    assert log_harness.log.offline
    with pytest.raises(OSError, match="Input/output"):
        log_harness.log.flush()


def test_truncation_during_a_flush_is_not_a_disk_error(
    log_harness: LogHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The truncation deletes the producer snapshot that the flush is about to sync."""
    log_harness.configure(segment_bytes=4000)
    log_harness.fill(10)
    path, cuts = Snapshots.path, [3]

    def cut_first(self: Snapshots, offset: int) -> str:
        if cuts:
            log_harness.log.truncate_to(cuts.pop())
        return path(self, offset)

    monkeypatch.setattr(Snapshots, "path", cut_first)
    log_harness.log.flush()
    assert not cuts
    assert log_harness.log.log_dir.error is None
    assert log_harness.log.flush() == log_harness.log.recovery_point == 3
    log_harness.append()


def test_close_writes_a_snapshot_and_trims_the_indexes(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=4000)
    log_harness.fill(10)
    log_harness.log.close()
    assert log_harness.names() == [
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
    assert log_harness.disk.size(f"{log_harness.directory}/00000000000000000008.index") == 0
    assert log_harness.disk.size(f"{log_harness.directory}/00000000000000000008.timeindex") == 12


def test_empty_log_has_only_a_segment_and_partition_metadata(log_harness: LogHarness) -> None:
    log_harness.open(topic_id=TOPIC_ID)
    log_harness.restart(topic_id=TOPIC_ID)
    assert log_harness.names() == ["00000000000000000000.log", "partition.metadata"]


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
    log_harness = LogHarness(gated, clock, str(tmp_path))
    commit = GroupCommit(executor)
    log_harness.fill(1)
    first = commit.request(log_harness.log, 1)
    assert gated.waiting.wait(TIMEOUT_S)
    later = []
    for number in range(2, 12):
        log_harness.fill(1)
        later.append(commit.request(log_harness.log, number))
    assert not first.done()
    gated.gate.release(2)
    assert first.result(TIMEOUT_S) == 1, "a running sync must not cover later appends"
    assert [future.result(TIMEOUT_S) for future in later] == [11] * 10
    assert gated.syncs == 2
    assert commit.request(log_harness.log, 11).done()
    log_harness.stop()


def test_sync_failure_is_raised_to_waiters(executor: ThreadPoolExecutor) -> None:
    log_harness = faulty(1)
    commit = GroupCommit(executor)
    log_harness.fill(1)
    assert isinstance(log_harness.disk, FaultyDisk)
    log_harness.disk.inject(5, operation="sync", times=None)
    with pytest.raises(OSError, match="Input/output"):
        commit.request(log_harness.log, 1).result(TIMEOUT_S)


def test_cancelled_waiter_does_not_block_the_others(
    disk: Disk, clock: ManualClock, tmp_path: Any, executor: ThreadPoolExecutor
) -> None:
    gated = GatedDisk(disk)
    disk.make_directories(str(tmp_path))
    log_harness = LogHarness(gated, clock, str(tmp_path))
    commit = GroupCommit(executor)
    log_harness.fill(1)
    first = commit.request(log_harness.log, 1)
    assert gated.waiting.wait(TIMEOUT_S)
    assert not first.cancel(), "a running flush cannot be cancelled"
    log_harness.fill(2)
    given_up, patient = commit.request(log_harness.log, 2), commit.request(log_harness.log, 3)
    assert given_up.cancel()
    gated.gate.release(3)
    assert (first.result(TIMEOUT_S), patient.result(TIMEOUT_S)) == (1, 3)
    log_harness.fill(1)
    assert commit.request(log_harness.log, 4).result(TIMEOUT_S) == 4
    log_harness.stop()


def test_flush_started_during_a_truncation_does_not_cover_later_appends(
    disk: Disk, clock: ManualClock, tmp_path: Any, executor: ThreadPoolExecutor, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The flush saw the old log end offset, but records appended up to that offset later are not flushed."""
    gated = GatedDisk(disk)
    disk.make_directories(str(tmp_path))
    log_harness = LogHarness(gated, clock, str(tmp_path))
    gated.gate.release()
    log_harness.fill(10)
    log_harness.log.flush()
    log_harness.fill(2)
    gated.waiting.clear()
    cut, flushes = Segment.truncate_to, []

    def flush_first(self: Segment, offset: int) -> int:
        flushes.append(executor.submit(log_harness.log.flush))
        assert gated.waiting.wait(TIMEOUT_S)
        return cut(self, offset)

    monkeypatch.setattr(Segment, "truncate_to", flush_first)
    log_harness.log.truncate_to(4)
    gated.gate.release(2)
    flushes[0].result(TIMEOUT_S)
    assert log_harness.log.recovery_point == log_harness.log.log_end_offset == 4
    log_harness.fill(8)
    assert log_harness.log.recovery_point == 4
    assert log_harness.log.flush() == 12
    log_harness.stop()


def test_appends_continue_during_a_flush(log_harness: LogHarness, executor: ThreadPoolExecutor) -> None:
    commit = GroupCommit(executor)
    log_harness.configure(segment_bytes=20_000)
    futures = []
    for number in range(200):
        log_harness.append(sized_batch(500))
        futures.append((number + 1, commit.request(log_harness.log, number + 1)))
    for offset, future in futures:
        assert future.result(TIMEOUT_S) >= offset
    assert log_harness.read_all() == list(range(200))


def test_flush_closes_the_files_that_it_replaces(log_harness: LogHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    def open_and_record(path, **options):
        files[path] = Mock(wraps=open_file(path, **options)) if path.endswith(".tmp") else open_file(path, **options)
        return files[path]

    log_harness.append(epoch=3)
    files, open_file = {}, log_harness.disk.open
    monkeypatch.setattr(type(log_harness.disk), "open", staticmethod(open_and_record))
    log_harness.log.flush()
    files[f"{log_harness.directory}/leader-epoch-checkpoint.tmp"].close.assert_called_once()


def test_changed_flush_interval_applies_to_records_that_are_not_yet_flushed(log_harness: LogHarness) -> None:
    log_harness.append()
    log_harness.configure(flush_ms=1000)
    assert log_harness.log in log_harness.log.log_dir.dirty
    log_harness.configure(flush_ms=FOREVER)
    assert log_harness.log not in log_harness.log.log_dir.dirty
