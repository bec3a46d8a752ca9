"""Per-topic counters of produced and fetched data, which `metrics/` exports.

The counters are held by a `Meter`, which a broker has only if metrics are enabled. The `Meter` also holds the request
counts and latencies from `request_metrics.py`.

Invariants:
- Counters never decrease. A deleted topic's counts remain in the total for all topics. If the topic is re-created
  before its counters are removed, the new topic continues from the old counts.
- Unknown topics are counted only in the total, so clients cannot create unlimited counters.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.middleware.request_metrics import RequestStats
    from blumfeld.cluster.metadata.topics import TopicsImage
    from blumfeld.storage.log.results import AppendResult

ROUTINE_ERRORS: Final = frozenset(
    {
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.INCONSISTENT_TOPIC_ID,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.OFFSET_OUT_OF_RANGE,
        ErrorCode.RECORD_LIST_TOO_LARGE,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
"""The errors that clients handle routinely. As in Apache Kafka, they do not count as failed requests."""

MAX_STALE_TOPICS: Final = 100


class TopicCounts:
    """The produce and fetch counters of one topic.

    As in Apache Kafka, a request is counted once for each partition that it includes.
    """

    __slots__ = (
        "appends",
        "bytes_in",
        "bytes_out",
        "failed_fetches",
        "failed_produces",
        "fetches",
        "messages_in",
        "refused",
    )

    def __init__(self) -> None:
        self.messages_in = self.bytes_in = self.bytes_out = 0
        self.appends = self.refused = self.fetches = self.failed_produces = self.failed_fetches = 0

    @property
    def produces(self) -> int:
        """The number of partition appends attempted."""
        return self.appends + self.refused

    def add(self, other: TopicCounts) -> None:
        """Add another set of counters to this one."""
        for name in self.__slots__:
            setattr(self, name, getattr(self, name) + getattr(other, name))


class Meter:
    """The topic and request metrics of one node.

    Args:
        topics: A function that returns the current topics.
        requests: The request counts and latencies.
    """

    def __init__(self, topics: Callable[[], TopicsImage], requests: RequestStats) -> None:
        self.requests = requests
        self._topics = topics
        self._by_name: dict[str, TopicCounts] = {}
        self._others = TopicCounts()

    def appended(self, topic: str, size: int, result: AppendResult) -> None:
        """Update a topic's produce counters after a batch of `size` bytes has been appended."""
        counts = self._by_name.get(topic) or self._counts_of(topic)
        counts.appends += 1
        counts.bytes_in += size
        counts.messages_in += result.last_offset - result.base_offset + 1

    def rejected(self, topic: str | bytes, error: int) -> None:
        """Update a topic's produce counters after a batch has been rejected. `topic` is a name or an ID."""
        counts = self._counts_of(topic)
        counts.refused += 1
        counts.failed_produces += error not in ROUTINE_ERRORS

    def fetched(self, topic: str | bytes, size: int, error: int) -> None:
        """Update a topic's fetch counters with the result that a consumer receives for one partition."""
        counts = self._counts_of(topic)
        counts.fetches += 1
        counts.bytes_out += size
        if error:
            counts.failed_fetches += error not in ROUTINE_ERRORS

    def share_fetched(self, topic: bytes, size: int) -> None:
        """Count `size` bytes of records delivered to a share group member."""
        self._counts_of(topic).bytes_out += size

    def by_topic(self) -> tuple[list[tuple[str, TopicCounts]], TopicCounts]:
        """Return the counters of each existing topic, and the combined counters of deleted and unknown topics."""
        self._remove_deleted_topics()
        return list(self._by_name.items()), self._others

    def _counts_of(self, topic: str | bytes) -> TopicCounts:
        topics = self._topics()
        known = topics.get(topic) if isinstance(topic, str) else topics.get_by_id(topic)
        if known is None:
            return self._others
        counts = self._by_name.get(known.name)
        if counts is None:
            if len(self._by_name) > len(topics.ids) + MAX_STALE_TOPICS:
                self._remove_deleted_topics()
            counts = self._by_name[known.name] = TopicCounts()
        return counts

    def _remove_deleted_topics(self) -> None:
        names = self._topics().ids
        for name in [name for name in self._by_name if name not in names]:
            self._others.add(self._by_name.pop(name))
