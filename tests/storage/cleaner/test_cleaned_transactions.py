"""Tracking of aborted batches and removable transaction markers during compaction."""

from __future__ import annotations

from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.records import Record, build_batch, end_transaction_batch
from blumfeld.storage.cleaner.cleaned_transactions import CleanedTransactions
from blumfeld.storage.log.results import AbortedTransaction


def data(offset: int, producer_id: int, *, transactional: bool = True) -> RecordBatch:
    return RecordBatch(
        build_batch(
            [Record(offset, 0, b"k", b"v")],
            base_offset=offset,
            producer_id=producer_id,
            producer_epoch=0,
            base_sequence=0,
            transactional=transactional,
        )
    )


def marker(offset: int, producer_id: int, *, commit: bool) -> RecordBatch:
    return RecordBatch(
        end_transaction_batch(
            commit=commit,
            base_offset=offset,
            timestamp=0,
            leader_epoch=0,
            producer_id=producer_id,
            producer_epoch=0,
            coordinator_epoch=0,
        )
    )


def test_an_aborted_transaction_among_others() -> None:
    aborted = AbortedTransaction(1, 0, 5, 6)
    transactions = CleanedTransactions([aborted])
    assert transactions.on_data_batch(data(0, 1))
    assert not transactions.on_data_batch(data(1, 2))
    assert not transactions.on_data_batch(data(2, 1, transactional=False))
    assert transactions.on_data_batch(data(3, 1))
    assert not transactions.on_control_batch(marker(4, 2, commit=True)), "the transaction still has data"
    assert not transactions.on_control_batch(marker(5, 1, commit=False)), "the transaction still has data"
    assert transactions.kept == [aborted]


def test_markers_without_data_are_removable() -> None:
    transactions = CleanedTransactions([AbortedTransaction(1, 0, 5, 6)])
    assert transactions.on_control_batch(marker(4, 2, commit=True))
    assert transactions.on_control_batch(marker(5, 1, commit=False))
    assert transactions.kept == []


def test_consecutive_transactions_of_one_producer() -> None:
    second = AbortedTransaction(1, 2, 3, 4)
    transactions = CleanedTransactions([second])
    assert not transactions.on_data_batch(data(0, 1))
    assert not transactions.on_control_batch(marker(1, 1, commit=True))
    assert transactions.on_data_batch(data(2, 1))
    assert not transactions.on_control_batch(marker(3, 1, commit=False))
    assert not transactions.on_data_batch(data(4, 1))
    assert not transactions.on_control_batch(marker(5, 1, commit=True))
    assert transactions.kept == [second]


def test_empty_marker_batch_is_removable() -> None:
    batch = marker(5, 1, commit=True)
    batch.record_count = 0
    assert CleanedTransactions([]).on_control_batch(batch)


def test_aborted_transaction_ends_even_if_its_marker_is_missing() -> None:
    later = AbortedTransaction(1, 8, 9, 10)
    transactions = CleanedTransactions([AbortedTransaction(1, 0, 3, 4), later])
    assert transactions.on_data_batch(data(2, 1))
    assert not transactions.on_data_batch(data(5, 1)), "this batch belongs to a committed transaction"
    assert not transactions.on_control_batch(marker(6, 1, commit=True))
    assert transactions.on_data_batch(data(8, 1))
    assert not transactions.on_control_batch(marker(9, 1, commit=False))
    assert transactions.kept == [later]


def test_an_aborted_transaction_inside_another():
    """A transaction index is in the order of the markers, not of the first offsets."""
    inner, outer = AbortedTransaction(2, 1, 2, 0), AbortedTransaction(1, 0, 3, 4)
    transactions = CleanedTransactions([inner, outer])
    assert transactions.on_data_batch(data(0, 1))
    assert transactions.on_data_batch(data(1, 2))


def test_pass_can_begin_within_two_aborted_transactions() -> None:
    transactions = CleanedTransactions([AbortedTransaction(1, 0, 7, 1), AbortedTransaction(2, 1, 8, 9)])
    assert transactions.on_data_batch(data(5, 2))
    assert transactions.on_data_batch(data(6, 1))
