"""Iterates over the batches of a segment file, reading in large chunks.

The scan does not decode records. Only `scan_checked` checks CRCs.

Invariant: every yielded batch is complete, has magic 2 and ends at or before `end`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Protocol

from blumfeld.protocol.batch import (
    ATTRIBUTES_AT,
    BATCH_LENGTH,
    CRC,
    HEADER,
    HEADER_SIZE,
    MAGIC,
    MAGIC_BYTE,
    PREFIX_SIZE,
)
from blumfeld.protocol.checksum import crc32c

if TYPE_CHECKING:
    from blumfeld.env.disk import Buffer

CHUNK_BYTES = 1 << 20

HeaderFields = tuple[int, int, int, int, int, int, int, int, int, int, int, int, int]
"""The fields of a batch header, in file order.

They are: base offset, length, leader epoch, magic, CRC, attributes, last offset delta, base timestamp, max timestamp,
producer ID, producer epoch, base sequence and record count. The length excludes the first 12 bytes.
"""


class Readable(Protocol):
    """The part of the file interface that a segment scan needs."""

    def read_at(self, position: int, size: int) -> Buffer:
        """Read up to `size` bytes at `position`."""
        ...


class BadBatch(Exception):
    """The data at a file position is not a valid, complete batch."""

    def __init__(self, position: int, reason: str) -> None:
        super().__init__(f"at byte {position}: {reason}")
        self.position = position
        self.reason = reason


def scan(
    file: Readable, start: int, end: int, *, chunk_bytes: int = CHUNK_BYTES
) -> Iterator[tuple[int, HeaderFields, memoryview]]:
    """Yield (position, header, bytes) for each batch between the file positions `start` and `end`.

    Raises:
        BadBatch: The range contains an invalid or incomplete batch.
    """
    unpack = HEADER.unpack_from
    position = start
    while position < end:
        chunk = memoryview(file.read_at(position, min(chunk_bytes, end - position)))
        available = len(chunk)
        at = 0
        while available - at >= HEADER_SIZE:
            header = unpack(chunk, at)
            size = header[BATCH_LENGTH] + PREFIX_SIZE
            if size < HEADER_SIZE or header[MAGIC_BYTE] != MAGIC:
                raise BadBatch(position + at, f"invalid batch header (length {size}, magic {header[MAGIC_BYTE]})")
            if at + size > available:
                break
            yield position + at, header, chunk[at : at + size]
            at += size
        if at:
            position += at
            continue
        if available < HEADER_SIZE:
            raise BadBatch(position, f"incomplete batch header ({available} bytes)")
        size = unpack(chunk, 0)[BATCH_LENGTH] + PREFIX_SIZE
        if position + size > end or available < min(chunk_bytes, end - position):
            raise BadBatch(position, f"a batch of {size} bytes extends past the end of the file at byte {end}")
        whole = memoryview(file.read_at(position, size))
        if len(whole) < size:
            raise BadBatch(position, f"incomplete batch: expected {size} bytes but found {len(whole)}")
        yield position, unpack(whole, 0), whole
        position += size


def scan_checked(
    file: Readable, start: int, end: int, *, chunk_bytes: int = CHUNK_BYTES
) -> Iterator[tuple[int, HeaderFields, memoryview]]:
    """Yield the same batches as `scan`, but also raise `BadBatch` at a batch with a wrong CRC."""
    for position, header, data in scan(file, start, end, chunk_bytes=chunk_bytes):
        if crc32c(data[ATTRIBUTES_AT:]) != header[CRC]:
            raise BadBatch(position, "the CRC does not match")
        yield position, header, data
