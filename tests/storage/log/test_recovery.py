"""Opening a log after a clean shutdown, a kill or corruption."""

from __future__ import annotations

import logging
from typing import Any

import pytest

from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log import recovery
from blumfeld.storage.segment.scan import scan
from tests.storage.builders import LogHarness, batch, sized_batch

FIRST = "00000000000000000000.log"
TOPIC_ID = bytes(range(16))


@pytest.mark.parametrize("stop", ["restart", "reopen"])
def test_reopened_log_has_all_its_state(log_harness: LogHarness, stop: str) -> None:
    log_harness.configure(segment_bytes=20_000)
    log_harness.fill(50, epoch=3)
    log_harness.append(batch(b"a", b"b", b"c"), epoch=4)
    before = [(s.base_offset, s.size, s.max_timestamp) for s in log_harness.log.segments]
    getattr(log_harness, stop)()
    log = log_harness.log
    assert log.log_end_offset == 53
    assert [(s.base_offset, s.size, s.max_timestamp) for s in log.segments] == before
    assert log.epochs.entries == [(3, 0), (4, 50)]
    assert log.latest_epoch == 4
    assert log_harness.read_all() == list(range(53))
    assert log_harness.append().base_offset == 53


def test_after_a_clean_stop_nothing_is_scanned(log_harness: LogHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    log_harness.fill(50)
    log_harness.log.close()
    monkeypatch.setattr(recovery, "scan", lambda *_: pytest.fail("scanned"))
    log = log_harness.open(clean=True)
    assert log.log_end_offset == 50
    assert log.recovery_point == 50


@pytest.mark.parametrize("missing", [1, 500, 939, 940, 999])
def test_torn_last_batch_is_truncated(log_harness: LogHarness, missing: int) -> None:
    log_harness.fill(10)
    log_harness.kill()
    log_harness.cut(FIRST, 10_000 - missing)
    assert log_harness.open().log_end_offset == 9
    assert log_harness.disk.size(f"{log_harness.directory}/{FIRST}") == 9000
    assert log_harness.append().base_offset == 9
    assert log_harness.read_all() == list(range(10))


@pytest.mark.parametrize("position", [8, 16, 17, 21, 30, 61, 900])
def test_log_is_truncated_at_a_corrupt_unflushed_batch(log_harness: LogHarness, position: int) -> None:
    log_harness.fill(10)
    log_harness.kill()
    log_harness.overwrite(FIRST, 4000 + position, b"\x81\x82")
    assert log_harness.open().log_end_offset == 4
    assert log_harness.read_all() == list(range(4))


def test_preallocated_zeros_are_ignored(log_harness: LogHarness) -> None:
    log_harness.fill(3)
    log_harness.kill()
    log_harness.overwrite(FIRST, 3000, bytes(5000))
    assert log_harness.open().log_end_offset == 3
    assert log_harness.log.size == 3000


def test_segments_after_the_corruption_are_removed(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(12)
    log_harness.kill()
    log_harness.overwrite("00000000000000000003.log", 1500, b"\xff")
    log = log_harness.open()
    assert log.log_end_offset == 4
    assert [segment.base_offset for segment in log.segments] == [0, 3]
    assert "00000000000000000006.log" not in log_harness.names()
    assert log_harness.read_all() == list(range(4))


def test_a_segment_that_repeats_offsets_ends_the_log(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(6)
    log_harness.kill()
    log_harness.write("00000000000000000006.log", log_harness.bytes_of("00000000000000000003.log"))
    assert log_harness.open().log_end_offset == 6
    assert log_harness.log.active.size == 0


def test_overlapping_segment_is_removed(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=6000)
    log_harness.fill(6)
    log_harness.kill()
    log_harness.write("00000000000000000003.log", bytes(sized_batch(1000, base_offset=7)))
    assert log_harness.open().log_end_offset == 6
    assert [segment.base_offset for segment in log_harness.log.segments] == [0]
    assert log_harness.append().base_offset == 6
    assert log_harness.read_all() == list(range(7))


def test_corruption_below_the_recovery_point_is_an_error_with_a_hint(log_harness: LogHarness) -> None:
    log_harness.fill(10)
    log_harness.log.flush()
    log_harness.kill()
    log_harness.overwrite(FIRST, 4500, b"\xff")
    with pytest.raises(CorruptLog, match=r"Offsets 4 to 9 had been flushed.*another replica"):
        log_harness.open(recovery_point=10)
    assert log_harness.disk.size(f"{log_harness.directory}/{FIRST}") == 10_000, "the file must not be truncated"
    assert log_harness.open(recovery_point=4).log_end_offset == 4


def test_missing_flushed_records_are_an_error(log_harness: LogHarness) -> None:
    log_harness.fill(10)
    log_harness.log.flush()
    log_harness.kill()
    log_harness.cut(FIRST, 5000)
    with pytest.raises(CorruptLog, match="it had been flushed up to offset 10"):
        log_harness.open(recovery_point=10)


def test_only_segments_from_the_recovery_point_on_are_scanned(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(12)
    log_harness.kill()
    log_harness.overwrite(FIRST, 1500, b"\xff")  # below the recovery point
    log = log_harness.open(recovery_point=6)
    assert log.log_end_offset == 12
    assert log.recovery_point == 6
    assert log_harness.read_all(3) == list(range(3, 12))


def test_the_recovery_point_never_exceeds_the_end(log_harness: LogHarness) -> None:
    assert log_harness.open(recovery_point=0).recovery_point == 0
    log_harness.fill(3)
    assert log_harness.reopen().recovery_point == 0
    log_harness.log.flush()
    assert log_harness.log.recovery_point == 3


@pytest.mark.parametrize("name", [".index", ".timeindex"])
@pytest.mark.parametrize("damage", ["missing", "garbage", "empty"])
@pytest.mark.parametrize("stop", ["clean", "unclean"])
def test_missing_and_corrupt_indexes_are_rebuilt(log_harness: LogHarness, name: str, damage: str, stop: str) -> None:
    log_harness.configure(segment_bytes=30_000, index_interval_bytes=500)
    for number in range(40):
        log_harness.append(sized_batch(1000, timestamp=1_700_000_000_000 + number))
    expected = [segment.offset_index.all() for segment in log_harness.log.segments]
    times = [segment.max_timestamp for segment in log_harness.log.segments]
    log_harness.log.close()
    for base in ("00000000000000000000", "00000000000000000030"):
        if damage == "missing":
            log_harness.disk.remove(f"{log_harness.directory}/{base}{name}")
        else:
            log_harness.write(base + name, b"\xff" * 24 if damage == "garbage" else b"")
    log = log_harness.open(clean=stop == "clean", recovery_point=35)
    assert log_harness.read_all(max_bytes=1) == list(range(40))
    if name == ".index" and damage != "empty":
        for segment in log.segments:  # A read from a cold file runs in a thread, which does not rebuild the index.
            segment.start_position(segment.base_offset)
        assert [segment.offset_index.all() for segment in log.segments] == expected
    if name == ".timeindex" and damage == "garbage":
        assert [segment.max_timestamp for segment in log.segments] == times


def test_orphaned_index_files_are_removed(log_harness: LogHarness) -> None:
    log_harness.fill(3)
    log_harness.kill()
    log_harness.write("00000000000000000099.index", b"")
    log_harness.write("00000000000000000099.txnindex", b"")
    log_harness.write("leftover.tmp", b"")
    log_harness.write("notes.txt", b"mine")
    log_harness.open()
    assert not [
        name for name in log_harness.names() if name.startswith("00000000000000000099") or name.endswith(".tmp")
    ]
    assert "notes.txt" in log_harness.names()


def test_deleted_files_are_removed_except_raft_checkpoints(log_harness: LogHarness) -> None:
    log_harness.fill(3)
    log_harness.kill()
    log_harness.write("00000000000000000099.log.deleted", b"x")
    log_harness.write("00000000000000000005-0000000001.checkpoint.deleted", b"x")
    log_harness.open()
    assert "00000000000000000099.log.deleted" not in log_harness.names()
    assert "00000000000000000005-0000000001.checkpoint.deleted" in log_harness.names()


@pytest.mark.parametrize("damage", [None, b"", b"garbage", b"0\n1\n9 "])
def test_epoch_cache_is_rebuilt_from_the_batches(log_harness: LogHarness, damage: bytes | None) -> None:
    log_harness.configure(segment_bytes=3000)
    for epoch in (1, 1, 2, 2, 5, 5, 5, 9):
        log_harness.append(sized_batch(1000), epoch=epoch)
    expected = [(1, 0), (2, 2), (5, 4), (9, 7)]
    log_harness.log.close()
    if damage is None:
        log_harness.disk.remove(f"{log_harness.directory}/leader-epoch-checkpoint")
    else:
        log_harness.write("leader-epoch-checkpoint", damage)
    log_harness.open(clean=True)
    if damage != b"":
        assert log_harness.log.epochs.entries == expected
    log_harness.reopen()
    assert log_harness.log.epochs.entries == expected


def test_stale_epoch_checkpoint_is_corrected_from_the_batches(log_harness: LogHarness) -> None:
    for epoch in (1, 1, 3, 3):
        log_harness.append(epoch=epoch)
    log_harness.kill()
    log_harness.write(
        "leader-epoch-checkpoint", b"0\n2\n1 0\n2 3\n"
    )  # epoch 2 was truncated, and epoch 3 was never checkpointed
    log_harness.open()
    assert log_harness.log.epochs.entries == [(1, 0), (3, 2)]


def test_log_that_ends_below_its_start_offset_is_reset(log_harness: LogHarness) -> None:
    log_harness.fill(5)
    log_harness.kill()
    log = log_harness.open(log_start_offset=100)
    assert (log.log_start_offset, log.log_end_offset) == (100, 100)
    assert log_harness.append().base_offset == 100


def test_records_missing_below_the_start_offset_are_not_an_error(log_harness: LogHarness) -> None:
    """The log had been reset to its start offset, and a second power loss partly undid that."""
    log_harness.fill(5)
    log_harness.kill()
    log = log_harness.open(recovery_point=8, log_start_offset=10)
    assert (log.log_start_offset, log.log_end_offset) == (10, 10)


def test_corruption_below_the_start_offset_is_ignored(log_harness: LogHarness) -> None:
    log_harness.fill(10)
    log_harness.kill()
    log_harness.overwrite(FIRST, 4500, b"\xff")
    log = log_harness.open(recovery_point=8, log_start_offset=8)
    assert (log.log_start_offset, log.log_end_offset) == (8, 8)


def test_a_directory_without_segments_begins_at_its_start(log_harness: LogHarness) -> None:
    log_harness.disk.make_directories(log_harness.directory)
    log = log_harness.open(log_start_offset=7, clean=True)
    assert (log.log_start_offset, log.log_end_offset, log.high_watermark) == (7, 7, 7)


def test_the_high_watermark_is_within_the_log(log_harness: LogHarness) -> None:
    log_harness.fill(5)
    assert log_harness.reopen(high_watermark=3).high_watermark == 3
    assert log_harness.reopen(high_watermark=99).high_watermark == 5


def test_the_topic_id_is_kept(log_harness: LogHarness) -> None:
    log_harness.open(topic_id=TOPIC_ID)
    log_harness.fill(1)
    assert log_harness.reopen().topic_id == TOPIC_ID
    with pytest.raises(CorruptLog, match="another topic with the same name"):
        log_harness.reopen(topic_id=bytes(16))


def test_corrupt_topic_id_is_rewritten(log_harness: LogHarness) -> None:
    log_harness.open(topic_id=TOPIC_ID)
    log_harness.write("partition.metadata", b"\0\0\0\0")
    assert log_harness.reopen(topic_id=TOPIC_ID).topic_id == TOPIC_ID
    assert log_harness.reopen().topic_id == TOPIC_ID


def test_truncation_is_logged(log_harness: LogHarness, caplog: pytest.LogCaptureFixture) -> None:
    log_harness.fill(10)
    log_harness.kill()
    log_harness.cut(FIRST, 9500)
    with caplog.at_level(logging.WARNING):
        log_harness.open()
    assert f"Truncating to offset 9 because {log_harness.log.active.data.path} is damaged at byte 9000" in caplog.text


def test_long_recovery_logs_its_progress(
    log_harness: LogHarness, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(30)
    log_harness.kill()

    def slowly(*scanned: Any) -> Any:
        log_harness.clock.advance(2)
        return scan(*scanned)

    monkeypatch.setattr(recovery, "scan", slowly)
    with caplog.at_level(logging.INFO):
        log_harness.open()
    assert [record.getMessage() for record in caplog.records if "segments recovered" in record.getMessage()] == [
        "topic-0: 3 of 10 segments recovered, up to offset 9",
        "topic-0: 6 of 10 segments recovered, up to offset 18",
        "topic-0: 9 of 10 segments recovered, up to offset 27",
    ]


def test_opening_twice_gives_the_same_log(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=5000)
    for sequence in range(20):
        log_harness.append(
            sized_batch(700, producer_id=1, producer_epoch=0, base_sequence=sequence, transactional=sequence > 10),
            epoch=sequence // 7,
        )
    log_harness.kill()
    log_harness.cut("00000000000000000014.log", 3800)
    states = []
    for _ in range(3):
        log = log_harness.reopen()
        states.append(
            (
                log.log_end_offset,
                log.epochs.entries,
                [producer.as_tuple() for producer in log.producers.by_id.values()],
                log.producers.ongoing,
                [(segment.base_offset, segment.size, segment.offset_index.all()) for segment in log.segments],
                log_harness.names(),
            )
        )
    assert states[0] == states[1] == states[2]
    assert states[0][0] == 19


def test_missing_offset_index_is_rebuilt_at_startup(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000, index_interval_bytes=100)
    log_harness.fill(6)
    log_harness.log.close()
    name = "00000000000000000000.index"
    written = log_harness.bytes_of(name)
    log_harness.disk.remove(f"{log_harness.directory}/{name}")
    log_harness.open(clean=True)
    assert log_harness.bytes_of(name) == written != b""


def test_recovered_segment_gets_the_same_indexes_as_a_rolled_one(log_harness: LogHarness) -> None:
    names = ["00000000000000000000.index", "00000000000000000000.timeindex"]
    log_harness.configure(segment_bytes=3000, index_interval_bytes=1500)
    for _ in range(4):
        log_harness.clock.advance(1)
        log_harness.fill(1)
    log_harness.log.close()
    written = [log_harness.bytes_of(name) for name in names]
    log_harness.open(recovery_point=0)
    assert [log_harness.bytes_of(name) for name in names] == written


@pytest.mark.parametrize("checkpoint", ["recovery_point", "high_watermark"])
def test_either_checkpoint_shows_that_a_cleanly_closed_log_ends_early(log_harness: LogHarness, checkpoint: str) -> None:
    log_harness.fill(2)
    log_harness.log.roll()
    log_harness.fill(2)
    log_harness.log.close()
    with pytest.raises(CorruptLog, match="ends at offset 4, but ended at offset 5"):
        log_harness.open(clean=True, **{checkpoint: 5})


def test_recovery_keeps_the_start_of_each_epoch_whose_first_batches_were_compacted_away(
    log_harness: LogHarness,
) -> None:
    epochs = [(1, 0), (2, 10), (3, 20)]
    for epoch, start in epochs:
        log_harness.log.assign_epoch(epoch, start)
        log_harness.follow(batch(base_offset=start + 5, leader_epoch=epoch))
    log_harness.log.flush()
    assert log_harness.reopen().epochs.entries == epochs


def test_checkpoint_stays_in_the_first_recovered_segment_until_its_indexes_are_flushed(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(10)
    log = log_harness.reopen(recovery_point=5)
    assert log.checkpoint_point == 4
    log.flush()
    assert log.checkpoint_point == 9
