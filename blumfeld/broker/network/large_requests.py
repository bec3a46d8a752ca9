"""Which requests take long to decode, so that a thread does it.

Owns the measure. Most messages take 20 to 40 µs for each KiB; produce requests next to nothing, but 1 µs for each
partition.
"""

from __future__ import annotations

from typing import Final

from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.primitives import decode_unsigned_varint

LONG_BYTES: Final = 64 << 10
"""Beyond it messages are long; produce requests are where they have many partitions, too."""
MANY_PARTITIONS: Final = 1000

_FLEXIBLE: Final = 9
_BY_ID: Final = 13
_ACKS_AND_TIMEOUT_BYTES: Final = 6
_UUID_BYTES: Final = 16


def takes_long(key: int, version: int, body: memoryview) -> bool:
    """Whether decoding a body of more than `LONG_BYTES` would hold the event loop."""
    if key != ApiKey.PRODUCE:
        return True
    try:
        return _partitions(body, version) > MANY_PARTITIONS
    except ProtocolError:
        return False  # its decoder will say so


def _partitions(body: memoryview, version: int) -> int:
    """How many partitions a produce request has, if all its topics have as many as the first."""
    topics, position = _count(body, _after_string(body, 0, version) + _ACKS_AND_TIMEOUT_BYTES, version)
    position = position + _UUID_BYTES if version >= _BY_ID else _after_string(body, position, version)
    return topics * _count(body, position, version)[0]


def _after_string(body: memoryview, position: int, version: int) -> int:
    if version >= _FLEXIBLE:
        size, position = decode_unsigned_varint(body, position)
        return position + max(size - 1, 0)
    return position + 2 + max(int.from_bytes(body[position : position + 2], "big", signed=True), 0)


def _count(body: memoryview, position: int, version: int) -> tuple[int, int]:
    """An array's length, and where its elements begin."""
    if version >= _FLEXIBLE:
        size, position = decode_unsigned_varint(body, position)
        return size - 1, position
    return int.from_bytes(body[position : position + 4], "big", signed=True), position + 4
