"""Builds a follower's requests for an incremental fetch session (KIP-227).

The session tracks the position that was last sent to the leader for each partition.

Invariants:
- Every fetched partition is a key of `_sent`. Its value is None until the partition has been sent in this session.
- The cost of building a request is proportional to the number of changed partitions, not to the session's size.
- `request_number` increases with each request, so a higher number means newer positions.
- A request adds at most `budgets.FOLLOWER_NEW_PARTITIONS` partitions, to avoid blocking the event loops of both
  brokers. The next request follows immediately. If the leader grants no session, every request lists all partitions.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.concurrency import budgets
from blumfeld.protocol.messages.fetch import (
    FetchRequest,
    FetchRequestForgottenTopic,
    FetchRequestPartition,
    FetchRequestReplicaState,
    FetchRequestTopic,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from blumfeld.cluster.replica.partition import Partition

NO_SESSION: Final = 0
FIRST_EPOCH: Final = 0
LAST_EPOCH: Final = 0x7FFFFFFF
INVALID_OFFSET: Final = -1
"""A placeholder that differs from every real offset, which forces a partition to be sent again."""


class SentPosition:
    """The fetch position of one partition, as last sent to the leader."""

    __slots__ = ("last_fetched_epoch", "leader_epoch", "log_start_offset", "offset", "request_number")

    def __init__(self, partition: Partition, request_number: int) -> None:
        self.offset, self.last_fetched_epoch = partition.fetch_position
        self.leader_epoch = partition.leader_epoch
        self.log_start_offset = partition.log.log_start_offset
        self.request_number = request_number
        """The sequence number of the fetch request that sent this position to the leader.

        Responses to earlier requests refer to older positions.
        """

    def differs_from(self, other: SentPosition) -> bool:
        """Return whether the positions differ in more than their request numbers."""
        return (
            self.offset != other.offset
            or self.last_fetched_epoch != other.last_fetched_epoch
            or self.leader_epoch != other.leader_epoch
            or self.log_start_offset != other.log_start_offset
        )


class FetchSessionHandler:
    """The follower's state of a fetch session with one leader.

    Args:
        max_bytes: The per-partition fetch size (replica.fetch.max.bytes).
    """

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._id = NO_SESSION
        self._epoch = FIRST_EPOCH
        self._sent: dict[Partition, SentPosition | None] = {}
        self._changed: dict[Partition, None] = {}
        self._forgotten: dict[Partition, None] = {}
        self._is_sessionless = False
        self.added_partitions = False
        """Whether the last fetch request added partitions to the session.

        A Blumfeld leader responds to such a request immediately.
        """
        self.request_number = 0
        """The sequence number of the most recently built request."""

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def has_changes(self) -> bool:
        """Whether any partition was added or has changed its position since the last request."""
        return bool(self._changed)

    @property
    def is_established(self) -> bool:
        """Whether the next request continues a session with a known ID."""
        return self._id != NO_SESSION and self._epoch != FIRST_EPOCH

    def add(self, partition: Partition) -> None:
        """Add a partition to the session or mark it as changed. Its position is read when the next request is built."""
        self._sent.setdefault(partition)
        self._changed[partition] = None

    def remove(self, partition: Partition) -> None:
        """Remove a partition from the session."""
        self._changed.pop(partition, None)
        if self._sent.pop(partition, None) is not None:
            self._forgotten[partition] = None

    def resend(self, partition: Partition) -> None:
        """Include a partition in the next fetch request, even if its fetch position has not changed.

        This is needed after the partition's data in a response was discarded.
        """
        sent_position = self._sent.get(partition)
        if sent_position is not None:  # Keep the entry, so that `remove` knows that the leader has this partition.
            sent_position.offset = INVALID_OFFSET
        self.add(partition)

    def sent_position(self, partition: Partition) -> SentPosition | None:
        """Return the position that was last sent to the leader for a partition, or None."""
        return self._sent.get(partition)

    def reset(self) -> None:
        """Start a new session with the next request, which also closes the old session on the leader."""
        assert self._changed.keys() <= self._sent.keys(), "a changed partition is not in the session"
        self._epoch = FIRST_EPOCH
        self._sent = dict.fromkeys(self._sent)
        self._forgotten.clear()
        self._changed = dict.fromkeys(self._sent)

    def on_response(self, session_id: int) -> None:
        """Store the fetch session ID from a successful response.

        An ID of 0 means that the leader created no session, so the next request is a full fetch.
        """
        self._is_sessionless = session_id == NO_SESSION
        if self._is_sessionless:
            self._id = NO_SESSION
            self.reset()
        else:
            self._id = session_id

    def build(
        self, *, replica_id: int, broker_epoch: int, max_wait_ms: int, min_bytes: int, max_bytes: int
    ) -> FetchRequest:
        """Build the follower's next Fetch request.

        The first request of a session is a full fetch. Later ones list only the partitions that were added, changed or
        removed.
        """
        self.request_number += 1
        epoch = self._epoch
        topics: dict[bytes, list[FetchRequestPartition]] = {}
        changed, self._changed = self._changed, {}
        remaining = len(changed) if self._is_sessionless else budgets.FOLLOWER_NEW_PARTITIONS
        self.added_partitions = False
        for partition in changed:
            known = self._sent[partition]
            if known is None:
                self.added_partitions = True
                remaining -= 1
                if remaining < 0:
                    self._changed[partition] = None
                    continue
            sent_position = SentPosition(partition, self.request_number)
            if known is None or sent_position.differs_from(known):
                self._sent[partition] = sent_position
                topics.setdefault(partition.topic_id, []).append(self._to_partition_request(partition, sent_position))
        forgotten = self._to_be_forgotten(topics) if self._forgotten else {}
        self._forgotten.clear()
        self._epoch = 1 if epoch == LAST_EPOCH else epoch + 1
        session_id = self._id
        if epoch == FIRST_EPOCH:
            self._id = NO_SESSION  # This request closes the old session; the response has the new ID.
        return FetchRequest(
            replica_state=FetchRequestReplicaState(replica_id=replica_id, replica_epoch=broker_epoch),
            max_wait_ms=0 if self._changed else max_wait_ms,
            min_bytes=min_bytes,
            max_bytes=max_bytes,
            session_id=session_id,
            session_epoch=epoch,
            topics=[FetchRequestTopic(topic_id=i, partitions=p) for i, p in topics.items()],
            forgotten_topics_data=[FetchRequestForgottenTopic(topic_id=i, partitions=p) for i, p in forgotten.items()],
        )

    def _to_be_forgotten(self, topics: Mapping[bytes, Sequence[FetchRequestPartition]]) -> dict[bytes, list[int]]:
        """Return the partitions that the leader should remove from the session, by topic ID.

        The leader applies removals after additions, so a partition that this request adds again is left out.
        """
        included = {
            (topic_id, requested.partition) for topic_id, partitions in topics.items() for requested in partitions
        }
        forgotten: dict[bytes, list[int]] = {}
        for partition in self._forgotten:
            if (partition.topic_id, partition.index) not in included:
                forgotten.setdefault(partition.topic_id, []).append(partition.index)
        return forgotten

    def _to_partition_request(self, partition: Partition, sent_position: SentPosition) -> FetchRequestPartition:
        return FetchRequestPartition(
            partition=partition.index,
            current_leader_epoch=sent_position.leader_epoch,
            fetch_offset=sent_position.offset,
            last_fetched_epoch=sent_position.last_fetched_epoch,
            log_start_offset=sent_position.log_start_offset,
            partition_max_bytes=self._max_bytes,
        )
