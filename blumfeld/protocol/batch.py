"""A zero-copy view of a v2 record batch, for reading its header, checking its CRC and patching it in place.

This module handles only the 61-byte header (KIP-98), which is all that a typical fetch needs. The records of a produced
batch are checked by `storage/log/record_validator.py`, and `records.py` decodes records.

Invariants:
- A `RecordBatch` lies entirely inside its buffer and has magic 2. The caller must validate its CRC, counts and offsets.
- The CRC covers the bytes from the attributes to the end, so the base offset and leader epoch can be patched without
  recomputing it.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct, pack_into
from struct import error as struct_error
from typing import Final

from blumfeld.kernel import mypyc_attr
from blumfeld.protocol.checksum import crc32c
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.primitives import Buffer

HEADER: Final = Struct(">qiibIhiqqqhii")
"""The struct that unpacks a whole batch header.

Code that scans many batches uses it to avoid creating `RecordBatch` objects.
"""
_PREFIX: Final = Struct(">qi")

# Indexes into the tuple that `HEADER` unpacks. A named tuple would cost an extra object for every batch.
BASE_OFFSET: Final = 0
BATCH_LENGTH: Final = 1
LEADER_EPOCH: Final = 2
MAGIC_BYTE: Final = 3
CRC: Final = 4
ATTRIBUTES: Final = 5
LAST_OFFSET_DELTA: Final = 6
BASE_TIMESTAMP: Final = 7
MAX_TIMESTAMP: Final = 8
PRODUCER_ID: Final = 9
PRODUCER_EPOCH: Final = 10
BASE_SEQUENCE: Final = 11
RECORD_COUNT: Final = 12

HEADER_SIZE: Final = HEADER.size
"""The number of bytes in a batch before its records."""
PREFIX_SIZE: Final = _PREFIX.size
"""The size of the base offset and length fields, which the batch's length field does not count."""
MAGIC: Final = 2

# The byte positions of header fields within a batch.
LENGTH_AT: Final = 8
LEADER_EPOCH_AT: Final = 12
MAGIC_AT: Final = 16
CRC_AT: Final = 17
ATTRIBUTES_AT: Final = 21
CODEC_AT: Final = 22  # the low byte of the attributes
LAST_OFFSET_DELTA_AT: Final = 23
MAX_TIMESTAMP_AT: Final = 35
PRODUCER_ID_AT: Final = 43

CODEC_MASK: Final = 0x07
APPEND_TIME_FLAG: Final = 0x08
TRANSACTIONAL_FLAG: Final = 0x10
CONTROL_FLAG: Final = 0x20
DELETE_HORIZON_FLAG: Final = 0x40

NO_PRODUCER_ID: Final = -1
NO_SEQUENCE: Final = -1
_MAX_SEQUENCE: Final = 0x7FFFFFFF


@mypyc_attr(native_class=False)
class CorruptBatch(ProtocolError):
    """The bytes are not a valid record batch, because they are truncated or corrupt."""


@mypyc_attr(native_class=False)
class UnsupportedMagic(CorruptBatch):
    """The records use a message format other than magic 2."""


class RecordBatch:
    """A view of the record batch at `position` in `buffer`, with its header fields parsed."""

    __slots__ = (
        "attributes",
        "base_offset",
        "base_sequence",
        "base_timestamp",
        "buffer",
        "crc",
        "last_offset_delta",
        "leader_epoch",
        "length",
        "magic",
        "max_timestamp",
        "position",
        "producer_epoch",
        "producer_id",
        "record_count",
    )

    buffer: Buffer
    position: int
    base_offset: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int
    length: int
    """The size of the whole batch in bytes, including the 12-byte offset and length prefix."""
    base_timestamp: int
    """The timestamp of the first record in milliseconds, or the delete horizon if the batch has one."""

    def __init__(self, buffer: Buffer, position: int = 0) -> None:
        """Parse the header. Raises CorruptBatch unless a complete batch with magic 2 starts at `position`."""
        self.buffer = buffer
        self.position = position
        try:
            (
                self.base_offset,
                length,
                self.leader_epoch,
                self.magic,
                self.crc,
                self.attributes,
                self.last_offset_delta,
                self.base_timestamp,
                self.max_timestamp,
                self.producer_id,
                self.producer_epoch,
                self.base_sequence,
                self.record_count,
            ) = HEADER.unpack_from(buffer, position)
        except struct_error:
            raise _header_error(buffer, position) from None
        self.length = length = length + PREFIX_SIZE
        if self.magic != MAGIC:
            raise UnsupportedMagic(f"record format {self.magic} is not supported; expected format {MAGIC}")
        if length < HEADER_SIZE:
            raise CorruptBatch(f"invalid batch length: {length} bytes is less than the size of a batch header")
        if length > len(buffer) - position:
            raise CorruptBatch(f"a batch of {length} bytes is truncated: {len(buffer) - position} bytes are present")

    def __repr__(self) -> str:
        return (
            f"RecordBatch({self.base_offset}…{self.last_offset}, {self.record_count} records, "
            f"{self.length} bytes, epoch {self.leader_epoch}, attributes {self.attributes:#x})"
        )

    @property
    def view(self) -> memoryview:
        """A zero-copy view of the whole batch."""
        return memoryview(self.buffer)[self.position : self.position + self.length]

    @property
    def payload(self) -> memoryview:
        """A zero-copy view of the encoded records, which are compressed if `codec` is not 0."""
        return memoryview(self.buffer)[self.position + HEADER_SIZE : self.position + self.length]

    @property
    def last_offset(self) -> int:
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        return self.base_offset + self.last_offset_delta + 1

    @property
    def last_sequence(self) -> int:
        """The sequence number of the last record. Sequence numbers wrap to 0 after 2³¹−1."""
        if self.base_sequence == NO_SEQUENCE:
            return NO_SEQUENCE
        return (self.base_sequence + self.last_offset_delta) & _MAX_SEQUENCE

    @property
    def codec(self) -> int:
        """The compression codec ID from the batch's attributes. It is not checked against `compression.Codec`."""
        return self.attributes & CODEC_MASK

    @property
    def timestamp_type(self) -> int:
        """The timestamp type: 0 for CreateTime, 1 for LogAppendTime."""
        return (self.attributes & APPEND_TIME_FLAG) >> 3

    @property
    def is_transactional(self) -> bool:
        return self.attributes & TRANSACTIONAL_FLAG != 0

    @property
    def is_control(self) -> bool:
        return self.attributes & CONTROL_FLAG != 0

    @property
    def has_producer_id(self) -> bool:
        """Whether an idempotent or transactional producer wrote the batch."""
        return self.producer_id != NO_PRODUCER_ID

    @property
    def delete_horizon(self) -> int | None:
        """The time (Unix ms) after which compaction may remove the batch's tombstones or transaction markers.

        This is None if the batch has no delete horizon (KIP-534).
        """
        return self.base_timestamp if self.attributes & DELETE_HORIZON_FLAG else None

    def is_valid_crc(self) -> bool:
        """Return whether the stored CRC matches the batch's contents."""
        return crc32c(self.view[ATTRIBUTES_AT:]) == self.crc


def iterate_batches(buffer: Buffer, position: int = 0, *, torn_tail: bool = False) -> Iterator[RecordBatch]:
    """Yield the record batches in `buffer`, starting at `position`. Raises CorruptBatch for an invalid batch.

    If `torn_tail` is true, an incomplete last batch ends the iteration without an error. Use this for a fetch response,
    which may end in the middle of a batch.
    """
    end = len(buffer)
    while position < end:
        if torn_tail and is_torn(buffer, position):
            return
        batch = RecordBatch(buffer, position)
        yield batch
        position += batch.length


def is_torn(buffer: Buffer, position: int = 0) -> bool:
    """Return whether the batch at `position` extends beyond the end of the buffer."""
    available = len(buffer) - position
    if available < PREFIX_SIZE:
        return True
    length: int = _PREFIX.unpack_from(buffer, position)[1]
    return available < length + PREFIX_SIZE


def set_offset_and_epoch(
    buffer: bytearray | memoryview, base_offset: int, leader_epoch: int, position: int = 0
) -> None:
    """Set the base offset and leader epoch of the batch at `position`, as a leader does. The CRC stays valid."""
    pack_into(">q", buffer, position, base_offset)
    pack_into(">i", buffer, position + PREFIX_SIZE, leader_epoch)


def set_append_time(buffer: bytearray | memoryview, timestamp_ms: int, position: int = 0) -> None:
    """Store `timestamp_ms` as the append time of the batch at `position`.

    The batch's timestamp type becomes LogAppendTime, and its CRC is updated.
    """
    attributes = RecordBatch(buffer, position).attributes | APPEND_TIME_FLAG
    _set_times(buffer, attributes, timestamp_ms, position)


def set_max_timestamp(buffer: bytearray | memoryview, timestamp_ms: int, position: int = 0) -> None:
    """Store `timestamp_ms` as the maximum timestamp of the batch at `position`.

    The batch's timestamp type becomes CreateTime, and its CRC is updated.
    """
    attributes = RecordBatch(buffer, position).attributes & ~APPEND_TIME_FLAG
    _set_times(buffer, attributes, timestamp_ms, position)


def _set_times(buffer: bytearray | memoryview, attributes: int, timestamp_ms: int, position: int) -> None:
    pack_into(">h", buffer, position + ATTRIBUTES_AT, attributes)
    pack_into(">q", buffer, position + MAX_TIMESTAMP_AT, timestamp_ms)
    batch = RecordBatch(buffer, position)
    pack_into(">I", buffer, position + CRC_AT, crc32c(batch.view[ATTRIBUTES_AT:]))


def _header_error(buffer: Buffer, position: int) -> CorruptBatch:
    available = len(buffer) - position
    if available > MAGIC_AT and buffer[position + MAGIC_AT] != MAGIC:
        return UnsupportedMagic(
            f"record format {buffer[position + MAGIC_AT]} is not supported; expected format {MAGIC}"
        )
    return CorruptBatch(f"the batch header is truncated: only {available} bytes are present")
