"""Tests which batches of a log read a share group must not receive."""

from blumfeld.broker.share.log_reader import batches_in
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.log.results import AbortedTransaction


def test_each_aborted_transaction_hides_only_its_own_producers_batches_in_its_range():
    producers = {0: 7, 10: 8, 20: 9, 30: 7, 40: 8}
    log = b"".join(
        build_batch([Record(offset, 0, None, b"v")], base_offset=offset, producer_id=producer, transactional=True)
        for offset, producer in producers.items()
    )
    aborted = [AbortedTransaction(7, 0, 25, 10), AbortedTransaction(8, 40, 45, 46)]
    found = batches_in(log, 0, 99, aborted).found
    assert found.batches == [(offset, offset) for offset in producers]
    assert found.aborted == [(0, 0), (40, 40)]


def test_response_has_only_the_batches_with_acquired_records():
    log = [build_batch([Record(offset, 0, None, b"v")], base_offset=offset) for offset in range(6)]
    assert batches_in(b"".join(log), 0, 99, []).with_records(2, 3) == log[2] + log[3]
