"""Decide which requests are large enough to be decoded in a worker thread.

Most messages take 20 to 40 µs per KiB to decode. Produce requests take about 1 µs per partition regardless of size.
"""

from __future__ import annotations

from typing import Final

from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.primitives import decode_unsigned_varint
from blumfeld.protocol.versions import PRODUCE_TOPIC_ID_VERSION

LARGE_REQUEST_BYTES: Final = 64 << 10
"""The size above which a request is decoded in a worker thread.

A Produce request is decoded there only if it also has more than `MANY_PARTITIONS` partitions.
"""
MANY_PARTITIONS: Final = 1000

_FLEXIBLE: Final = 9
_ACKS_AND_TIMEOUT_BYTES: Final = 6
_UUID_BYTES: Final = 16


def is_slow_to_decode(key: int, version: int, body: memoryview) -> bool:
    """Return whether a large request must be decoded in a worker thread to avoid blocking the event loop.

    This is true of every large request except a Produce request with at most `MANY_PARTITIONS` partitions.
    """
    if key != ApiKey.PRODUCE:
        return True
    try:
        return _partitions(body, version) > MANY_PARTITIONS
    except ProtocolError:
        return False  # the decoder reports the error


def produce_acks(body: memoryview, version: int) -> int:
    """Read the `acks` field from an encoded Produce request without decoding the whole request.

    Call this only after `is_slow_to_decode` has returned True for the request.
    """
    position = _after_string(body, 0, version)
    return int.from_bytes(body[position : position + 2], "big", signed=True)


def _partitions(body: memoryview, version: int) -> int:
    """Estimate the total number of partitions in an encoded Produce request.

    The estimate is the number of topics times the number of partitions listed for the first topic.
    """
    topics, position = _count(body, _after_string(body, 0, version) + _ACKS_AND_TIMEOUT_BYTES, version)
    position = position + _UUID_BYTES if version >= PRODUCE_TOPIC_ID_VERSION else _after_string(body, position, version)
    return topics * _count(body, position, version)[0]


def _after_string(body: memoryview, position: int, version: int) -> int:
    if version >= _FLEXIBLE:
        size, position = decode_unsigned_varint(body, position)
        return position + max(size - 1, 0)
    return position + 2 + max(int.from_bytes(body[position : position + 2], "big", signed=True), 0)


def _count(body: memoryview, position: int, version: int) -> tuple[int, int]:
    """Read an array length from an encoded request, and return it with the position of the first element."""
    if version >= _FLEXIBLE:
        size, position = decode_unsigned_varint(body, position)
        return size - 1, position
    return int.from_bytes(body[position : position + 4], "big", signed=True), position + 4
