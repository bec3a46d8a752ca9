"""The primitive types of the Kafka protocol, varint encoding and the text form of UUIDs.

Each field type is an alias of the Python type that holds its value.

Invariants:
- A `Uuid` is 16 raw bytes, so it is hashable and needs no conversion between the wire, the log and the metadata image.
- `Records` are never copied, so they keep the buffer type in which they arrived.
"""

from __future__ import annotations

from base64 import b64decode, urlsafe_b64encode
from typing import Final, TypeAlias

from blumfeld.protocol.errors import ProtocolError

Buffer: TypeAlias = bytes | bytearray | memoryview

Bool: TypeAlias = bool
Int8: TypeAlias = int
Int16: TypeAlias = int
Int32: TypeAlias = int
Int64: TypeAlias = int
UInt16: TypeAlias = int
UInt32: TypeAlias = int
Float64: TypeAlias = float
String: TypeAlias = str
Bytes: TypeAlias = bytes
Uuid: TypeAlias = bytes
Records: TypeAlias = Buffer
Array = list

ZERO_UUID: Final[Uuid] = bytes(16)
"""The UUID that means "no id", like Kafka's `Uuid.ZERO_UUID`."""

NO_LEADER: Final = -1
"""The leader ID of a partition or quorum whose leader is missing or unknown."""

MAX_ELEMENTS: Final = 1_000_000
"""The maximum number of structs, strings and tagged fields in one message.

A two-byte element becomes an object of at least 60 bytes, so without a limit a 100 MiB request could take gigabytes.
"""
MAX_STRING_BYTES: Final = 32767
MAX_COPIED_RECORDS_BYTES: Final = 4096
"""The size above which an encoder returns records as a separate part instead of copying them."""


def uuid_to_text(uuid: Uuid) -> str:
    """Format a UUID as Kafka does, in 22 characters of URL-safe base64."""
    return urlsafe_b64encode(uuid)[:22].decode("ascii")


def uuid_from_text(text: str) -> Uuid:
    """Parse a UUID in the format of `uuid_to_text`. Raises ValueError if the text is malformed."""
    if len(text) != 22:
        raise ValueError(f"not a UUID in base64: {text!r} has {len(text)} characters instead of 22")
    try:
        uuid = b64decode(text.replace("-", "+").replace("_", "/") + "==")  # `urlsafe_b64decode` warns of + and /
    except ValueError as error:
        raise ValueError(f"not a UUID in base64: {text!r}") from error
    if len(uuid) != 16 or uuid_to_text(uuid) != text:
        raise ValueError(f"not a UUID in base64: {text!r}")
    return uuid


def encode_unsigned_varint(value: int) -> bytes:
    """Encode an unsigned 32-bit integer as a varint: seven bits per byte, least significant first (KIP-482)."""
    if value < 0x80:
        return bytes((value,))
    encoded = bytearray()
    while value > 0x7F:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def decode_unsigned_varint(buffer: Buffer, position: int) -> tuple[int, int]:
    """Decode the unsigned varint at `position`, and return it with the next position.

    Raises ProtocolError if the varint is truncated or exceeds 32 bits.
    """
    value = 0
    try:
        for shift in (0, 7, 14, 21, 28):
            byte = buffer[position]
            position += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                if value > 0xFFFFFFFF:
                    break
                return value, position
    except IndexError:
        raise ProtocolError("a varint is truncated") from None
    raise ProtocolError("a varint has more than 32 bits")


def encode_varint(value: int) -> bytes:
    """Encode a signed integer of up to 64 bits as a zigzag varint, the format that records use."""
    value = (value << 1) ^ (value >> 63)
    if value < 0x80:
        return bytes((value,))
    encoded = bytearray()
    while value > 0x7F:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def decode_varint(buffer: Buffer, position: int) -> tuple[int, int]:
    """Decode the 32-bit zigzag varint at `position`, and return it with the next position."""
    try:
        raw = buffer[position]
        if raw < 0x80:
            position += 1
        else:
            second = buffer[position + 1]
            if second < 0x80:
                raw += (second << 7) - 0x80
                position += 2
            else:
                raw, position = decode_unsigned_varint(buffer, position)
    except IndexError:
        raise ProtocolError("a varint is truncated") from None
    return (raw >> 1) ^ -(raw & 1), position


def decode_varlong(buffer: Buffer, position: int) -> tuple[int, int]:
    """Decode the 64-bit zigzag varint at `position`, and return it with the next position."""
    value = 0
    try:
        for shift in range(0, 70, 7):
            byte = buffer[position]
            position += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                if value > 0xFFFFFFFFFFFFFFFF:
                    break
                return (value >> 1) ^ -(value & 1), position
    except IndexError:
        raise ProtocolError("a varint is truncated") from None
    raise ProtocolError("a varint has more than 64 bits")


def read_tagged_fields(data: Buffer, position: int, count: int) -> tuple[dict[int, bytes], int]:
    """Read `count` tagged fields (KIP-482). Return a dict from tag to raw bytes, and the position after the fields.

    If the last field is truncated, the returned position is beyond the end of the data. The caller must check for that.
    """
    fields = {}
    for _ in range(count):
        tag, position = decode_unsigned_varint(data, position)
        size, position = decode_unsigned_varint(data, position)
        fields[tag] = bytes(data[position : position + size])
        position += size
    return fields, position
