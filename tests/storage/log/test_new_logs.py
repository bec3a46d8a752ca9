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
def test_nothing_is_on_disk_before_the_first_record(bench: LogHarness, use: Callable[..., object]) -> None:
    log = bench.begin(ID_A)
    use(log)
    assert not bench.disk.exists(bench.directory)
    assert log.log_dir.error is None


@pytest.mark.parametrize(
    ("write", "expected"),
    [
        (lambda bench: bench.append(batch(b"a", b"b"), epoch=4), [0, 1]),
        (lambda bench: bench.follow(batch(b"a", base_offset=7)), [7]),
        (lambda bench: bench.follow(batch(b"a", base_offset=FAR)), [FAR]),
        (lambda bench: bench.log.truncate_and_start_at(1000), []),
    ],
    ids=["leader", "follower", "offset beyond the segment range", "new start offset"],
)
@pytest.mark.parametrize("stop", ["restart", "reopen"])
def test_first_write_creates_the_log(
    bench: LogHarness, write: Callable[[LogHarness], object], expected: list[int], stop: str
) -> None:
    log = bench.begin(ID_A)
    write(bench)
    end = log.log_end_offset
    assert bench.read_all() == expected
    log = getattr(bench, stop)()
    assert (log.topic_id, log.log_end_offset) == (ID_A, end)
    assert bench.read_all() == expected
    assert bench.append().base_offset == end


@pytest.mark.parametrize("seed", range(20))
def test_the_first_flush_makes_the_directory_durable_too(seed: int) -> None:
    disk = FaultyDisk(seed)
    disk.make_directories("/data")
    disk.sync_directory("/")
    bench = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    bench.begin(ID_A).flush()
    bench.fill(3, epoch=2)
    assert bench.log.flush() == 3
    bench.kill()
    disk.crash()
    log = bench.open(recovery_point=3)
    assert bench.read_all() == [0, 1, 2]
    assert (log.topic_id, log.epochs.entries) == (ID_A, [(2, 0)])


@pytest.mark.parametrize("after", range(4))
def test_full_disk_during_log_creation_takes_the_directory_offline(after: int) -> None:
    disk = FaultyDisk(1)
    bench = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    log = bench.begin(ID_A)
    disk.inject(errno.ENOSPC, after=after, times=None)
    assert bench.try_append(batch()).error is ErrorCode.KAFKA_STORAGE_ERROR
    assert log.offline
    assert log.log_end_offset == 0
