"""Build the record batch that a share group writes to its dead letter queue (KIP-1191). This module does no I/O.

Invariant: a batch covers a prefix of the requested offsets, and at least one of them, so the writer always advances.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.protocol.batch import HEADER_SIZE, CorruptBatch, iterate_batches
from blumfeld.protocol.dead_letters import OVER_LIMIT, REJECTED, Origin
from blumfeld.protocol.records import Record, build_batch, read_records

if TYPE_CHECKING:
    from blumfeld.broker.share.delivery_state import DeadLetters
    from blumfeld.protocol.primitives import Buffer

BATCH_BYTES: Final = 1 << 20
"""The size above which a batch gets no further record."""
_RECORD_OVERHEAD: Final = 64
"""An upper bound on the bytes of a record's lengths, deltas and attributes, including the lengths of its headers."""


class Source(NamedTuple):
    """The share-partition that dead letters come from."""

    group_id: str
    topic: str
    partition: int


class Originals(NamedTuple):
    """The log's record batches from the first dead letter up to `next_offset`, to copy keys and values from."""

    records: Buffer
    next_offset: int


class DeadLetterBatch(NamedTuple):
    """An encoded batch for the dead letters up to `last_offset`."""

    data: bytes
    last_offset: int
    offsets: list[int]
    """The source offset of each record in the batch."""
    not_copied: int
    """The number of records whose key and value are omitted although the group copies records."""


def build_dead_letter_batch(
    source: Source,
    letters: Sequence[DeadLetters],
    originals: Originals | None,
    max_bytes: int,
    now_ms: int,
    batch_bytes: int = BATCH_BYTES,
    refused: Container[int] = (),
) -> DeadLetterBatch:
    """Build one batch for as many of the dead letters as fit in `batch_bytes`.

    A record has only headers if `originals` is None or lacks it, or if its copy would exceed `max_bytes`, the queue's
    `max.message.bytes`. The batch covers the offsets in `refused` but has no records for them, so it can be empty.
    """
    records: list[Record] = []
    offsets: list[int] = []
    size, last_offset, not_copied = HEADER_SIZE, -1, 0
    for origin, original in _with_originals(source, letters, originals):
        if origin.offset in refused:
            last_offset = origin.offset
            continue
        record = Record(len(records), now_ms, None, None, origin.headers())
        if original is not None:
            copy = record._replace(key=original.key, value=original.value)
            if _fits_alone(copy, max_bytes):
                record = copy
            else:
                original = None
        size += _max_size(record)
        if records and size > min(max_bytes, batch_bytes):
            break
        records.append(record)
        offsets.append(origin.offset)
        last_offset = origin.offset
        not_copied += originals is not None and original is None
    return DeadLetterBatch(build_batch(records) if records else b"", last_offset, offsets, not_copied)


def _with_originals(
    source: Source, letters: Sequence[DeadLetters], originals: Originals | None
) -> Iterator[tuple[Origin, Record | None]]:
    """Yield each dead letter's origin and original record, up to the end of `originals`."""
    stored = iter(()) if originals is None else _records_of(originals.records, letters)
    original = next(stored, None)
    for first, last, deliveries, is_rejected in letters:
        cause = REJECTED if is_rejected else OVER_LIMIT
        for offset in range(first, last + 1):
            if originals is not None and offset >= originals.next_offset:
                return
            while original is not None and original.offset < offset:
                original = next(stored, None)
            origin = Origin(source.topic, source.partition, offset, source.group_id, deliveries, cause)
            yield origin, original if original is not None and original.offset == offset else None


def _records_of(data: Buffer, letters: Sequence[DeadLetters]) -> Iterator[Record]:
    """Yield the records of the batches that contain dead letters."""
    index = 0
    for batch in iterate_batches(data):
        while letters[index].last < batch.base_offset:
            index += 1
            if index == len(letters):
                return
        if letters[index].first <= batch.last_offset and not batch.is_control:
            # An unreadable batch is a likely cause of failed deliveries. Its dead letters are reported as not copied.
            with suppress(CorruptBatch):
                yield from read_records(batch)


def _fits_alone(record: Record, max_bytes: int) -> bool:
    if HEADER_SIZE + _max_size(record) <= max_bytes:
        return True
    return len(record.value or b"") <= max_bytes and len(build_batch([record._replace(offset=0)])) <= max_bytes


def _max_size(record: Record) -> int:
    headers = sum(len(key) + len(value or b"") for key, value in record.headers)
    return _RECORD_OVERHEAD + len(record.key or b"") + len(record.value or b"") + headers
