"""The cluster metadata that groups use, and the hash that detects changes to a group's topics (KIP-1101).

The hash equals Apache Kafka's, so that a group can move between Kafka and Blumfeld brokers. The `Metadata` protocol
keeps groups independent of the metadata image.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol

HASH_VERSION = b"\0"


class Topic(NamedTuple):
    """The name, ID and partition count of a topic."""

    name: str
    id: bytes
    partition_count: int


class Metadata(Protocol):
    """A view of the current cluster metadata."""

    @property
    def version(self) -> int:
        """A number that increases with each metadata change."""
        ...

    def topic(self, name: str) -> Topic | None:
        """Return the topic with this name, or None."""
        ...

    def topic_by_id(self, topic_id: bytes) -> Topic | None:
        """Return the topic with this ID, or None."""
        ...

    def names(self) -> Collection[str]:
        """Return the names of all topics."""
        ...

    def racks(self, topic_id: bytes) -> Iterator[Sequence[str]]:
        """Yield the racks of each partition's replicas, in partition order."""
        ...

    def configs(self, group_id: str) -> Mapping[str, str]:
        """Return the config overrides of a group."""
        ...


class TopicHashes:
    """A cache of topic metadata hashes."""

    def __init__(self, metadata: Metadata) -> None:
        self._metadata = metadata
        self._cache: dict[str, bytes] = {}

    def invalidate(self, names: Iterable[str]) -> None:
        """Discard the cached hashes of topics that have changed."""
        for name in names:
            self._cache.pop(name, None)

    def of_topics(self, names: Iterable[str]) -> int:
        """Return the metadata hash of a group that subscribes to these topics. Missing topics are ignored."""
        digests = [digest for name in sorted(names) if (digest := self._of_topic(name)) is not None]
        return _signed(_xxh3(b"".join(digests))) if digests else 0

    def _of_topic(self, name: str) -> bytes | None:
        digest = self._cache.get(name)
        if digest is None:
            topic = self._metadata.topic(name)
            if topic is None:
                return None
            digest = self._cache[name] = _xxh3(_hash_input(topic, self._metadata.racks(topic.id)))[::-1]
        return digest


def _hash_input(topic: Topic, racks: Iterator[Sequence[str]]) -> bytes:
    """Return the bytes to hash for a topic. Values are little-endian, to match Kafka's Java hashing library."""
    parts = [
        HASH_VERSION,
        topic.id[7::-1],
        topic.id[:7:-1],
        _text(topic.name),
        topic.partition_count.to_bytes(4, "little"),
    ]
    for partition, names in enumerate(racks):
        parts.append(partition.to_bytes(4, "little"))
        for rack in sorted(names):
            parts += (_length(rack), _text(rack))
    return b"".join(parts)


def _text(text: str) -> bytes:
    """Encode a string as UTF-16LE followed by its length."""
    return text.encode("utf-16-le") + _length(text)


def _length(text: str) -> bytes:
    return (len(text.encode("utf-16-le")) // 2).to_bytes(4, "little")


def _xxh3(data: bytes) -> bytes:
    import xxhash  # Imported on first use, which saves 1 ms at start-up.

    digest: bytes = xxhash.xxh3_64_digest(data)
    return digest


def _signed(digest: bytes) -> int:
    return int.from_bytes(digest, "big", signed=True)
