"""A new log is created on disk lazily, by its first write."""

from __future__ import annotations

import errno
from collections.abc import Callable

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.protocol.errors import ErrorCode
from tests.storage.builders import NOW, LogHarness, batch
from tests.storage.manager_harness import ID_A

FAR = 2**31 + 5


@pytest.mark.parametrize(
    "use",
    [
        lambda log: log.flush(),
        lambda log: log.truncate_to(0),
        lambda log: log.read(0, 1000),
        lambda log: log.offset_for_timestamp(0),
        lambda log: log.assign_epoch(3, 0),
        lambda log: log.abandon(),
        lambda log: log.close(),
    ],
)
def test_nothing_is_on_disk_before_the_first_record(log_harness: LogHarness, use: Callable[..., object]) -> None:
    log = log_harness.begin(ID_A)
    use(log)
    assert not log_harness.disk.exists(log_harness.directory)
    assert log.log_dir.error is None


@pytest.mark.parametrize(
    ("write", "expected"),
    [
        (lambda log_harness: log_harness.append(batch(b"a", b"b"), epoch=4), [0, 1]),
        (lambda log_harness: log_harness.follow(batch(b"a", base_offset=7)), [7]),
        (lambda log_harness: log_harness.follow(batch(b"a", base_offset=FAR)), [FAR]),
        (lambda log_harness: log_harness.log.truncate_and_start_at(1000), []),
    ],
    ids=["leader", "follower", "offset beyond the segment range", "new start offset"],
)
@pytest.mark.parametrize("stop", ["restart", "reopen"])
def test_first_write_creates_the_log(
    log_harness: LogHarness, write: Callable[[LogHarness], object], expected: list[int], stop: str
) -> None:
    log = log_harness.begin(ID_A)
    write(log_harness)
    end = log.log_end_offset
    assert log_harness.read_all() == expected
    log = getattr(log_harness, stop)()
    assert (log.topic_id, log.log_end_offset) == (ID_A, end)
    assert log_harness.read_all() == expected
    assert log_harness.append().base_offset == end


@pytest.mark.parametrize("seed", range(20))
def test_the_first_flush_makes_the_directory_durable_too(seed: int) -> None:
    disk = FaultyDisk(seed)
    disk.make_directories("/data")
    disk.sync_directory("/")
    log_harness = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    log_harness.begin(ID_A).flush()
    log_harness.fill(3, epoch=2)
    assert log_harness.log.flush() == 3
    log_harness.kill()
    disk.crash()
    log = log_harness.open(recovery_point=3)
    assert log_harness.read_all() == [0, 1, 2]
    assert (log.topic_id, log.epochs.entries) == (ID_A, [(2, 0)])


@pytest.mark.parametrize("after", range(4))
def test_full_disk_during_log_creation_takes_the_directory_offline(after: int) -> None:
    disk = FaultyDisk(1)
    log_harness = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    log = log_harness.begin(ID_A)
    disk.inject(errno.ENOSPC, after=after, times=None)
    assert log_harness.try_append(batch()).error is ErrorCode.KAFKA_STORAGE_ERROR
    assert log.offline
    assert log.log_end_offset == 0
