"""A log's extent record tells missing segments from those that retention, compaction or Apache Kafka removed."""

import os
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from blumfeld.env.disk import RealDisk
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.errors import IncompleteLog, NoRoomForCopy
from blumfeld.storage.log import extent, leader_epoch_cache, recovery
from blumfeld.storage.log.extent import Extent
from blumfeld.storage.log.leader_epoch_cache import MalformedCheckpoint
from blumfeld.storage.segment.scan import scan_checked
from tests.storage.builders import batch, offsets, read
from tests.storage.manager_harness import (
    ID_A,
    ID_B,
    MINUTE_MS,
    InlineThread,
    LogManagerHarness,
    ManualExecutor,
    all_offsets,
    fill,
)

COMPACT = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}


@pytest.fixture
def harness(clock, tmp_path):
    harness = LogManagerHarness(RealDisk(), clock, f"{tmp_path}/a")
    yield harness
    harness.release()


def four_segments(harness, overrides=None):
    """Return a log with segments at the offsets 0, 3, 6 and 9, whose records all have the same key."""
    log, now_ms = harness.manager.create("t", 0, ID_A, overrides), harness.clock.time_ms()
    for offset in range(12):
        if offset % 3 == 0:
            log.roll()
        log.append_as_leader(bytes(batch(count=1, key=b"k", timestamp=now_ms)), 1, now_ms=now_ms)
    log.update_high_watermark(12)
    return log


def delete(log, pattern):
    for segment in log.segments:
        segment.close_handles()
    paths = list(Path(log.directory).glob(f"{pattern:020}.*" if isinstance(pattern, int) else pattern))
    assert paths
    for path in paths:
        path.unlink()


def damage(manager):
    found = manager.damaged.damage_of("t", 0)
    return found and str(found).partition("has no segment for offsets ")[2]


@pytest.mark.parametrize("record", [Extent(0, 0, 0, ()), Extent(5, 90, 60, ((10, 20), (40, 41)))])
def test_every_flipped_bit_makes_the_record_malformed(record):
    data = extent.encode(record)
    assert extent.decode(data) == record
    for bit in range(8 * len(data)):
        flipped = bytearray(data)
        flipped[bit // 8] ^= 1 << bit % 8
        with pytest.raises(MalformedCheckpoint):
            extent.decode(bytes(flipped))


@pytest.mark.parametrize("end", ["restart", "kill"])
@pytest.mark.parametrize(("base_offset", "lost"), [(0, "0 to 2"), (3, "3 to 5"), (6, "6 to 8")])
def test_missing_segment_is_reported_at_every_start_until_it_is_restored(harness, tmp_path, end, base_offset, lost):
    log = four_segments(harness)
    shutil.copytree(log.directory, tmp_path / "backup")
    delete(log, base_offset)
    assert [damage(getattr(harness, end)()) for _ in range(2)] == [lost, lost]
    shutil.copy(tmp_path / "backup" / f"{base_offset:020}.log", log.directory)
    assert all_offsets(harness.kill().get("t", 0)) == [*range(12)]


def test_first_segment_is_missed_before_any_flush(harness):
    harness.executor = ManualExecutor()
    delete(four_segments(harness), 0)
    assert damage(harness.kill()) == "0 to 2"


def test_segment_that_was_missed_before_any_flush_stays_missing_after_a_clean_stop(harness):
    inline, harness.executor = harness.executor, ManualExecutor()
    delete(four_segments(harness), 0)
    harness.executor = inline
    harness.kill()
    assert damage(harness.restart()) == "0 to 2"


@pytest.mark.parametrize("start_offset", [0, 6])
@pytest.mark.parametrize("base_offsets", [(9,), (6, 9), (0, 9)])
def test_segments_may_be_copied_into_a_stopped_log_that_never_rolled(harness, start_offset, base_offsets):
    source, log = four_segments(harness), harness.manager.create("u", 0, ID_B)
    if start_offset:
        log.truncate_and_start_at(start_offset)
    fill(log, clock=harness.clock)
    harness.advance()
    harness.restart().close(1)
    assert Path(log.directory, extent.FILE_NAME).exists()

    delete(log, "0*")
    delete(log, leader_epoch_cache.FILE_NAME)
    for base_offset in base_offsets:
        shutil.copy(f"{source.directory}/{base_offset:020}.log", log.directory)

    copied = [offset for base_offset in base_offsets for offset in range(base_offset, base_offset + 3)]
    assert harness.open().damaged.damage_of("u", 0) is None
    assert all_offsets(harness.kill().get("u", 0)) == copied


def test_segment_of_a_compacted_log_is_missed(harness):
    log = four_segments(harness, {**COMPACT, "segment.index.bytes": "24", "internal.segment.bytes": "300"})
    for _ in range(12):
        harness.advance(MINUTE_MS)
    assert harness.manager.maintenance.cleaner.checkpoints == {("t", 0): 9}
    delete(log, 3)
    assert damage(harness.kill()) == "3 to 5"


def test_retention_waits_for_a_thread_to_record_the_start(harness):
    log = four_segments(harness)
    harness.executor = executor = ManualExecutor()
    log = harness.restart().create("t", 0, ID_A)
    log.advance_log_start_offset(6)
    harness.advance(5 * MINUTE_MS)
    assert (len(log.segments), log.extent.start_offset) == (4, 0)
    executor.run()
    harness.advance()
    assert (len(log.segments), log.extent.start_offset) == (2, 6)
    harness.release()
    os.remove(f"{harness.roots[0]}/{checkpoint.LOG_START_OFFSETS}")
    assert all_offsets(harness.open().get("t", 0)) == [*range(6, 12)]


@pytest.mark.parametrize("change", [os.remove, lambda path: Path(path).write_text("junk")], ids=["missing", "junk"])
def test_gaps_without_a_record_are_inherited_once(harness, change):
    log = four_segments(harness)
    harness.manager.close(1)
    change(f"{log.directory}/{extent.FILE_NAME}")
    delete(log, 3)
    assert all_offsets(harness.open().get("t", 0)) == [0, 1, 2, *range(6, 12)]
    assert damage(harness.kill()) is None
    delete(log, 6)
    assert damage(harness.kill()) == "3 to 8"


def test_compaction_does_not_widen_an_inherited_gap(harness):
    overrides = {**COMPACT, "internal.segment.bytes": "300"}
    log = four_segments(harness, overrides)
    harness.manager.close(1)
    delete(log, extent.FILE_NAME)
    delete(log, 3)
    log = harness.open().create("t", 0, ID_A, overrides)
    size = log.segments[0].size
    for _ in range(12):
        harness.advance(MINUTE_MS)
    assert log.segments[0].size < size
    assert damage(harness.kill()) is None


def test_changes_that_kafkas_files_explain_outdate_the_record(harness):
    """Kafka has applied retention up to offset 3 and compacted up to offset 9, but left the record as it was."""
    log = four_segments(harness)
    harness.manager.close(1)
    delete(log, 0)
    delete(log, 6)
    Path(log.directory, leader_epoch_cache.FILE_NAME).write_bytes(leader_epoch_cache.encode([(1, 3)]))
    Path(harness.roots[0], checkpoint.CLEANER_OFFSETS).write_bytes(checkpoint.encode_offsets({("t", 0): 9}))
    assert harness.open().get("t", 0).extent == Extent(3, 9, 9, ((6, 9),))


def test_lost_tail_after_a_truncation_is_not_taken_for_a_missing_segment(harness):
    four_segments(harness)
    harness.executor = ManualExecutor()
    log = harness.restart().create("t", 0, ID_A)
    log.truncate_to(4)
    size = log.active.size
    fill(log, clock=harness.clock)
    log.roll()
    os.truncate(log.segments[-2].data.path, size)  # as a power failure would
    assert all_offsets(harness.kill().get("t", 0)) == [0, 1, 2, 3]


USES = {
    "read": lambda harness, log: log.read(3, 1000),
    "timestamp lookup": lambda harness, log: (
        (found := log.offset_for_timestamp(0)).blocking_read and found.blocking_read()
    ),
    "compaction": lambda harness, log: harness.manager.update_topic_config("t", [0], COMPACT),
    "compaction lag": lambda harness, log: harness.manager.update_topic_config(
        "t", [0], {**COMPACT, "max.compaction.lag.ms": "1000000000"}
    ),
    "retention": lambda harness, log: harness.manager.update_topic_config("t", [0], {"retention.ms": "1"}),
}


@pytest.mark.parametrize("use", USES)
def test_deleted_inactive_segment_closes_only_its_log(harness, use):
    four_segments(harness)
    harness.executor = InlineThread()
    log, other = harness.restart().create("t", 0, ID_A), harness.manager.create("u", 0, ID_B)
    delete(log, 3 if use == "read" else 0)
    USES[use](harness, log)
    for _ in range(3):
        harness.advance(5 * MINUTE_MS)
    assert list(harness.manager.logs()) == [other]
    assert isinstance(harness.manager.damaged.damage_of("t", 0), IncompleteLog)


@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
@pytest.mark.parametrize("use", ["append", "roll"])
def test_deleted_index_of_the_active_segment_is_rebuilt(harness, suffix, use):
    overrides = {"index.interval.bytes": "0"}
    fill(harness.manager.create("t", 0, ID_A, overrides), clock=harness.clock)
    log = harness.restart().create("t", 0, ID_A, overrides)
    delete(log, f"*{suffix}")
    segment = log.active
    if use == "roll":
        log.roll()
    batches = [batch(count=1, base_offset=offset, leader_epoch=1) for offset in (3, 4, 5)]
    assert log.append_as_follower(b"".join(batches)).error is ErrorCode.NONE
    assert all_offsets(log) == [*range(6)]
    assert segment.start_position(0)[0] == 0
    assert [offset for offset, _ in segment.offset_index.all()] == ([1, 2] if use == "roll" else [1, 2, 3, 4, 5])


def test_deleted_segment_does_not_hinder_its_own_removal(harness):
    log = four_segments(harness)
    delete(log, 0)
    delete(log, 6)
    assert log.advance_log_start_offset(3) is ErrorCode.NONE
    for _ in range(2):
        harness.advance(5 * MINUTE_MS)
    log.truncate_and_start_at(20)
    assert harness.kill().get("t", 0).log_start_offset == 20


def test_search_for_gaps_reads_only_the_indexed_end_of_intact_segments(harness, monkeypatch):
    def record_position(file, position, size):
        positions.append(position)
        return scan_checked(file, position, size)

    positions = []
    four_segments(harness, {"index.interval.bytes": "1"})
    monkeypatch.setattr(extent, "scan_checked", record_position)
    assert damage(harness.restart()) is None
    assert positions
    assert 0 not in positions


@pytest.fixture
def two_gaps(jbod):
    """A stopped log manager with the offsets 0 to 17 in segments of three, without the segments at 3 and 9.

    Each segment has its own producer, whose ID is the base offset. All records have the same key.
    """
    log = jbod.manager.create("t", 0, ID_A)
    for base_offset in range(0, 18, 3):
        log.roll()
        for sequence in range(3):
            data = batch(producer_id=base_offset, producer_epoch=0, base_sequence=sequence)
            assert not log.append_as_leader(data, 1, now_ms=jbod.clock.time_ms()).error
    log.update_high_watermark(18)
    jbod.manager.close(1)
    for base_offset in (3, 9):
        jbod.disk.remove(f"/a/t-0/{base_offset:020}.log")
    return jbod


def accept_loss(harness, overrides=None):
    harness.open().damaged.accept_loss("t", 0)
    return harness.manager.create("t", 0, ID_A, overrides)


def test_error_names_every_missing_range(two_gaps):
    assert damage(two_gaps.open()) == "3 to 5, 9 to 11"
    two_gaps.disk.remove(f"/a/t-0/{0:020}.log")
    assert damage(two_gaps.kill()) == "0 to 5, 9 to 11"


@pytest.mark.parametrize("end", ["restart", "kill"])
def test_accepted_gaps_are_not_reported_again(two_gaps, end):
    accept_loss(two_gaps)
    for _ in range(2):
        assert all_offsets(getattr(two_gaps, end)().get("t", 0)) == [0, 1, 2, 6, 7, 8, *range(12, 18)]


def test_recovery_keeps_the_producers_that_wrote_only_to_the_gaps(two_gaps):
    accept_loss(two_gaps)
    two_gaps.disk.remove(f"/a/{checkpoint.RECOVERY_POINTS}")
    assert set(two_gaps.kill().get("t", 0).producers.by_id) == {0, 3, 6, 9, 12, 15}


@pytest.mark.parametrize(("offset", "gaps"), [(13, ((3, 6), (9, 12))), (7, ((3, 6),)), (1, ())])
def test_truncation_keeps_the_gaps_below_the_new_end(two_gaps, offset, gaps):
    log = accept_loss(two_gaps)
    log.truncate_to(offset)
    log.flush()
    assert log.extent.gaps == gaps
    assert damage(two_gaps.kill()) is None


def test_log_starts_after_the_last_gap_that_retention_has_left(two_gaps):
    """A power failure has undone the start offset's checkpoint and the deletion of every other segment."""
    two_gaps.disk.write_file_atomically(f"/a/t-0/{extent.FILE_NAME}", extent.encode(Extent(12, 15, 0, ())))
    assert all_offsets(two_gaps.open().get("t", 0)) == [*range(12, 18)]


def test_compaction_widens_neither_of_two_gaps(two_gaps):
    log = accept_loss(two_gaps, {**COMPACT, "internal.segment.bytes": "300"})
    log.producers.by_id.clear()  # The last batch of an active producer would be kept anyway.
    for _ in range(12):
        two_gaps.advance(MINUTE_MS)
    assert offsets(read(log, 6).records) == []
    assert damage(two_gaps.kill()) is None


def test_truncation_into_a_gap_changes_nothing_without_room_for_a_stray_log(two_gaps):
    log = accept_loss(two_gaps)
    log.roll()
    segments, two_gaps.disk.max_free_bytes = list(log.segments), 1000
    with pytest.raises(NoRoomForCopy):
        log.truncate_to(10)
    assert log.segments == segments


@pytest.mark.parametrize("seed", range(8))
def test_first_record_survives_a_power_failure(clock, seed):
    harness = LogManagerHarness(FaultyDisk(seed, clock=clock), clock, "/a")
    log = harness.manager.create("t", 0, ID_A)
    fill(log, clock=clock)
    log.flush()
    assert extent.record(log, create=True)
    harness.release()
    harness.disk.crash()
    assert extent.decode(harness.disk.read_file(f"{log.directory}/{extent.FILE_NAME}")) == Extent(0, 0, 0, ())


def test_first_record_avoids_the_cost_of_an_atomic_write(jbod, clock, monkeypatch):
    log, atomic_write = jbod.manager.create("t", 0, ID_A), Mock()
    fill(log, clock=clock)
    log.flush()
    monkeypatch.setattr(FaultyDisk, "write_file_atomically", atomic_write)
    assert extent.record(log, create=True)
    atomic_write.assert_not_called()


@pytest.mark.parametrize(("end_offset", "is_due"), [(12, False), (10, False), (7, True), (1, True)])
def test_roll_waits_for_the_record_only_after_a_truncation_into_sealed_segments(jbod, end_offset, is_due):
    log = four_segments(jbod)
    log.flush()
    assert log.extent.sealed_to == 9
    log.truncate_to(end_offset)
    assert extent.is_due_before_roll(log) == is_due


@pytest.mark.parametrize(
    ("recovery_point", "sealed_to", "first_scanned"),
    [(6, 3, 3), (6, 6, 6), (6, 9, 6), (7, 6, 6), pytest.param(6, None, 6, id="no record")],
)
def test_segment_that_ends_at_the_recovery_point_is_scanned_only_if_it_is_not_sealed(
    harness, monkeypatch, recovery_point, sealed_to, first_scanned
):
    directory = Path(four_segments(harness).directory)
    harness.restart()
    if sealed_to is None:
        (directory / extent.FILE_NAME).unlink()
    else:
        (directory / extent.FILE_NAME).write_bytes(extent.encode(Extent(0, sealed_to, 0, ())))
    (directory.parent / "recovery-point-offset-checkpoint").write_text(f"0\n1\nt 0 {recovery_point}\n")
    recover = Mock(wraps=recovery._recover)
    monkeypatch.setattr(recovery, "_recover", recover)
    harness.kill()
    log, first, *_ = recover.call_args.args
    assert log.segments[first].base_offset == first_scanned
    assert log.log_end_offset == 12
