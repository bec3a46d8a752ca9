"""A parser and an encoder of records that share no code with the kernel. They are those of Blumfeld 0.12.0."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from blumfeld.protocol.batch import CorruptBatch, RecordBatch
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.primitives import decode_varint, decode_varlong, encode_varint
from blumfeld.protocol.records import Header, Record

_NULL = 1
"""The zigzag varint encoding of the length -1, which means null."""


def read_records(batch: RecordBatch) -> Iterator[Record]:
    """Yield the records of an uncompressed batch. Raises CorruptBatch during iteration."""
    data = bytes(batch.payload)
    if not 0 <= batch.record_count <= len(data):
        raise CorruptBatch(f"invalid record count {batch.record_count} for {len(data)} bytes of record data")
    base_offset, base_timestamp = batch.base_offset, batch.base_timestamp
    append_time = batch.max_timestamp if batch.timestamp_type else None
    position, limit = 0, len(data)
    headers: tuple[Header, ...]
    # Integers are zigzag varints. For speed, non-negative values (bit 0 clear) of one byte (bit 7 clear) or of two
    # bytes are decoded inline. A length that overruns the record is detected at the record's end.
    try:
        for _ in range(batch.record_count):
            size = data[position]
            if not size & 0x81:
                size, position = size >> 1, position + 1
            elif not size & 1 and (second := data[position + 1]) < 0x80:
                size, position = (size >> 1) + (second - 1) * 64, position + 2
            else:
                size, position = decode_varint(data, position)
            end = position + size
            if not position < end <= limit:
                raise CorruptBatch(f"invalid record size {size} with {limit - position} bytes remaining")
            position += 1  # attributes: none are defined
            number = data[position]
            if number & 0x81:
                number, position = decode_varlong(data, position)
            else:
                number >>= 1
                position += 1
            timestamp = base_timestamp + number if append_time is None else append_time
            number = data[position]
            if not number & 0x81:
                number, position = number >> 1, position + 1
            elif not number & 1 and (second := data[position + 1]) < 0x80:
                number, position = (number >> 1) + (second - 1) * 64, position + 2
            else:
                number, position = decode_varint(data, position)
            if data[position] == _NULL:
                key, position = None, position + 1
            else:
                key, position = _read_bytes(data, position)
            value, position = _read_bytes(data, position)
            if data[position]:
                headers, position = _read_headers(data, position, end)
            else:
                headers, position = (), position + 1
            if position != end:
                raise CorruptBatch(f"a record declares {size} bytes, but its fields take {size + position - end}")
            yield Record(base_offset + number, timestamp, key, value, headers)
    except CorruptBatch:
        raise
    except (IndexError, ProtocolError) as error:
        raise CorruptBatch(f"{batch!r}: {error}") from error
    if position != len(data):
        raise CorruptBatch(f"{len(data) - position} extra bytes follow the batch's {batch.record_count} records")


def _read_bytes(data: bytes, position: int) -> tuple[bytes | None, int]:
    size = data[position]
    if not size & 0x81:
        size, position = size >> 1, position + 1
    elif not size & 1 and (second := data[position + 1]) < 0x80:
        size, position = (size >> 1) + (second - 1) * 64, position + 2
    else:
        size, position = decode_varint(data, position)
        if size < 0:
            if size != -1:
                raise CorruptBatch(f"a key or value has the invalid length {size}")
            return None, position
    end = position + size
    return data[position:end], end


def _read_headers(data: bytes, position: int, end: int) -> tuple[tuple[Header, ...], int]:
    count, position = decode_varint(data, position)
    if not 0 <= count <= end - position:
        raise CorruptBatch(f"invalid header count {count} with {end - position} bytes remaining in the record")
    headers = []
    for _ in range(count):
        key, position = _read_bytes(data, position)
        if key is None:
            raise CorruptBatch("a record header has a null key")
        value, position = _read_bytes(data, position)
        headers.append(Header(key.decode(errors="replace"), value))
    return tuple(headers), position


def encode_records(records: Sequence[Record], base_offset: int, base_timestamp: int) -> bytes:
    pieces: list[bytes] = []
    for offset, timestamp, key, value, headers in records:
        body = b"".join(
            (
                b"\0",
                encode_varint(timestamp - base_timestamp),
                encode_varint(offset - base_offset),
                b"\x01" if key is None else encode_varint(len(key)),
                key or b"",
                b"\x01" if value is None else encode_varint(len(value)),
                value or b"",
                _encode_headers(headers) if headers else b"\0",
            )
        )
        pieces += (encode_varint(len(body)), body)
    return b"".join(pieces)


def _encode_headers(headers: Sequence[Header]) -> bytes:
    pieces = [encode_varint(len(headers))]
    for name, value in headers:
        key = name.encode()
        pieces += (encode_varint(len(key)), key)
        pieces += (b"\x01",) if value is None else (encode_varint(len(value)), value)
    return b"".join(pieces)
