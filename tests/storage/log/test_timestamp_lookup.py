"""Timestamp lookups that would block the event loop run in a thread and may race with log changes."""

from __future__ import annotations

import errno
import random
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk, FaultyFile
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.causes import DeletionCause
from blumfeld.storage.cleaner.compaction import CompactionLimits, CompactionRound, find_cleanable_range
from blumfeld.storage.log import timestamp_lookup
from blumfeld.storage.log.results import LookupResult
from blumfeld.storage.segment import log_segment as segment
from blumfeld.storage.segment.scan import scan
from tests.storage.builders import NOW, LogHarness, sized_batch


def timed(*timestamps: int, key: bytes = b"k", **options: Any) -> bytearray:
    """Build a batch with one 300-byte record per timestamp."""
    records = [Record(i, NOW + t, key, b"x" * 300) for i, t in enumerate(timestamps)]
    return bytearray(build_batch(records, **options))


def on_a_disk(cold: float) -> LogHarness:
    """Return a log whose reads miss the page cache with probability `cold`."""
    clock = ManualClock(time_ms=NOW)
    disk = FaultyDisk(1, cold=cold, clock=clock)
    disk.make_directories("/data")
    return LogHarness(disk, clock, "/data")


@pytest.fixture
def cold() -> Iterator[LogHarness]:
    """Offsets 0 to 8 in four segments, reopened after a clean shutdown. Every read misses the page cache."""
    log_harness = on_a_disk(1.0)
    log_harness.configure(segment_bytes=1000, file_delete_delay_ms=1000)
    for times in ((10, 20), (30, 5), (25, 40, 35), (60, 50)):
        log_harness.append(timed(*times), epoch=3)
    log_harness.commit()
    log_harness.restart()
    yield log_harness
    log_harness.stop()


def work(result: LookupResult) -> Callable[[], LookupResult]:
    assert result.blocking_read is not None
    return result.blocking_read


def offset_of(result: LookupResult) -> int | None:
    assert result.blocking_read is None
    assert result.error is ErrorCode.NONE, result
    return None if result.found is None else result.found.offset


@pytest.mark.parametrize("wanted", [0, 31, 61, None])
def test_cold_lookup_does_not_read_on_the_event_loop(
    cold: LogHarness, monkeypatch: pytest.MonkeyPatch, wanted: int | None
) -> None:
    log = cold.log

    def refuse(*_: object) -> bytes:
        raise AssertionError("the event loop would block on the disk")

    with monkeypatch.context() as patched:
        patched.setattr(FaultyFile, "read_at", refuse)
        result = log.offset_of_max_timestamp() if wanted is None else log.offset_for_timestamp(NOW + wanted)
    assert offset_of(work(result)()) == {0: 0, 31: 5, 61: None, None: 7}[wanted]


def test_max_timestamps_found_by_the_thread_are_cached(cold: LogHarness) -> None:
    assert [segment.known_max_timestamp for segment in cold.log.segments] == [None] * 4
    work(cold.log.offset_of_max_timestamp())()
    assert [segment.known_max_timestamp for segment in cold.log.segments[:3]] == [NOW + 20, NOW + 30, NOW + 40]
    cold.append(timed(70))
    assert cold.look_up(None) is not None
    assert offset_of(cold.log.offset_for_timestamp(NOW + 71)) is None, "the cached timestamps must suffice"


def test_inline_and_threaded_lookups_match_the_model() -> None:
    """Three in ten reads miss the page cache."""
    rng = random.Random(5)
    mixed = on_a_disk(0.3)
    mixed.configure(segment_bytes=20_000, index_interval_bytes=500, message_timestamp_after_max_ms=10**9)
    times: list[int] = []
    for _ in range(80):
        chosen = [rng.randrange(100_000) for _ in range(rng.randrange(1, 4))]
        mixed.append(timed(*chosen, codec=rng.choice([Codec.NONE, Codec.GZIP])))
        times += chosen
    mixed.restart()
    threads = 0
    for _ in range(300):
        wanted = rng.randrange(101_000)
        first = next((offset for offset, time in enumerate(times) if time >= wanted), None)
        result = mixed.log.offset_for_timestamp(NOW + wanted)
        threads += result.blocking_read is not None
        assert offset_of(result if result.blocking_read is None else result.blocking_read()) == first
    assert 20 < threads < 280
    mixed.stop()


# Small lookups in cached data.
@pytest.fixture
def warm() -> Iterator[LogHarness]:
    """A log whose reads always hit the page cache."""
    log_harness = on_a_disk(0.0)
    yield log_harness
    log_harness.stop()


def test_cached_lookup_runs_inline_after_a_restart(warm: LogHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    warm.configure(segment_bytes=1000)
    for time in (10, 20, 30):
        warm.append(timed(time, time))
    warm.restart()
    with monkeypatch.context() as patched:
        patched.setattr(timestamp_lookup, "_MAX_INLINE_INDEX_BYTES", 11)  # less than an entry
        assert warm.log.offset_for_timestamp(NOW + 11).blocking_read is not None
    assert offset_of(warm.log.offset_for_timestamp(NOW + 11)) == 2
    assert offset_of(warm.log.offset_of_max_timestamp()) == 4


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.GZIP], ids=["inline", "in a thread"])
@pytest.mark.parametrize("log_start", [1, 2, 3])
def test_largest_timestamp_is_found_below_the_log_start_offset(warm: LogHarness, codec: Codec, log_start: int) -> None:
    warm.append(timed(30, 10, codec=codec))
    warm.append(timed(20))
    warm.log.update_high_watermark(3)
    assert warm.log.advance_log_start_offset(log_start) is ErrorCode.NONE
    result = warm.log.offset_of_max_timestamp()
    assert offset_of(result if codec is Codec.NONE else work(result)()) == 0
    assert warm.look_up(NOW + 30) is None, "a search by time skips deleted records"


@pytest.mark.parametrize("codec", [Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD], ids=lambda codec: codec.name)
def test_compressed_batch_is_decompressed_in_a_thread(warm: LogHarness, codec: Codec) -> None:
    warm.append(timed(10, 20, codec=codec))
    warm.append(timed(30))
    assert offset_of(work(warm.log.offset_for_timestamp(NOW + 11))()) == 1
    assert offset_of(warm.log.offset_for_timestamp(NOW + 21)) == 2, "the compressed batch must be skipped by its header"


def test_batch_with_many_records_is_decoded_in_a_thread(warm: LogHarness) -> None:
    few, many = timestamp_lookup._MAX_INLINE_RECORDS, timestamp_lookup._MAX_INLINE_RECORDS + 1
    for count in (few, many):
        warm.append(build_batch([Record(i, NOW + count, None, b"") for i in range(count)]))
    assert offset_of(warm.log.offset_for_timestamp(NOW + few)) == 0
    assert offset_of(work(warm.log.offset_for_timestamp(NOW + many))()) == few


def test_long_scan_runs_in_a_thread(warm: LogHarness) -> None:
    """The time index gets no entries while timestamps stay below an earlier maximum."""
    warm.configure(segment_bytes=1 << 20)
    warm.append(timed(50))
    for _ in range(100):
        warm.append(sized_batch(1000, timestamp=NOW))
    warm.append(timed(60))
    assert offset_of(warm.log.offset_for_timestamp(NOW + 50)) == 0
    assert offset_of(work(warm.log.offset_for_timestamp(NOW + 51))()) == 101


def test_large_batch_is_read_in_a_thread(warm: LogHarness) -> None:
    warm.append(sized_batch(timestamp_lookup._MAX_INLINE_BYTES + 1, timestamp=NOW))
    assert offset_of(work(warm.log.offset_for_timestamp(NOW))()) == 0


# Concurrent log changes.
def test_concurrent_appends_and_rolls_do_not_change_the_result(cold: LogHarness) -> None:
    first, later, largest = (
        cold.log.offset_for_timestamp(NOW + 41),
        cold.log.offset_for_timestamp(NOW + 61),
        cold.log.offset_of_max_timestamp(),
    )
    cold.configure(segment_bytes=2000)
    for _ in range(8):
        cold.append(timed(70))
    assert cold.log.segments[4].base_offset > 10, "the active segment must have grown before it rolled"
    assert offset_of(work(first)()) == 7
    assert offset_of(work(later)()) is None, "no record matched when the lookup began"
    assert offset_of(work(largest)()) == 7
    assert cold.log.segments[3].known_max_timestamp == NOW + 70


def test_concurrent_truncation_gives_offset_not_available(cold: LogHarness) -> None:
    results = [cold.log.offset_for_timestamp(NOW + time) for time in (0, 31, 41)]
    cold.log.truncate_to(3)
    for result in results:
        assert work(result)().error is ErrorCode.OFFSET_NOT_AVAILABLE
    found = cold.look_up(None)
    assert found is not None
    assert found.offset == 1, "truncated timestamps must not stay cached"
    assert not cold.log.offline


def test_concurrent_log_reset_gives_offset_not_available(cold: LogHarness) -> None:
    result = cold.log.offset_of_max_timestamp()
    cold.log.truncate_and_start_at(100)
    cold.log.log_dir.delete_due_files(NOW + 5000)
    assert work(result)().error is ErrorCode.OFFSET_NOT_AVAILABLE
    assert not cold.log.offline


@pytest.mark.parametrize("files", ["kept", "gone"])
def test_concurrent_retention_gives_offset_not_available(cold: LogHarness, files: str) -> None:
    taken, left = cold.log.offset_for_timestamp(NOW), cold.log.offset_for_timestamp(NOW + 41)
    cold.log.delete_old_segments(lambda segment, _: segment.base_offset < 4, DeletionCause.LOG_START_OFFSET)
    if files == "gone":
        cold.log.log_dir.delete_due_files(NOW + 5000)
    assert work(taken)().error is ErrorCode.OFFSET_NOT_AVAILABLE
    assert work(left)().error is ErrorCode.OFFSET_NOT_AVAILABLE, "the lookup depends on all segments"
    assert not cold.log.offline
    found = cold.look_up(NOW)
    assert found is not None
    assert found.offset == 4


def test_concurrently_deleted_records_are_not_returned(cold: LogHarness) -> None:
    below, above = cold.log.offset_for_timestamp(NOW), cold.log.offset_for_timestamp(NOW + 31)
    cold.log.advance_log_start_offset(1)
    assert work(below)().error is ErrorCode.OFFSET_NOT_AVAILABLE
    assert offset_of(work(above)()) == 5


@pytest.mark.parametrize("rounds", [1, 2])
@pytest.mark.parametrize("files", ["kept", "gone"])
def test_concurrent_compaction_gives_offset_not_available(cold: LogHarness, files: str, rounds: int) -> None:
    """After a second round, a file from the first round has the name that the thread would open for the segment."""
    cold.configure(cleanup_policy=("compact",))
    result, read = cold.log.offset_for_timestamp(NOW + 11), cold.log.read(1, 1000)
    for _ in range(rounds):
        due = find_cleanable_range(cold.log, 0, NOW)
        assert due is not None
        for step in CompactionRound(due, NOW, CompactionLimits(1 << 20, 600)).steps():
            step()
    if files == "gone":
        cold.log.log_dir.delete_due_files(NOW + 5000)
    assert work(result)().error is ErrorCode.OFFSET_NOT_AVAILABLE
    assert read.blocking_read is not None
    again = read.blocking_read()
    assert (again.error, again.records, again.next_offset) == (ErrorCode.NONE, b"", 1)
    assert not cold.log.offline
    assert cold.look_up(NOW + 11) is not None


def test_concurrent_log_deletion_gives_offset_not_available(cold: LogHarness) -> None:
    result = cold.log.offset_for_timestamp(NOW)
    cold.log.deleted = True
    cold.log.abandon()
    cold.disk.rename(cold.directory, cold.directory + ".gone")
    assert work(result)().error is ErrorCode.OFFSET_NOT_AVAILABLE
    assert not cold.log.offline


def test_abandoned_lookup_pins_no_file(cold: LogHarness) -> None:
    assert cold.log.offset_for_timestamp(NOW).blocking_read is not None
    assert cold.log.offset_for_timestamp(NOW + 41).blocking_read is not None
    assert [segment.data.pins for segment in cold.log.segments] == [0] * 4


# Disk errors and corruption.
@pytest.mark.parametrize("where", ["the loop", "a thread"])
def test_a_disk_error_takes_the_directory_offline(cold: LogHarness, where: str) -> None:
    assert isinstance(cold.disk, FaultyDisk)
    result = cold.log.offset_for_timestamp(NOW)
    cold.disk.inject(errno.EIO, "open" if where == "the loop" else "read_at")
    failed = cold.log.offset_for_timestamp(NOW) if where == "the loop" else work(result)()
    assert failed.error is ErrorCode.KAFKA_STORAGE_ERROR
    assert cold.log.offline
    assert cold.log.offset_of_max_timestamp().error is ErrorCode.KAFKA_STORAGE_ERROR
    cold.disk.recover()


@pytest.mark.parametrize("where", ["the loop", "a thread"])
def test_a_damaged_batch_is_an_error(cold: LogHarness, warm: LogHarness, where: str) -> None:
    log_harness = cold
    if where == "the loop":
        log_harness = warm
        log_harness.append(timed(10, 20), epoch=3)
        log_harness.restart()
    log_harness.overwrite("00000000000000000000.log", 8, b"\xff\xff\xff\xf4")
    result = log_harness.log.offset_for_timestamp(NOW)
    assert (result.blocking_read is None) == (where == "the loop")
    result = result if result.blocking_read is None else result.blocking_read()
    assert result.error is ErrorCode.CORRUPT_MESSAGE
    assert not log_harness.log.offline


@pytest.mark.parametrize("name", ["timeindex", "index"])
def test_threaded_lookup_works_without_a_corrupt_index(cold: LogHarness, name: str) -> None:
    cold.overwrite(f"00000000000000000004.{name}", 0, b"\xff" * 24)
    for wanted, offset in ((31, 5), (36, 5), (41, 7), (61, None)):
        assert offset_of(work(cold.log.offset_for_timestamp(NOW + wanted))()) == offset


def test_lookup_without_a_time_index_finds_a_largest_timestamp_in_an_early_batch(cold: LogHarness) -> None:
    cold.configure(segment_bytes=1500)
    cold.log.roll()
    for times in ((150, 110), (120, 130), (160, 170)):
        cold.append(timed(*times), epoch=3)
    cold.commit()
    cold.restart()
    assert [each.base_offset for each in cold.log.segments[-2:]] == [9, 13]
    cold.overwrite("00000000000000000009.timeindex", 0, b"\xff" * 24)
    assert offset_of(work(cold.log.offset_for_timestamp(NOW + 140))()) == 9


@pytest.mark.parametrize("batches", [0, 1, 2])
def test_lookup_does_not_use_indexes_during_their_rebuild(
    cold: LogHarness, monkeypatch: pytest.MonkeyPatch, batches: int
) -> None:
    cold.configure(segment_bytes=4000, index_interval_bytes=100)
    for times in ((100, 110), (130, 120), (150, 140), (200,), (210,), (220,)):
        cold.append(timed(*times))
    cold.append(timed(300, key=b"x" * 3000))
    cold.restart()
    rebuilt = cold.log.segments[-2]
    look_up = work(cold.log.offset_for_timestamp(NOW + 145))
    found: list[LookupResult] = []

    def interrupted(*arguments: Any, **options: Any) -> Any:
        for number, item in enumerate(scan(*arguments, **options)):
            if number == batches:
                found.append(look_up())
            yield item

    monkeypatch.setattr(segment, "scan", interrupted)
    rebuilt.rebuild_indexes("of no reason")
    assert [offset_of(result) for result in found] == [13]
    assert offset_of(look_up()) == 13
