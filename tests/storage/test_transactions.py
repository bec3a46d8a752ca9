"""Transactions on a partition: last stable offset, markers, aborted ranges, verification."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.storage.builders import LogHarness, batch, marker
from tests.storage.transactional_writes import end, write


def test_the_last_stable_offset_waits_for_the_oldest_transaction(bench: LogHarness) -> None:
    bench.append()
    write(bench, 1, 0)
    bench.append()
    write(bench, 2, 0)
    bench.commit()
    assert bench.log.last_stable_offset == 1
    end(bench, 1, commit=True)
    bench.commit()
    assert bench.log.last_stable_offset == 3
    end(bench, 2, commit=False)
    bench.commit()
    assert bench.log.last_stable_offset == 6


def test_a_decided_transaction_counts_once_its_marker_is_replicated(bench: LogHarness) -> None:
    write(bench, 1, 0)
    end(bench, 1, commit=True)
    bench.log.update_high_watermark(1)
    assert bench.log.last_stable_offset == 0
    bench.log.update_high_watermark(2)
    assert bench.log.last_stable_offset == 2


def test_last_stable_offset_is_between_log_start_and_high_watermark(bench: LogHarness) -> None:
    bench.append()
    write(bench, 1, 0)
    assert bench.log.last_stable_offset == 0
    bench.append()
    bench.commit()
    bench.log.advance_log_start_offset(2)
    assert bench.log.last_stable_offset == 2


def test_aborted_ranges_are_found_by_reads_of_committed_records(bench: LogHarness) -> None:
    write(bench, 1, 0)  # 0
    write(bench, 2, 0)  # 1
    write(bench, 1, 1)  # 2
    end(bench, 1, commit=False)  # 3
    write(bench, 3, 0)  # 4
    end(bench, 2, commit=True)  # 5
    end(bench, 3, commit=False)  # 6
    bench.commit()

    def aborted(start: int, stop: int) -> list[tuple[int, int]]:
        return [(a.producer_id, a.first_offset) for a in bench.log.aborted_transactions(start, stop)]

    assert aborted(0, 7) == [(1, 0), (3, 4)]
    assert aborted(0, 4) == [(1, 0)]
    assert aborted(4, 7) == [(3, 4)]
    assert aborted(3, 4) == [(1, 0)]
    entries = bench.log.active.txn_index.all()
    assert [(a.first_offset, a.last_offset, a.last_stable_offset) for a in entries] == [(0, 3, 1), (4, 6, 7)]


def test_an_aborted_range_is_found_from_a_later_segments_index(bench: LogHarness) -> None:
    bench.configure(segment_bytes=200)
    for sequence in range(6):
        write(bench, 1, sequence)
    end(bench, 1, commit=False)
    bench.commit()
    assert len(bench.log.segments) > 2
    assert [a.first_offset for a in bench.log.aborted_transactions(0, 1)] == [0]


def test_markers_without_data_change_nothing(bench: LogHarness) -> None:
    end(bench, 1, commit=False, epoch=3)
    bench.commit()
    assert bench.log.last_stable_offset == 1
    assert bench.log.aborted_transactions(0, 1) == []
    assert bench.log.producers.by_id[1].epoch == 3
    assert bench.log.producers.by_id[1].last_sequence == -1


def test_a_marker_of_an_old_epoch_or_coordinator_is_fenced(bench: LogHarness) -> None:
    write(bench, 1, 0, epoch=3)
    old_epoch = bench.try_append(marker(commit=True, producer_id=1, producer_epoch=2), origin="coordinator")
    assert old_epoch.error is ErrorCode.INVALID_PRODUCER_EPOCH
    end(bench, 1, commit=True, epoch=3, coordinator_epoch=5)
    old_coordinator = bench.try_append(
        marker(commit=True, producer_id=1, producer_epoch=3, coordinator_epoch=4), origin="coordinator"
    )
    assert old_coordinator.error is ErrorCode.TRANSACTION_COORDINATOR_FENCED


def test_a_marker_that_does_not_raise_the_epoch_is_late_under_transaction_version_2(bench: LogHarness) -> None:
    write(bench, 1, 0, epoch=3)

    def end_with(epoch: int) -> ErrorCode:
        data = marker(commit=True, producer_id=1, producer_epoch=epoch)
        return bench.try_append(data, origin="coordinator", transaction_version=2).error

    assert end_with(3) is ErrorCode.INVALID_PRODUCER_EPOCH
    assert end_with(4) is ErrorCode.NONE
    assert end_with(4) is ErrorCode.NONE, "a retried marker must be accepted"
    write(bench, 1, 0, epoch=4)
    assert end_with(4) is ErrorCode.INVALID_PRODUCER_EPOCH


@pytest.mark.parametrize("commit", [True, False])
def test_batch_of_a_finished_transaction_is_not_a_duplicate_in_the_next(bench: LogHarness, commit: bool) -> None:
    """librdkafka reuses the sequence of a record that it aborted without knowing that it was written."""

    def sent(sequence: int) -> bytearray:
        return batch(producer_id=1, producer_epoch=0, base_sequence=sequence, transactional=True)

    assert bench.append(sent(0)).base_offset == 0
    assert bench.append(sent(0)).duplicate, "a retry within the open transaction is a duplicate"
    end(bench, 1, commit=commit)
    assert bench.try_append(sent(0)).error is ErrorCode.INVALID_TXN_STATE
    assert bench.append(sent(1)).base_offset == 2
    assert bench.try_append(sent(0)).error is ErrorCode.INVALID_TXN_STATE
    assert bench.append(sent(1)).duplicate


def test_non_transactional_batch_in_a_transaction_is_rejected(bench: LogHarness) -> None:
    write(bench, 1, 0)
    result = bench.try_append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=1))
    assert result.error is ErrorCode.INVALID_TXN_STATE
    write(bench, 1, 1)


def test_sequence_continues_after_a_marker_and_resets_on_an_epoch_bump(bench: LogHarness) -> None:
    write(bench, 1, 0)
    end(bench, 1, commit=True)
    write(bench, 1, 1)
    end(bench, 1, commit=False, epoch=1)
    write(bench, 1, 0, epoch=1)
    rejected = bench.try_append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=2, transactional=True))
    assert rejected.error is ErrorCode.INVALID_PRODUCER_EPOCH


@pytest.mark.parametrize("stop", ["restart", "reopen"])
def test_open_and_aborted_transactions_survive(bench: LogHarness, stop: str) -> None:
    bench.configure(segment_bytes=200)
    write(bench, 1, 0)  # 0
    write(bench, 2, 0)  # 1
    end(bench, 1, commit=False)  # 2
    write(bench, 3, 0)  # 3
    end(bench, 2, commit=False)  # 4
    write(bench, 4, 0)  # 5
    bench.commit()
    before = [a.as_tuple() for a in bench.log.aborted_transactions(0, 6)]
    getattr(bench, stop)()
    bench.commit()
    assert bench.log.last_stable_offset == 3
    assert bench.log.producers.ongoing == {3: 3, 5: 4}
    assert [a.as_tuple() for a in bench.log.aborted_transactions(0, 6)] == before
    assert sorted(before) == [(1, 0, 2, 1), (2, 1, 4, 3)]
    end(bench, 3, commit=True)
    bench.commit()
    assert bench.log.last_stable_offset == 5


def test_truncating_a_marker_reopens_its_transaction(bench: LogHarness) -> None:
    write(bench, 1, 0)
    write(bench, 2, 0)
    end(bench, 1, commit=False)
    end(bench, 2, commit=False)
    bench.log.truncate_to(3)
    bench.commit()
    assert bench.log.last_stable_offset == 1
    assert bench.log.producers.ongoing == {1: 2}
    assert [a.producer_id for a in bench.log.aborted_transactions(0, 3)] == [1]
    end(bench, 2, commit=True)
    bench.commit()
    assert [a.producer_id for a in bench.log.aborted_transactions(0, 4)] == [1]


def test_unverified_transaction_is_rejected_when_verification_is_enabled(bench: LogHarness) -> None:
    bench.configure(verify_transactions=True)
    data = bytes(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=3, transactional=True))
    assert bench.try_append(bytearray(data)).error is ErrorCode.INVALID_TXN_STATE
    guard = bench.log.producers.start_verification(1, 0, 3, 0)
    assert guard is not None
    assert bench.log.producers.start_verification(1, 0, 5, 0) is guard
    bench.append(bytearray(data), verification=guard)
    assert bench.log.producers.start_verification(1, 0, 4, 0) is None, "an open transaction needs no verification"
    write(bench, 1, 4)
    end(bench, 1, commit=True)
    stale = batch(b"a", producer_id=1, producer_epoch=0, base_sequence=5, transactional=True)
    assert bench.try_append(stale, verification=guard).error is ErrorCode.INVALID_TXN_STATE


def test_a_later_batch_may_not_overtake_one_that_waits_for_verification(bench: LogHarness) -> None:
    bench.configure(verify_transactions=True)
    guard = bench.log.producers.start_verification(1, 0, 3, 0)
    bench.log.producers.start_verification(1, 0, 4, 0)
    later = batch(b"b", producer_id=1, producer_epoch=0, base_sequence=4, transactional=True)
    assert bench.try_append(later, verification=guard).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def test_transaction_version_2_requires_sequence_0_in_each_transaction(bench: LogHarness) -> None:
    bench.configure(verify_transactions=True)
    states = bench.log.producers
    guard = states.start_verification(1, 0, 2, 0, bumped=True)
    lost = batch(b"c", producer_id=1, producer_epoch=0, base_sequence=2, transactional=True)
    assert bench.try_append(lost, verification=guard).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    first = batch(b"a", b"b", producer_id=1, producer_epoch=0, base_sequence=0, transactional=True)
    assert states.start_verification(1, 0, 0, 0, bumped=True) is guard
    bench.append(first, verification=guard)
    end(bench, 1, epoch=1, commit=True, transaction_version=2)
    assert states.start_verification(1, 1, 0, 0, bumped=True) is not None, "each transaction needs its own verification"


def test_late_marker_keeps_the_verification_of_the_next_transaction(bench: LogHarness) -> None:
    bench.configure(verify_transactions=True)
    states = bench.log.producers
    write(bench, 1, 0, verification=states.start_verification(1, 0, 0, 0, bumped=True))
    guard = states.start_verification(1, 1, 0, 0, bumped=True)
    end(bench, 1, epoch=1, commit=True, transaction_version=2)
    write(bench, 1, 0, epoch=1, verification=guard)
    end(bench, 1, epoch=2, commit=False, transaction_version=2)
    assert [a.first_offset for a in bench.log.aborted_transactions(0, 4)] == [2]


def test_a_marker_may_be_written_again_until_the_next_transaction_has_begun(bench: LogHarness) -> None:
    write(bench, 1, 0)
    for _ in range(2):
        end(bench, 1, epoch=1, commit=True, transaction_version=2)
    write(bench, 1, 0, epoch=1)
    again = marker(commit=True, producer_id=1, producer_epoch=1)
    rejected = bench.try_append(again, origin="coordinator", transaction_version=2)
    assert rejected.error is ErrorCode.INVALID_PRODUCER_EPOCH
    assert bench.log.producers.ongoing == {3: 1}


def test_read_preloads_exactly_the_transaction_indexes_that_it_needs(bench: LogHarness) -> None:
    write(bench, 1, 0)
    write(bench, 2, 0)
    end(bench, 2, commit=False)
    bench.log.roll()
    end(bench, 1, commit=False)
    bench.log.roll()
    write(bench, 3, 0)
    end(bench, 3, commit=False)
    bench.log.roll()
    log = bench.restart()
    log.segments[0].txn_index.preload()
    result = bench.read(0)
    assert log.preload_aborted(0, result)() is result
    assert [segment.txn_index.needs_load for segment in log.segments[:3]] == [False, False, True]
    assert log.preload_aborted(0, result) is None
    assert [aborted.producer_id for aborted in log.aborted_transactions(0, result.next_offset)] == [2, 1]


def test_each_marker_of_an_append_ends_the_verification_of_its_own_producer(bench: LogHarness) -> None:
    for producer_id in (1, 2, 3):
        bench.log.producers.start_verification(producer_id, 0, 0, 0)
    bench.append(marker(commit=False, producer_id=1) + marker(commit=False, producer_id=3), origin="coordinator")
    assert list(bench.log.producers.verifications) == [2]


@pytest.mark.parametrize("source", ["leader", "follower", "snapshot", "recovery"])
def test_oldest_transaction_holds_the_last_stable_offset_whichever_producer_came_first(
    bench: LogHarness, source: str
) -> None:
    bench.append()  # 0
    write(bench, 1, 0)  # 1
    write(bench, 2, 0)  # 2
    write(bench, 3, 0)  # 3
    bench.append(marker(commit=False, producer_id=3) + marker(commit=False, producer_id=1), origin="coordinator")
    write(bench, 1, 1)  # 6
    if source == "follower":
        records = bytes(bench.read(0).records)
        bench.log.truncate_to(0)
        bench.follow(records)
    elif source == "snapshot":
        bench.restart()
    elif source == "recovery":
        bench.reopen()
    bench.commit()
    assert bench.log.last_stable_offset == 2
    assert [aborted.as_tuple() for aborted in bench.log.aborted_transactions(0, 7)] == [(3, 3, 4, 1), (1, 1, 5, 2)]


def test_last_stable_offset_waits_for_the_oldest_of_two_unreplicated_transactions(bench: LogHarness) -> None:
    for producer_id in (1, 2):
        write(bench, producer_id, 0)
    for producer_id in (2, 1):
        end(bench, producer_id, commit=True)
    for high_watermark, stable in ((2, 0), (3, 0), (4, 4)):
        bench.log.update_high_watermark(high_watermark)
        assert bench.log.last_stable_offset == stable
