"""Maps a group id or transactional id to a partition of an internal topic, using Java's string hash.

The mapping must match Apache Kafka's, so that all brokers and tools agree on the partition.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from functools import lru_cache

_INT32_MIN = -(1 << 31)
_CACHE_SIZE = 4096
_MAX_CACHED_KEY_LENGTH = 249


def java_hash(text: str) -> int:
    """Compute Java's `String.hashCode()`, which hashes UTF-16 code units into a signed 32-bit integer."""
    value = 0
    if text.isascii():
        for code in text.encode():
            value = (31 * value + code) & 0xFFFFFFFF
    else:
        units = text.encode("utf-16-be", "surrogatepass")
        for position in range(0, len(units), 2):
            value = (31 * value + (units[position] << 8 | units[position + 1])) & 0xFFFFFFFF
    return value - (1 << 32) if value >= 1 << 31 else value


_cached_hash = lru_cache(_CACHE_SIZE)(java_hash)
"""A cached `java_hash`, because members send the same group id every few seconds."""


def partition_for(key: str, partitions: int) -> int:
    """Return the partition of an internal topic to which a group ID or transactional ID maps.

    This is the absolute value of the key's Java hash, modulo `partitions`. As in Kafka's `Utils.abs`, the absolute
    value of Integer.MIN_VALUE is 0.
    """
    value = _cached_hash(key) if len(key) <= _MAX_CACHED_KEY_LENGTH else java_hash(key)
    return 0 if value == _INT32_MIN else abs(value) % partitions
