"""The default partitioners of Apache Kafka's Java client, librdkafka and sarama, which hash keys differently."""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import Final, NamedTuple

_SEED = 0x9747B28C
_M = 0x5BD1E995
_MASK = 0xFFFFFFFF


def murmur2(data: bytes) -> int:
    """Return Kafka's 32-bit murmur2 hash of `data` as an unsigned integer."""
    length = len(data)
    h = (_SEED ^ length) & _MASK
    whole = length - length % 4
    for i in range(0, whole, 4):
        k = int.from_bytes(data[i : i + 4], "little") * _M & _MASK
        k = (k ^ (k >> 24)) * _M & _MASK
        h = (h * _M & _MASK) ^ k
    if whole < length:
        h ^= int.from_bytes(data[whole:], "little")
        h = h * _M & _MASK
    h = (h ^ (h >> 13)) * _M & _MASK
    return h ^ (h >> 15)


def partition_for(key: bytes, partitions: int) -> int:
    """Return the partition for `key` in a topic with the given number of partitions."""
    return (murmur2(key) & 0x7FFFFFFF) % partitions


def _crc32_partition(key: bytes, partitions: int) -> int | None:
    return zlib.crc32(key) % partitions if key else None


def _fnv1a_partition(key: bytes, partitions: int) -> int:
    h = 0x811C9DC5
    for byte in key:
        h = (h ^ byte) * 0x01000193 & _MASK
    return min(h, (1 << 32) - h) % partitions  # the absolute value of the hash as a signed integer


class Partitioner(NamedTuple):
    """A client's default partitioner. `partition_for` returns None for a key that the client treats as no key."""

    clients: str
    partition_for: Callable[[bytes, int], int | None]


PARTITIONERS: Final = {
    "murmur2": Partitioner("Java", partition_for),
    "crc32": Partitioner("librdkafka", _crc32_partition),
    "fnv1a": Partitioner("sarama", _fnv1a_partition),
}
