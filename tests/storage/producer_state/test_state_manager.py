"""Producer state of a log: sequences, duplicates, epochs and snapshots."""

from __future__ import annotations

import struct
from typing import Any

import pytest

from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.records import Header, Record, build_batch
from blumfeld.storage.producer_state import snapshots
from blumfeld.storage.producer_state.state_manager import MAX_SEQUENCE, read_marker
from tests.storage.builders import NOW, LogHarness, batch

OUT_OF_ORDER = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def sent(sequence: int, count: int = 1, *, producer_id: int = 1, epoch: int = 0, **options: Any) -> bytearray:
    """Build a batch of an idempotent producer."""
    return batch(count=count, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence, **options)


def test_sequences_follow_each_other(log_harness: LogHarness) -> None:
    for sequence, count in ((0, 3), (3, 2), (5, 1)):
        log_harness.append(sent(sequence, count))
    producer = log_harness.log.producers.by_id[1]
    assert (producer.last_sequence, producer.last_offset, producer.epoch) == (5, 5, 0)


def test_duplicate_returns_its_original_offsets(log_harness: LogHarness) -> None:
    log_harness.append()
    for sequence in range(5):
        log_harness.append(sent(2 * sequence, 2))
    for sequence in range(5):
        result = log_harness.append(sent(2 * sequence, 2))
        assert result.duplicate
        assert (result.base_offset, result.last_offset) == (1 + 2 * sequence, 2 + 2 * sequence)
    assert log_harness.log.log_end_offset == 11


def test_only_the_last_five_batches_are_remembered(log_harness: LogHarness) -> None:
    for sequence in range(6):
        log_harness.append(sent(sequence))
    assert log_harness.try_append(sent(0)).error is OUT_OF_ORDER
    assert log_harness.append(sent(1)).duplicate


def test_the_same_first_sequence_with_another_count_is_no_duplicate(log_harness: LogHarness) -> None:
    log_harness.append(sent(0, 3))
    assert log_harness.try_append(sent(0, 2)).error is OUT_OF_ORDER


@pytest.mark.parametrize("sequence", [0, 2, 4, 6, 100])
def test_sequence_gap_of_a_known_producer_is_rejected(log_harness: LogHarness, sequence: int) -> None:
    log_harness.append(sent(0, 3))
    result = log_harness.try_append(sent(sequence))
    assert result.error is OUT_OF_ORDER
    assert log_harness.log.log_end_offset == 3
    log_harness.append(sent(3))


def test_an_unknown_producer_may_start_anywhere(log_harness: LogHarness) -> None:
    log_harness.append(sent(77))
    log_harness.append(sent(78))


def test_a_new_epoch_starts_at_zero(log_harness: LogHarness) -> None:
    log_harness.append(sent(0, 3))
    assert log_harness.try_append(sent(3, epoch=1)).error is OUT_OF_ORDER
    log_harness.append(sent(0, epoch=1))
    log_harness.append(sent(1, epoch=1))
    assert log_harness.log.producers.by_id[1].epoch == 1


def test_an_old_epoch_is_fenced(log_harness: LogHarness) -> None:
    log_harness.append(sent(0, epoch=4))
    assert log_harness.try_append(sent(1, epoch=3)).error is ErrorCode.INVALID_PRODUCER_EPOCH
    assert log_harness.try_append(sent(0, epoch=3)).error is ErrorCode.INVALID_PRODUCER_EPOCH


def test_sequences_wrap_round(log_harness: LogHarness) -> None:
    log_harness.append(sent(MAX_SEQUENCE - 1, 2))
    log_harness.append(sent(0, 2))
    assert log_harness.append(sent(MAX_SEQUENCE - 1, 2)).duplicate
    log_harness.append(sent(2))


def test_a_batch_may_wrap_round_itself(log_harness: LogHarness) -> None:
    log_harness.append(sent(MAX_SEQUENCE, 3))
    assert log_harness.log.producers.by_id[1].last_sequence == 1
    assert log_harness.append(sent(MAX_SEQUENCE, 3)).duplicate
    log_harness.append(sent(2))


def test_several_batches_of_one_producer_in_one_append(log_harness: LogHarness) -> None:
    log_harness.append(sent(0, 2) + sent(2, 3) + sent(0, producer_id=2) + sent(5))
    assert log_harness.log.producers.by_id[1].last_sequence == 5
    assert log_harness.append(sent(2, 3)).base_offset == 2
    rejected = log_harness.try_append(sent(6) + sent(8))
    assert rejected.error is OUT_OF_ORDER
    assert log_harness.log.producers.by_id[1].last_sequence == 5
    assert log_harness.log.log_end_offset == 7


def test_one_duplicate_batch_makes_the_whole_append_a_duplicate(log_harness: LogHarness) -> None:
    log_harness.append(sent(0, 2))
    result = log_harness.append(sent(0, 2) + sent(2))
    assert result.duplicate
    assert log_harness.log.log_end_offset == 2


def test_coordinators_have_no_sequences(log_harness: LogHarness) -> None:
    log_harness.append(sent(-1), origin="coordinator")
    log_harness.append(sent(-1), origin="coordinator")
    assert log_harness.log.log_end_offset == 2
    assert log_harness.try_append(sent(-1, epoch=-2), origin="coordinator").error is ErrorCode.INVALID_PRODUCER_EPOCH


def test_producers_expire_unless_a_transaction_is_open(log_harness: LogHarness) -> None:
    log_harness.configure(producer_id_expiration_ms=1000)
    log_harness.append(sent(0))
    log_harness.append(sent(0, producer_id=2, transactional=True))
    log_harness.append(sent(0, producer_id=3, timestamp=NOW + 500))
    assert log_harness.log.expire_producers(NOW + 1200) == 1
    assert sorted(log_harness.log.producers.by_id) == [2, 3]
    log_harness.append(sent(50))


@pytest.mark.parametrize("stop", ["restart", "reopen"])
def test_sequences_survive_a_restart(log_harness: LogHarness, stop: str) -> None:
    for sequence in range(8):
        log_harness.append(sent(sequence))
    getattr(log_harness, stop)()
    for sequence in range(8):
        result = log_harness.try_append(sent(sequence))
        assert result.duplicate is (sequence >= 3)
        assert result.base_offset == (sequence if sequence >= 3 else -1)
    log_harness.append(sent(8))
    assert log_harness.try_append(sent(10)).error is OUT_OF_ORDER


def test_last_five_batches_are_recovered_across_producers_and_segments(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=400)
    log_harness.append(sent(0, producer_id=2))
    for sequence in range(9):
        log_harness.append(sent(sequence))
        log_harness.append(sent(sequence + 1, producer_id=2))
    assert len(log_harness.log.segments) > 2
    log_harness.restart()
    for producer_id, last in ((1, 8), (2, 9)):
        retried = [log_harness.try_append(sent(s, producer_id=producer_id)) for s in range(last - 5, last + 1)]
        assert [result.duplicate for result in retried] == [False, *[True] * 5]
    assert log_harness.append(sent(9)).duplicate is False


def test_only_batches_of_the_current_epoch_are_recovered(log_harness: LogHarness) -> None:
    for epoch in (0, 1):
        for sequence in range(3):
            log_harness.append(sent(sequence, epoch=epoch))
    log_harness.restart()
    assert log_harness.try_append(sent(2, epoch=0)).error is ErrorCode.INVALID_PRODUCER_EPOCH
    retried = log_harness.append(sent(0, epoch=1))
    assert (retried.duplicate, retried.base_offset) == (True, 3)


def test_recovery_rebuilds_the_same_producer_state(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=250)
    for number in range(8):
        log_harness.append(sent(number // 3, producer_id=number % 3))
    before = {key: producer.as_tuple() for key, producer in log_harness.log.producers.by_id.items()}
    for recovery_point in (0, 3, 7, 8):
        log_harness.reopen(recovery_point=recovery_point)
        assert {key: producer.as_tuple() for key, producer in log_harness.log.producers.by_id.items()} == before


def test_corrupt_snapshot_is_skipped(log_harness: LogHarness) -> None:
    for sequence in range(8):
        log_harness.append(sent(sequence))
    log_harness.log.close()
    log_harness.overwrite("00000000000000000008.snapshot", 20, b"\xff")
    log_harness.open(clean=True)
    assert log_harness.log.producers.by_id[1].last_sequence == 7
    assert log_harness.append(sent(5)).duplicate, "the state must be rebuilt from the batches"


def test_snapshots_are_written_on_roll_and_close(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=250)
    for sequence in range(8):
        log_harness.append(sent(sequence))
    assert [segment.base_offset for segment in log_harness.log.segments] == [0, 3, 6]
    log_harness.restart()
    assert log_harness.log.snapshots.offsets == [3, 6, 8]
    log_harness.append(sent(8))
    log_harness.append(sent(9))
    log_harness.restart()
    assert log_harness.log.snapshots.offsets == [3, 6, 9, 10]


@pytest.mark.parametrize("damage", [b"", b"\0" * 9, b"\0\2" + bytes(8), b"\0\1" + bytes(8)])
def test_malformed_snapshot_is_rejected(damage: bytes) -> None:
    with pytest.raises(snapshots.CorruptSnapshot):
        snapshots.decode(damage)
    with pytest.raises(snapshots.CorruptSnapshot):
        snapshots.decode(snapshots.encode([]) + b"\0")


def test_marker_is_read_with_or_without_headers() -> None:
    def read(kind: int, *, headers: tuple[Header, ...] = ()) -> tuple[bool, int, int] | None:
        record = Record(0, NOW, struct.pack(">hh", 0, kind), struct.pack(">hi", 0, 9), headers)
        return read_marker(RecordBatch(build_batch([record], producer_id=1, control=True, transactional=True)))

    for kind, aborted in ((0, True), (1, False)):
        assert read(kind) == read(kind, headers=(Header("added", None),)) == (aborted, 9, NOW)
    assert read(2) is None, "another control type of the same size is not a marker"


def test_each_verification_expires_by_its_own_age(log_harness: LogHarness) -> None:
    states = log_harness.log.producers
    for producer_id, age_ms in ((1, 999), (2, 1000), (3, 5000)):
        states.start_verification(producer_id, 0, 0, NOW - age_ms)
    states.expire(NOW, 1000)
    assert list(states.verifications) == [1]


def test_every_producer_without_a_timestamp_is_idle_only_from_the_first_check(log_harness: LogHarness) -> None:
    for producer_id in (1, 2):
        log_harness.append(sent(0, producer_id=producer_id, timestamp=-1))
    assert log_harness.log.producers.expire(NOW, 1000) == 0
    assert log_harness.log.producers.expire(NOW + 1000, 1000) == 2


def test_batch_without_a_producer_does_not_exempt_the_next_from_the_sequence_check(log_harness: LogHarness) -> None:
    log_harness.append(batch() + sent(0))
    assert log_harness.append(batch() + sent(0)).duplicate
    assert log_harness.try_append(batch() + sent(5)).error is OUT_OF_ORDER


def test_older_snapshot_replaces_a_corrupt_one(log_harness: LogHarness) -> None:
    log_harness.append(sent(0, producer_id=1))
    log_harness.log.roll()
    log_harness.append(sent(0, producer_id=2))
    log_harness.log.close()
    log_harness.overwrite(f"{2:020}.snapshot", 20, b"\xff")
    log = log_harness.open(clean=True, log_start_offset=1)  # Only the snapshots still have producer 1.
    assert set(log.producers.by_id) == {1, 2}


def test_startup_expires_every_producer_that_was_idle_for_too_long(log_harness: LogHarness) -> None:
    for producer_id, age_ms in ((1, 0), (2, 1000), (3, 5000)):
        log_harness.append(sent(0, producer_id=producer_id, timestamp=NOW - age_ms))
    states = log_harness.restart().producers
    states.expire_restored(NOW, 1000)
    assert list(states.by_id) == [1]


def test_all_snapshots_outside_a_range_are_removed(log_harness: LogHarness) -> None:
    for _ in range(6):
        log_harness.append(batch(count=7))
        log_harness.log.roll()
    log_harness.log.snapshots.remove_above(28)
    log_harness.log.snapshots.remove_below(21)
    assert log_harness.log.snapshots.offsets == [21, 28]
    assert [int(name[:20]) for name in log_harness.names() if name.endswith(".snapshot")] == [21, 28]


def test_retry_is_recognized_behind_the_segments_of_another_producer(log_harness: LogHarness) -> None:
    for producer_id in (1, 2):
        for sequence in range(2):
            log_harness.append(sent(sequence, producer_id=producer_id))
        log_harness.log.roll()
    log_harness.restart()
    assert log_harness.append(sent(0)).duplicate
