"""Tests the record batches that share groups write to their dead letter queues."""

from __future__ import annotations

from blumfeld.broker.share.dead_letter_batch import BATCH_BYTES, Originals, Source, build_dead_letter_batch
from blumfeld.broker.share.delivery_state import DeadLetters
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.dead_letters import OVER_LIMIT, Origin
from blumfeld.protocol.records import Header, Record, build_batch, read_records

SOURCE = Source("workers", "jobs", 3)


def log(values: dict[int, bytes]) -> Originals:
    records = [Record(offset, 1, b"key", value, (Header("trace", b"7"),)) for offset, value in values.items()]
    return Originals(build_batch(records, base_offset=min(values), codec=Codec.GZIP), max(values) + 1)


def build(letters, originals, max_bytes=BATCH_BYTES):
    batch = build_dead_letter_batch(SOURCE, letters, originals, max_bytes, 99)
    assert len(batch.data) <= max_bytes
    return batch, list(read_records(RecordBatch(batch.data)))


def test_record_has_only_headers_by_default() -> None:
    batch, [record] = build([DeadLetters(12, 12, 5, False)], None)
    assert (record.timestamp, record.key, record.value, batch.not_copied) == (99, None, None, 0)
    assert [value for _, value in record.headers][:5] == [b"jobs", b"3", b"12", b"workers", b"5"]
    assert Origin.from_headers(record.headers) == Origin("jobs", 3, 12, "workers", 5, OVER_LIMIT)


def test_malformed_headers_are_not_an_origin() -> None:
    headers = Origin("jobs", 3, 12, "workers", 5, OVER_LIMIT).headers()
    for name, value in (("topic", b"../x"), ("offset", b"9" * 5_000), ("partition", b"-1"), ("group", None)):
        assert Origin.from_headers([*headers, (f"__dlq.errors.{name}", value)]) is None


def test_batch_ends_with_the_originals_and_reports_missing_ones() -> None:
    letters = [DeadLetters(1, 2, 1, True), DeadLetters(4, 9, 1, True)]
    batch, records = build(letters, log({0: b"a", 1: b"b", 3: b"d", 4: b"e"}))
    assert [record.value for record in records] == [b"b", None, b"e"]
    assert (batch.last_offset, batch.not_copied) == (4, 1)


def test_record_is_copied_exactly_if_it_fits_the_queue() -> None:
    letters, originals = [DeadLetters(0, 1, 1, True)], log({0: b"x" * 5_000, 1: b"y" * 5_000})
    size = len(build(letters[:1], originals, 6_000)[0].data)
    assert [record.value for record in build(letters, originals, size)[1]] == [b"x" * 5_000]
    batch, records = build(letters, originals, size - 1)
    assert ([record.value for record in records], batch.not_copied) == ([None, None], 2)


def test_unreadable_original_is_queued_without_a_copy() -> None:
    originals = log({0: b"a"})
    batch, [record] = build([DeadLetters(0, 0, 1, True)], Originals(bytes(originals.records[:-9]) + bytes(9), 1))
    assert (record.value, batch.not_copied) == (None, 1)


def test_huge_offset_range_gives_a_bounded_batch() -> None:
    batch, records = build([DeadLetters(0, 2**31, 1, True)], None, 10_000)
    assert batch.last_offset == len(records) - 1 > 10


def test_records_are_copied_from_every_batch_that_has_a_dead_letter() -> None:
    data = b"".join(log({offset: b"%d" % offset}).records for offset in range(8))
    letters = [DeadLetters(1, 2, 1, True), DeadLetters(4, 4, 5, False), DeadLetters(6, 6, 1, True)]
    batch, records = build(letters, Originals(data, 8))
    assert [record.value for record in records] == [b"1", b"2", b"4", b"6"]
    assert batch.offsets == [1, 2, 4, 6]
