"""What clients wrote and read, by topic, and how many requests they sent: counted where somebody wants metrics.

Owns the counts; `metrics/` reads them. A broker that is not asked for metrics has no meter. How long requests took is
measured by `request_metrics.py`, which keeps its figures here too.

Invariants
- Counts only rise. Those of a topic go with it, and stay in the sum; one that is made anew goes on with them.
- Names that no topic has are counted in the sum alone: clients can make no more counts than there are topics.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.middleware.request_metrics import Requests
    from blumfeld.cluster.metadata.topics import TopicsImage
    from blumfeld.storage.log.results import AppendResult

EXPECTED_TO_FAIL: Final = frozenset(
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
"""What Apache Kafka does not count among failed requests either: clients deal with it."""

SPARE: Final = 100


class Counts:
    """Of one topic. Requests are counted for each partition that they are about, as by Apache Kafka."""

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
        """Partitions that produce requests were about."""
        return self.appends + self.refused

    def add(self, other: Counts) -> None:
        """Take over what another has counted."""
        for name in self.__slots__:
            setattr(self, name, getattr(self, name) + getattr(other, name))


class Meter:
    """The counts of one node.

    Args:
        topics: gives the topics that there are now.
        requests: what `request_metrics.py` measures.
    """

    def __init__(self, topics: Callable[[], TopicsImage], requests: Requests) -> None:
        self.requests = requests
        self._topics = topics
        self._by_name: dict[str, Counts] = {}
        self._others = Counts()

    def appended(self, topic: str, size: int, result: AppendResult) -> None:
        """A client's batch of so many bytes was appended."""
        counts = self._by_name.get(topic) or self._counts_of(topic)
        counts.appends += 1
        counts.bytes_in += size
        counts.messages_in += result.last_offset - result.base_offset + 1

    def refused(self, topic: str | bytes, error: int) -> None:
        """A client's batch was not appended. `topic`: its name or id."""
        counts = self._counts_of(topic)
        counts.refused += 1
        counts.failed_produces += error not in EXPECTED_TO_FAIL

    def fetched(self, topic: str | bytes, size: int, error: int) -> None:
        """A client was told of a partition: so many bytes of records, or an error."""
        counts = self._counts_of(topic)
        counts.fetches += 1
        counts.bytes_out += size
        if error:
            counts.failed_fetches += error not in EXPECTED_TO_FAIL

    def given(self, topic: bytes, size: int) -> None:
        """A member of a share group was given so many bytes of records."""
        self._counts_of(topic).bytes_out += size

    def by_topic(self) -> tuple[list[tuple[str, Counts]], Counts]:
        """Those of topics that there are, and of all else."""
        self._forget_missing()
        return list(self._by_name.items()), self._others

    def _counts_of(self, topic: str | bytes) -> Counts:
        topics = self._topics()
        known = topics.get(topic) if isinstance(topic, str) else topics.get_by_id(topic)
        if known is None:
            return self._others
        counts = self._by_name.get(known.name)
        if counts is None:
            if len(self._by_name) > len(topics.ids) + SPARE:
                self._forget_missing()
            counts = self._by_name[known.name] = Counts()
        return counts

    def _forget_missing(self) -> None:
        names = self._topics().ids
        for name in [name for name in self._by_name if name not in names]:
            self._others.add(self._by_name.pop(name))
