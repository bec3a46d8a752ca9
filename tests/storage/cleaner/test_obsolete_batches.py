"""Compaction drops a batch unread only if it is complete, in order, outside a transaction and known to be obsolete."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from blumfeld.protocol.batch import HEADER_SIZE, PREFIX_SIZE, RecordBatch
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.cleaner.batch_filter import BatchFilter
from blumfeld.storage.cleaner.cleaned_transactions import CleanedTransactions
from blumfeld.storage.cleaner.offset_map import OffsetMap

OBSOLETE = range(10, 20)


def batch(first: int, count: int = 1, *, size: int = 1, **options: Any) -> bytes:
    records = [Record(first + index, 0, b"key", bytes(size)) for index in range(count)]
    return build_batch(records, base_offset=first, **options)


def with_length(data: bytes, length: int) -> bytes:
    return data[: PREFIX_SIZE - 4] + length.to_bytes(4, "big", signed=True) + data[PREFIX_SIZE:]


def drop(batches: list[bytes], next_offset: int = 0) -> tuple[SimpleNamespace, BatchFilter, list[int]]:
    """Drop from a chunk that has another batch before these, and in which offset 15 ends a producer's last batch."""
    round_ = BatchFilter(OffsetMap(1 << 10), CleanedTransactions([]), {}, upper=99, now_ms=0, delete_retention_ms=0)
    round_.obsolete = OBSOLETE
    reader: Any = SimpleNamespace(chunk=b"".join([batch(0), *batches]), position=len(batch(0)), next_offset=next_offset)
    progress: list[int] = []
    round_._drop_obsolete(reader, {15}, progress.append)
    reader.position -= len(batch(0))
    return reader, round_, progress


@pytest.mark.parametrize(
    ("following", "records"),
    [
        pytest.param(batch(12), 1, id="the next offset"),
        pytest.param(batch(17, 3), 3, id="up to the last obsolete offset"),
        pytest.param(batch(15, 2), 2, id="past a retained offset"),
        pytest.param(build_batch([], base_offset=12, last_offset=13, max_timestamp=0), 0, id="empty"),
        pytest.param(batch(11), None, id="overlapping"),
        pytest.param(batch(18, 3), None, id="partly live"),
        pytest.param(batch(14, 2), None, id="retained"),
        pytest.param(batch(12, producer_id=1, transactional=True), None, id="transactional"),
        pytest.param(batch(12, control=True), None, id="control"),
        pytest.param(batch(12)[:-1], None, id="incomplete records"),
        pytest.param(batch(12)[: HEADER_SIZE - 1], None, id="incomplete header"),
        pytest.param(with_length(batch(12), -PREFIX_SIZE), None, id="no length"),
    ],
)
def test_the_drop_stops_at_the_first_batch_that_needs_a_closer_look(following: bytes, records: int | None) -> None:
    batches = [batch(10, 2), following]
    reader, round_, progress = drop(batches)
    dropped = batches[: 1 if records is None else 2]
    assert [reader.position] == progress == [sum(map(len, dropped))]
    assert reader.next_offset == RecordBatch(dropped[-1]).next_offset
    assert (round_.records_read, round_.small_records_dropped) == (2 + (records or 0),) * 2


@pytest.mark.parametrize(("first", "next_offset"), [(9, 0), (11, 12)])
def test_nothing_is_dropped_below_the_obsolete_offsets_or_the_previous_batch(first: int, next_offset: int) -> None:
    reader, round_, progress = drop([batch(first, 2), batch(13)], next_offset)
    assert (reader.position, reader.next_offset, round_.records_read, progress) == (0, next_offset, 0, [])


def test_the_records_of_an_obsolete_batch_are_not_read() -> None:
    _, round_, _ = drop([])
    unreadable = batch(10)[:-3] + b"\xff\xff\xff"
    reader = MagicMock(chunk=unreadable, position=0, next_offset=0)
    round_.clean_small(reader, set(), Mock(), Mock())
    assert (reader.position, round_.small_records_dropped) == (len(unreadable), 1)


def test_the_throttle_learns_of_every_64_kib() -> None:
    size = 2 * (32 << 10) - len(batch(10, size=32 << 10))
    assert drop([batch(10 + index, size=size) for index in range(5)])[2] == [64 << 10, 64 << 10, 32 << 10]
