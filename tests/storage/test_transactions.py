"""Transactions on a partition: last stable offset, markers, aborted ranges, verification."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.storage.builders import LogHarness, batch, marker
from tests.storage.transactional_writes import end, write


def test_the_last_stable_offset_waits_for_the_oldest_transaction(log_harness: LogHarness) -> None:
    log_harness.append()
    write(log_harness, 1, 0)
    log_harness.append()
    write(log_harness, 2, 0)
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 1
    end(log_harness, 1, commit=True)
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 3
    end(log_harness, 2, commit=False)
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 6


def test_a_decided_transaction_counts_once_its_marker_is_replicated(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0)
    end(log_harness, 1, commit=True)
    log_harness.log.update_high_watermark(1)
    assert log_harness.log.last_stable_offset == 0
    log_harness.log.update_high_watermark(2)
    assert log_harness.log.last_stable_offset == 2


def test_last_stable_offset_is_between_log_start_and_high_watermark(log_harness: LogHarness) -> None:
    log_harness.append()
    write(log_harness, 1, 0)
    assert log_harness.log.last_stable_offset == 0
    log_harness.append()
    log_harness.commit()
    log_harness.log.advance_log_start_offset(2)
    assert log_harness.log.last_stable_offset == 2


def test_aborted_ranges_are_found_by_reads_of_committed_records(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0)  # 0
    write(log_harness, 2, 0)  # 1
    write(log_harness, 1, 1)  # 2
    end(log_harness, 1, commit=False)  # 3
    write(log_harness, 3, 0)  # 4
    end(log_harness, 2, commit=True)  # 5
    end(log_harness, 3, commit=False)  # 6
    log_harness.commit()

    def aborted(start: int, stop: int) -> list[tuple[int, int]]:
        return [(a.producer_id, a.first_offset) for a in log_harness.log.aborted_transactions(start, stop)]

    assert aborted(0, 7) == [(1, 0), (3, 4)]
    assert aborted(0, 4) == [(1, 0)]
    assert aborted(4, 7) == [(3, 4)]
    assert aborted(3, 4) == [(1, 0)]
    entries = log_harness.log.active.txn_index.all()
    assert [(a.first_offset, a.last_offset, a.last_stable_offset) for a in entries] == [(0, 3, 1), (4, 6, 7)]


def test_an_aborted_range_is_found_from_a_later_segments_index(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=200)
    for sequence in range(6):
        write(log_harness, 1, sequence)
    end(log_harness, 1, commit=False)
    log_harness.commit()
    assert len(log_harness.log.segments) > 2
    assert [a.first_offset for a in log_harness.log.aborted_transactions(0, 1)] == [0]


def test_markers_without_data_change_nothing(log_harness: LogHarness) -> None:
    end(log_harness, 1, commit=False, epoch=3)
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 1
    assert log_harness.log.aborted_transactions(0, 1) == []
    assert log_harness.log.producers.by_id[1].epoch == 3
    assert log_harness.log.producers.by_id[1].last_sequence == -1


def test_a_marker_of_an_old_epoch_or_coordinator_is_fenced(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0, epoch=3)
    old_epoch = log_harness.try_append(marker(commit=True, producer_id=1, producer_epoch=2), origin="coordinator")
    assert old_epoch.error is ErrorCode.INVALID_PRODUCER_EPOCH
    end(log_harness, 1, commit=True, epoch=3, coordinator_epoch=5)
    old_coordinator = log_harness.try_append(
        marker(commit=True, producer_id=1, producer_epoch=3, coordinator_epoch=4), origin="coordinator"
    )
    assert old_coordinator.error is ErrorCode.TRANSACTION_COORDINATOR_FENCED


def test_a_marker_that_does_not_raise_the_epoch_is_late_under_transaction_version_2(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0, epoch=3)

    def end_with(epoch: int) -> ErrorCode:
        data = marker(commit=True, producer_id=1, producer_epoch=epoch)
        return log_harness.try_append(data, origin="coordinator", transaction_version=2).error

    assert end_with(3) is ErrorCode.INVALID_PRODUCER_EPOCH
    assert end_with(4) is ErrorCode.NONE
    assert end_with(4) is ErrorCode.NONE, "a retried marker must be accepted"
    write(log_harness, 1, 0, epoch=4)
    assert end_with(4) is ErrorCode.INVALID_PRODUCER_EPOCH


@pytest.mark.parametrize("commit", [True, False])
def test_batch_of_a_finished_transaction_is_not_a_duplicate_in_the_next(log_harness: LogHarness, commit: bool) -> None:
    """librdkafka reuses the sequence of a record that it aborted without knowing that it was written."""

    def sent(sequence: int) -> bytearray:
        return batch(producer_id=1, producer_epoch=0, base_sequence=sequence, transactional=True)

    assert log_harness.append(sent(0)).base_offset == 0
    assert log_harness.append(sent(0)).duplicate, "a retry within the open transaction is a duplicate"
    end(log_harness, 1, commit=commit)
    assert log_harness.try_append(sent(0)).error is ErrorCode.INVALID_TXN_STATE
    assert log_harness.append(sent(1)).base_offset == 2
    assert log_harness.try_append(sent(0)).error is ErrorCode.INVALID_TXN_STATE
    assert log_harness.append(sent(1)).duplicate


def test_non_transactional_batch_in_a_transaction_is_rejected(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0)
    result = log_harness.try_append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=1))
    assert result.error is ErrorCode.INVALID_TXN_STATE
    write(log_harness, 1, 1)


def test_sequence_continues_after_a_marker_and_resets_on_an_epoch_bump(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0)
    end(log_harness, 1, commit=True)
    write(log_harness, 1, 1)
    end(log_harness, 1, commit=False, epoch=1)
    write(log_harness, 1, 0, epoch=1)
    rejected = log_harness.try_append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=2, transactional=True))
    assert rejected.error is ErrorCode.INVALID_PRODUCER_EPOCH


@pytest.mark.parametrize("stop", ["restart", "reopen"])
def test_open_and_aborted_transactions_survive(log_harness: LogHarness, stop: str) -> None:
    log_harness.configure(segment_bytes=200)
    write(log_harness, 1, 0)  # 0
    write(log_harness, 2, 0)  # 1
    end(log_harness, 1, commit=False)  # 2
    write(log_harness, 3, 0)  # 3
    end(log_harness, 2, commit=False)  # 4
    write(log_harness, 4, 0)  # 5
    log_harness.commit()
    before = [a.as_tuple() for a in log_harness.log.aborted_transactions(0, 6)]
    getattr(log_harness, stop)()
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 3
    assert log_harness.log.producers.ongoing == {3: 3, 5: 4}
    assert [a.as_tuple() for a in log_harness.log.aborted_transactions(0, 6)] == before
    assert sorted(before) == [(1, 0, 2, 1), (2, 1, 4, 3)]
    end(log_harness, 3, commit=True)
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 5


def test_truncating_a_marker_reopens_its_transaction(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0)
    write(log_harness, 2, 0)
    end(log_harness, 1, commit=False)
    end(log_harness, 2, commit=False)
    log_harness.log.truncate_to(3)
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 1
    assert log_harness.log.producers.ongoing == {1: 2}
    assert [a.producer_id for a in log_harness.log.aborted_transactions(0, 3)] == [1]
    end(log_harness, 2, commit=True)
    log_harness.commit()
    assert [a.producer_id for a in log_harness.log.aborted_transactions(0, 4)] == [1]


def test_unverified_transaction_is_rejected_when_verification_is_enabled(log_harness: LogHarness) -> None:
    log_harness.configure(verify_transactions=True)
    data = bytes(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=3, transactional=True))
    assert log_harness.try_append(bytearray(data)).error is ErrorCode.INVALID_TXN_STATE
    guard = log_harness.log.producers.start_verification(1, 0, 3, 0)
    assert guard is not None
    assert log_harness.log.producers.start_verification(1, 0, 5, 0) is guard
    log_harness.append(bytearray(data), verification=guard)
    assert log_harness.log.producers.start_verification(1, 0, 4, 0) is None, "an open transaction needs no verification"
    write(log_harness, 1, 4)
    end(log_harness, 1, commit=True)
    stale = batch(b"a", producer_id=1, producer_epoch=0, base_sequence=5, transactional=True)
    assert log_harness.try_append(stale, verification=guard).error is ErrorCode.INVALID_TXN_STATE


def test_a_later_batch_may_not_overtake_one_that_waits_for_verification(log_harness: LogHarness) -> None:
    log_harness.configure(verify_transactions=True)
    guard = log_harness.log.producers.start_verification(1, 0, 3, 0)
    log_harness.log.producers.start_verification(1, 0, 4, 0)
    later = batch(b"b", producer_id=1, producer_epoch=0, base_sequence=4, transactional=True)
    assert log_harness.try_append(later, verification=guard).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def test_transaction_version_2_requires_sequence_0_in_each_transaction(log_harness: LogHarness) -> None:
    log_harness.configure(verify_transactions=True)
    states = log_harness.log.producers
    guard = states.start_verification(1, 0, 2, 0, bumped=True)
    lost = batch(b"c", producer_id=1, producer_epoch=0, base_sequence=2, transactional=True)
    assert log_harness.try_append(lost, verification=guard).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    first = batch(b"a", b"b", producer_id=1, producer_epoch=0, base_sequence=0, transactional=True)
    assert states.start_verification(1, 0, 0, 0, bumped=True) is guard
    log_harness.append(first, verification=guard)
    end(log_harness, 1, epoch=1, commit=True, transaction_version=2)
    assert states.start_verification(1, 1, 0, 0, bumped=True) is not None, "each transaction needs its own verification"


def test_late_marker_keeps_the_verification_of_the_next_transaction(log_harness: LogHarness) -> None:
    log_harness.configure(verify_transactions=True)
    states = log_harness.log.producers
    write(log_harness, 1, 0, verification=states.start_verification(1, 0, 0, 0, bumped=True))
    guard = states.start_verification(1, 1, 0, 0, bumped=True)
    end(log_harness, 1, epoch=1, commit=True, transaction_version=2)
    write(log_harness, 1, 0, epoch=1, verification=guard)
    end(log_harness, 1, epoch=2, commit=False, transaction_version=2)
    assert [a.first_offset for a in log_harness.log.aborted_transactions(0, 4)] == [2]


def test_a_marker_may_be_written_again_until_the_next_transaction_has_begun(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0)
    for _ in range(2):
        end(log_harness, 1, epoch=1, commit=True, transaction_version=2)
    write(log_harness, 1, 0, epoch=1)
    again = marker(commit=True, producer_id=1, producer_epoch=1)
    rejected = log_harness.try_append(again, origin="coordinator", transaction_version=2)
    assert rejected.error is ErrorCode.INVALID_PRODUCER_EPOCH
    assert log_harness.log.producers.ongoing == {3: 1}


def test_read_preloads_exactly_the_transaction_indexes_that_it_needs(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0)
    write(log_harness, 2, 0)
    end(log_harness, 2, commit=False)
    log_harness.log.roll()
    end(log_harness, 1, commit=False)
    log_harness.log.roll()
    write(log_harness, 3, 0)
    end(log_harness, 3, commit=False)
    log_harness.log.roll()
    log = log_harness.restart()
    log.segments[0].txn_index.preload()
    result = log_harness.read(0)
    assert log.preload_aborted(0, result)() is result
    assert [segment.txn_index.needs_load for segment in log.segments[:3]] == [False, False, True]
    assert log.preload_aborted(0, result) is None
    assert [aborted.producer_id for aborted in log.aborted_transactions(0, result.next_offset)] == [2, 1]


def test_each_marker_of_an_append_ends_the_verification_of_its_own_producer(log_harness: LogHarness) -> None:
    for producer_id in (1, 2, 3):
        log_harness.log.producers.start_verification(producer_id, 0, 0, 0)
    log_harness.append(marker(commit=False, producer_id=1) + marker(commit=False, producer_id=3), origin="coordinator")
    assert list(log_harness.log.producers.verifications) == [2]


@pytest.mark.parametrize("source", ["leader", "follower", "snapshot", "recovery"])
def test_oldest_transaction_holds_the_last_stable_offset_whichever_producer_came_first(
    log_harness: LogHarness, source: str
) -> None:
    log_harness.append()  # 0
    write(log_harness, 1, 0)  # 1
    write(log_harness, 2, 0)  # 2
    write(log_harness, 3, 0)  # 3
    log_harness.append(marker(commit=False, producer_id=3) + marker(commit=False, producer_id=1), origin="coordinator")
    write(log_harness, 1, 1)  # 6
    if source == "follower":
        records = bytes(log_harness.read(0).records)
        log_harness.log.truncate_to(0)
        log_harness.follow(records)
    elif source == "snapshot":
        log_harness.restart()
    elif source == "recovery":
        log_harness.reopen()
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 2
    assert [aborted.as_tuple() for aborted in log_harness.log.aborted_transactions(0, 7)] == [
        (3, 3, 4, 1),
        (1, 1, 5, 2),
    ]


def test_last_stable_offset_waits_for_the_oldest_of_two_unreplicated_transactions(log_harness: LogHarness) -> None:
    for producer_id in (1, 2):
        write(log_harness, producer_id, 0)
    for producer_id in (2, 1):
        end(log_harness, producer_id, commit=True)
    for high_watermark, stable in ((2, 0), (3, 0), (4, 4)):
        log_harness.log.update_high_watermark(high_watermark)
        assert log_harness.log.last_stable_offset == stable
