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


def test_sequences_follow_each_other(bench: LogHarness) -> None:
    for sequence, count in ((0, 3), (3, 2), (5, 1)):
        bench.append(sent(sequence, count))
    producer = bench.log.producers.by_id[1]
    assert (producer.last_sequence, producer.last_offset, producer.epoch) == (5, 5, 0)


def test_duplicate_returns_its_original_offsets(bench: LogHarness) -> None:
    bench.append()
    for sequence in range(5):
        bench.append(sent(2 * sequence, 2))
    for sequence in range(5):
        result = bench.append(sent(2 * sequence, 2))
        assert result.duplicate
        assert (result.base_offset, result.last_offset) == (1 + 2 * sequence, 2 + 2 * sequence)
    assert bench.log.log_end_offset == 11


def test_only_the_last_five_batches_are_remembered(bench: LogHarness) -> None:
    for sequence in range(6):
        bench.append(sent(sequence))
    assert bench.try_append(sent(0)).error is OUT_OF_ORDER
    assert bench.append(sent(1)).duplicate


def test_the_same_first_sequence_with_another_count_is_no_duplicate(bench: LogHarness) -> None:
    bench.append(sent(0, 3))
    assert bench.try_append(sent(0, 2)).error is OUT_OF_ORDER


@pytest.mark.parametrize("sequence", [0, 2, 4, 6, 100])
def test_sequence_gap_of_a_known_producer_is_rejected(bench: LogHarness, sequence: int) -> None:
    bench.append(sent(0, 3))
    result = bench.try_append(sent(sequence))
    assert result.error is OUT_OF_ORDER
    assert bench.log.log_end_offset == 3
    bench.append(sent(3))


def test_an_unknown_producer_may_start_anywhere(bench: LogHarness) -> None:
    bench.append(sent(77))
    bench.append(sent(78))


def test_a_new_epoch_starts_at_zero(bench: LogHarness) -> None:
    bench.append(sent(0, 3))
    assert bench.try_append(sent(3, epoch=1)).error is OUT_OF_ORDER
    bench.append(sent(0, epoch=1))
    bench.append(sent(1, epoch=1))
    assert bench.log.producers.by_id[1].epoch == 1


def test_an_old_epoch_is_fenced(bench: LogHarness) -> None:
    bench.append(sent(0, epoch=4))
    assert bench.try_append(sent(1, epoch=3)).error is ErrorCode.INVALID_PRODUCER_EPOCH
    assert bench.try_append(sent(0, epoch=3)).error is ErrorCode.INVALID_PRODUCER_EPOCH


def test_sequences_wrap_round(bench: LogHarness) -> None:
    bench.append(sent(MAX_SEQUENCE - 1, 2))
    bench.append(sent(0, 2))
    assert bench.append(sent(MAX_SEQUENCE - 1, 2)).duplicate
    bench.append(sent(2))


def test_a_batch_may_wrap_round_itself(bench: LogHarness) -> None:
    bench.append(sent(MAX_SEQUENCE, 3))
    assert bench.log.producers.by_id[1].last_sequence == 1
    assert bench.append(sent(MAX_SEQUENCE, 3)).duplicate
    bench.append(sent(2))


def test_several_batches_of_one_producer_in_one_append(bench: LogHarness) -> None:
    bench.append(sent(0, 2) + sent(2, 3) + sent(0, producer_id=2) + sent(5))
    assert bench.log.producers.by_id[1].last_sequence == 5
    assert bench.append(sent(2, 3)).base_offset == 2
    rejected = bench.try_append(sent(6) + sent(8))
    assert rejected.error is OUT_OF_ORDER
    assert bench.log.producers.by_id[1].last_sequence == 5
    assert bench.log.log_end_offset == 7


def test_one_duplicate_batch_makes_the_whole_append_a_duplicate(bench: LogHarness) -> None:
    bench.append(sent(0, 2))
    result = bench.append(sent(0, 2) + sent(2))
    assert result.duplicate
    assert bench.log.log_end_offset == 2


def test_coordinators_have_no_sequences(bench: LogHarness) -> None:
    bench.append(sent(-1), origin="coordinator")
    bench.append(sent(-1), origin="coordinator")
    assert bench.log.log_end_offset == 2
    assert bench.try_append(sent(-1, epoch=-2), origin="coordinator").error is ErrorCode.INVALID_PRODUCER_EPOCH


def test_producers_expire_unless_a_transaction_is_open(bench: LogHarness) -> None:
    bench.configure(producer_id_expiration_ms=1000)
    bench.append(sent(0))
    bench.append(sent(0, producer_id=2, transactional=True))
    bench.append(sent(0, producer_id=3, timestamp=NOW + 500))
    assert bench.log.expire_producers(NOW + 1200) == 1
    assert sorted(bench.log.producers.by_id) == [2, 3]
    bench.append(sent(50))


@pytest.mark.parametrize("stop", ["restart", "reopen"])
def test_sequences_survive_a_restart(bench: LogHarness, stop: str) -> None:
    for sequence in range(8):
        bench.append(sent(sequence))
    getattr(bench, stop)()
    for sequence in range(8):
        result = bench.try_append(sent(sequence))
        assert result.duplicate is (sequence >= 3)
        assert result.base_offset == (sequence if sequence >= 3 else -1)
    bench.append(sent(8))
    assert bench.try_append(sent(10)).error is OUT_OF_ORDER


def test_last_five_batches_are_recovered_across_producers_and_segments(bench: LogHarness) -> None:
    bench.configure(segment_bytes=400)
    bench.append(sent(0, producer_id=2))
    for sequence in range(9):
        bench.append(sent(sequence))
        bench.append(sent(sequence + 1, producer_id=2))
    assert len(bench.log.segments) > 2
    bench.restart()
    for producer_id, last in ((1, 8), (2, 9)):
        retried = [bench.try_append(sent(s, producer_id=producer_id)) for s in range(last - 5, last + 1)]
        assert [result.duplicate for result in retried] == [False, *[True] * 5]
    assert bench.append(sent(9)).duplicate is False


def test_only_batches_of_the_current_epoch_are_recovered(bench: LogHarness) -> None:
    for epoch in (0, 1):
        for sequence in range(3):
            bench.append(sent(sequence, epoch=epoch))
    bench.restart()
    assert bench.try_append(sent(2, epoch=0)).error is ErrorCode.INVALID_PRODUCER_EPOCH
    retried = bench.append(sent(0, epoch=1))
    assert (retried.duplicate, retried.base_offset) == (True, 3)


def test_recovery_rebuilds_the_same_producer_state(bench: LogHarness) -> None:
    bench.configure(segment_bytes=250)
    for number in range(8):
        bench.append(sent(number // 3, producer_id=number % 3))
    before = {key: producer.as_tuple() for key, producer in bench.log.producers.by_id.items()}
    for recovery_point in (0, 3, 7, 8):
        bench.reopen(recovery_point=recovery_point)
        assert {key: producer.as_tuple() for key, producer in bench.log.producers.by_id.items()} == before


def test_corrupt_snapshot_is_skipped(bench: LogHarness) -> None:
    for sequence in range(8):
        bench.append(sent(sequence))
    bench.log.close()
    bench.overwrite("00000000000000000008.snapshot", 20, b"\xff")
    bench.open(clean=True)
    assert bench.log.producers.by_id[1].last_sequence == 7
    assert bench.append(sent(5)).duplicate, "the state must be rebuilt from the batches"


def test_snapshots_are_written_on_roll_and_close(bench: LogHarness) -> None:
    bench.configure(segment_bytes=250)
    for sequence in range(8):
        bench.append(sent(sequence))
    assert [segment.base_offset for segment in bench.log.segments] == [0, 3, 6]
    bench.restart()
    assert bench.log.snapshots.offsets == [3, 6, 8]
    bench.append(sent(8))
    bench.append(sent(9))
    bench.restart()
    assert bench.log.snapshots.offsets == [3, 6, 9, 10]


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


def test_each_verification_expires_by_its_own_age(bench: LogHarness) -> None:
    states = bench.log.producers
    for producer_id, age_ms in ((1, 999), (2, 1000), (3, 5000)):
        states.start_verification(producer_id, 0, 0, NOW - age_ms)
    states.expire(NOW, 1000)
    assert list(states.verifications) == [1]


def test_every_producer_without_a_timestamp_is_idle_only_from_the_first_check(bench: LogHarness) -> None:
    for producer_id in (1, 2):
        bench.append(sent(0, producer_id=producer_id, timestamp=-1))
    assert bench.log.producers.expire(NOW, 1000) == 0
    assert bench.log.producers.expire(NOW + 1000, 1000) == 2


def test_batch_without_a_producer_does_not_exempt_the_next_from_the_sequence_check(bench: LogHarness) -> None:
    bench.append(batch() + sent(0))
    assert bench.append(batch() + sent(0)).duplicate
    assert bench.try_append(batch() + sent(5)).error is OUT_OF_ORDER


def test_older_snapshot_replaces_a_corrupt_one(bench: LogHarness) -> None:
    bench.append(sent(0, producer_id=1))
    bench.log.roll()
    bench.append(sent(0, producer_id=2))
    bench.log.close()
    bench.overwrite(f"{2:020}.snapshot", 20, b"\xff")
    log = bench.open(clean=True, log_start_offset=1)  # Only the snapshots still have producer 1.
    assert set(log.producers.by_id) == {1, 2}


def test_startup_expires_every_producer_that_was_idle_for_too_long(bench: LogHarness) -> None:
    for producer_id, age_ms in ((1, 0), (2, 1000), (3, 5000)):
        bench.append(sent(0, producer_id=producer_id, timestamp=NOW - age_ms))
    states = bench.restart().producers
    states.expire_restored(NOW, 1000)
    assert list(states.by_id) == [1]


def test_all_snapshots_outside_a_range_are_removed(bench: LogHarness) -> None:
    for _ in range(6):
        bench.append(batch(count=7))
        bench.log.roll()
    bench.log.snapshots.remove_above(28)
    bench.log.snapshots.remove_below(21)
    assert bench.log.snapshots.offsets == [21, 28]
    assert [int(name[:20]) for name in bench.names() if name.endswith(".snapshot")] == [21, 28]


def test_retry_is_recognized_behind_the_segments_of_another_producer(bench: LogHarness) -> None:
    for producer_id in (1, 2):
        for sequence in range(2):
            bench.append(sent(sequence, producer_id=producer_id))
        bench.log.roll()
    bench.restart()
    assert bench.append(sent(0)).duplicate
