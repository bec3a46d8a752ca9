"""Encoding of the records in coordinators' internal topics, and of other version-prefixed messages.

A record key is an int16 type followed by the key's fields, which are always encoded in version 0. A value is an int16
version followed by the value's fields, or null for a tombstone. Consumer subscriptions and principals use the same
format as values.

Invariant: as in Kafka, a record of an unknown type is skipped. It is assumed to come from a newer broker and to belong
to a kind of group that this broker does not support. A known type that cannot be decoded raises ProtocolError.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TypeVar

from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.primitives import Buffer
from blumfeld.protocol.schema import Message, Record

KEY_VERSION = 0

_Message = TypeVar("_Message", bound=Message)


def encode_versioned(message: Message, version: int) -> bytes:
    """Encode a message preceded by its int16 version."""
    return version.to_bytes(2, "big") + message.encode(version)


def decode_versioned(declaration: type[_Message], buffer: Buffer) -> _Message:
    """Decode a message that is preceded by its int16 version.

    Raises ProtocolError if the data is malformed or the version is unknown.
    """
    return declaration.decode(memoryview(buffer)[2:], _int16(buffer))


def encode_key(key: Record) -> bytes:
    """Encode a record key as its int16 type followed by its fields."""
    assert key.KEY is not None
    return key.KEY.to_bytes(2, "big") + key.encode(KEY_VERSION)


def encode_value(value: Record, version: int) -> bytes:
    """Encode a record value as its int16 version followed by its fields."""
    return encode_versioned(value, version)


class RecordTypes:
    """The key and value classes of one internal topic's records, by type number."""

    def __init__(self, types: Mapping[int, tuple[type[Record], type[Record]]]) -> None:
        self._types = types
        for number, (key, value) in types.items():
            assert key.KEY == value.KEY == number

    def __iter__(self) -> Iterator[tuple[type[Record], type[Record]]]:
        return iter(self._types.values())

    def decode_key(self, buffer: Buffer) -> Record | None:
        """Decode a record key, or return None if its type is unknown."""
        known = self._types.get(_int16(buffer))
        return known and known[0].decode(memoryview(buffer)[2:], KEY_VERSION)

    def decode_value(self, key: Record, buffer: Buffer) -> Record:
        """Decode the value that belongs to `key`. The record must not be a tombstone."""
        assert key.KEY is not None
        return decode_versioned(self._types[key.KEY][1], buffer)


def _int16(buffer: Buffer) -> int:
    if len(buffer) < 2:
        raise ProtocolError(f"the record has only {len(buffer)} bytes, so its type or version prefix is incomplete")
    return int.from_bytes(buffer[:2], "big", signed=True)
