"""The handlers of OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete.

Members of the current generation may commit offsets. While a group is empty, any client may commit offsets for it.
Requests arrive here with topic names: the API handlers have already resolved topic IDs and rejected unknown partitions.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.coordinator.group.classic import ClassicGroup
from blumfeld.coordinator.group.offset_records import CommittedOffset, offset_commit, offset_tombstone
from blumfeld.coordinator.group.state import GroupState
from blumfeld.coordinator.runtime.decision import Completion, Decision, LogRecord, Ticket
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from blumfeld.protocol.messages.offset_delete import OffsetDeleteRequest, OffsetDeleteResponse
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchResponse
from blumfeld.protocol.primitives import ZERO_UUID

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from typing import Any

    from blumfeld.coordinator.group.config import GroupConfig
    from blumfeld.coordinator.group.modern.group import ModernGroup
    from blumfeld.coordinator.group.offset_store import OffsetStore
    from blumfeld.coordinator.group.rebalance import Rebalances

FIRST_VERSION_WITH_GROUP_ID_NOT_FOUND: Final = 9
FIRST_TXN_VERSION_WITH_STALE_MEMBER_EPOCH: Final = 6
"""The first TxnOffsetCommit version that returns STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND, not ILLEGAL_GENERATION."""
NO_OFFSET: Final = -1
_FOREVER: Final = (1 << 63) - 1
MIN_RECORD_BYTES: Final = 40
"""A lower bound on the size of an offset commit record."""

# Globals are several times faster to read than enum members.
_NONE: Final = ErrorCode.NONE
_COMPLETING_REBALANCE: Final = GroupState.COMPLETING_REBALANCE

_GroupResult = OffsetFetchResponse.Group
_PartitionResult = OffsetFetchResponse.Group.Topic.Partition


def commit_response(request: OffsetCommitRequest, error: ErrorCode) -> OffsetCommitResponse:
    """Return an OffsetCommit response with the same error code for every partition."""
    return OffsetCommitResponse(
        topics=[
            OffsetCommitResponseTopic(
                name=topic.name,
                topic_id=topic.topic_id,
                partitions=[
                    OffsetCommitResponsePartition(partition_index=p.partition_index, error_code=error)
                    for p in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )


def partition_count(request: OffsetCommitRequest) -> int:
    """Return the number of offsets in a request."""
    count = 0
    for topic in request.topics:
        count += len(topic.partitions)
    return count


def identifies_member(request: OffsetCommitRequest) -> bool:
    """Return whether the request carries a generation, a member ID or an instance ID."""
    return bool(
        request.generation_id_or_member_epoch >= 0 or request.member_id or request.group_instance_id is not None
    )


class Offsets:
    """The handler of the offset requests of all groups in one `__consumer_offsets` partition."""

    def __init__(
        self,
        groups: dict[str, ClassicGroup],
        modern: Mapping[str, ModernGroup[Any]],
        store: OffsetStore,
        rebalances: Rebalances,
        config: GroupConfig,
        max_record_bytes: Callable[[], int],
    ) -> None:
        self._max_record_bytes = max_record_bytes
        self._groups = groups
        self._modern = modern
        self._store = store
        self._rebalances = rebalances
        self._config = config

    # --- OffsetCommit ----------------------------------------------------------------------------------------------

    def commit(self, request: OffsetCommitRequest, version: int, ticket: Ticket, now_ms: int) -> Decision:
        """Handle an OffsetCommit request and return the records to write and the response.

        A partition whose metadata is too large fails without affecting the other partitions.
        """
        error = self._validate_commit(request, version) or self._validate_size(request)
        if error is not _NONE:
            self._config.groups_reset.on_response(request.member_id, error)
            return Decision(responses=[Completion(ticket, commit_response(request, error))])
        retention_ms = request.retention_time_ms
        expire_timestamp_ms = -1 if retention_ms == -1 else min(now_ms + retention_ms, _FOREVER)
        return self._accept(request, ticket, now_ms, expire_timestamp_ms)

    def commit_in_transaction(
        self, request: OffsetCommitRequest, version: int, ticket: Ticket, now_ms: int
    ) -> Decision:
        """Handle a TxnOffsetCommit request and return the records to write and the response.

        A commit from a stale group member is rejected (KIP-447). This check runs only if the request has a generation,
        a member ID or an instance ID.
        """
        error = self._validate_transactional_commit(request, version) or self._validate_size(request)
        if error is not _NONE:
            return Decision(responses=[Completion(ticket, commit_response(request, error))])
        return self._accept(request, ticket, now_ms, -1)

    def _accept(self, request: OffsetCommitRequest, ticket: Ticket, now_ms: int, expire_timestamp_ms: int) -> Decision:
        """Return the records and the response for a valid commit. An offset with too much metadata gets an error."""
        to_write: list[LogRecord] = []
        topics: list[OffsetCommitResponseTopic] = []
        for topic in request.topics:
            partitions: list[OffsetCommitResponsePartition] = []
            for partition in topic.partitions:
                index, metadata = partition.partition_index, partition.committed_metadata or ""
                if len(metadata) > self._config.offset_metadata_max_bytes:
                    error = ErrorCode.OFFSET_METADATA_TOO_LARGE
                else:
                    error = _NONE
                    committed = CommittedOffset(
                        partition.committed_offset,
                        partition.committed_leader_epoch,
                        metadata,
                        now_ms,
                        expire_timestamp_ms,
                        topic.topic_id,
                    )
                    to_write.append(offset_commit(request.group_id, topic.name, index, committed))
                partitions.append(OffsetCommitResponsePartition(partition_index=index, error_code=error))
            topics.append(OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=partitions))
        return Decision(to_write, [Completion(ticket, OffsetCommitResponse(topics=topics))])

    def _validate_size(self, request: OffsetCommitRequest) -> ErrorCode:
        """Check that the offset commit fits in one record batch.

        Return an error code if the commit has too many partitions, and NONE otherwise. The size is estimated without
        building the records.
        """
        is_too_large = partition_count(request) * MIN_RECORD_BYTES > self._max_record_bytes()
        return ErrorCode.UNKNOWN_SERVER_ERROR if is_too_large else _NONE

    def _validate_transactional_commit(self, request: OffsetCommitRequest, version: int) -> ErrorCode:
        is_old_version = version < FIRST_TXN_VERSION_WITH_STALE_MEMBER_EPOCH
        modern = self._modern.get(request.group_id)
        if modern is not None:
            error = modern.validate_offset_commit(request, 0, in_transaction=True)
            return ErrorCode.ILLEGAL_GENERATION if is_old_version and error is ErrorCode.STALE_MEMBER_EPOCH else error
        group = self._groups.get(request.group_id)
        generation = request.generation_id_or_member_epoch
        if group is None:
            if generation < 0:
                return _NONE
            return ErrorCode.ILLEGAL_GENERATION if is_old_version else ErrorCode.GROUP_ID_NOT_FOUND
        if not identifies_member(request) or (generation < 0 and group.state is GroupState.EMPTY):
            return _NONE
        error = group.validate_member(request.member_id, request.group_instance_id)
        if error is _NONE and generation != group.generation:
            return ErrorCode.ILLEGAL_GENERATION
        return error

    def _validate_commit(self, request: OffsetCommitRequest, version: int) -> ErrorCode:
        modern = self._modern.get(request.group_id)
        if modern is not None:
            return modern.validate_offset_commit(request, version, in_transaction=False)
        group = self._groups.get(request.group_id)
        generation = request.generation_id_or_member_epoch
        if group is None:
            if generation < 0:
                return _NONE  # A simple group, which only stores offsets.
            if version >= FIRST_VERSION_WITH_GROUP_ID_NOT_FOUND:
                return ErrorCode.GROUP_ID_NOT_FOUND
            return ErrorCode.ILLEGAL_GENERATION
        if generation < 0 and group.state is GroupState.EMPTY:
            return _NONE
        if generation < 0 and not request.member_id and request.group_instance_id is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        error = group.validate_member(request.member_id, request.group_instance_id)
        if error is not _NONE:
            return error
        if generation != group.generation:
            return ErrorCode.ILLEGAL_GENERATION
        if group.state is _COMPLETING_REBALANCE:
            return ErrorCode.REBALANCE_IN_PROGRESS
        self._rebalances.renew_session(group, group.members[request.member_id])
        return _NONE

    # --- OffsetFetch -----------------------------------------------------------------------------------------------

    def fetch(self, request: OffsetFetchRequest.Group, ticket: Ticket, *, require_stable: bool) -> Decision:
        """Handle OffsetFetch for one group and respond with its committed offsets.

        If the request's topic list is null, all topics are included. With `require_stable`, a partition with a pending
        transactional offset returns UNSTABLE_OFFSET_COMMIT (KIP-447). The response always waits until earlier writes
        are committed, whereas Apache Kafka waits only with `require_stable`.
        """
        modern = self._modern.get(request.group_id)
        error = _NONE
        if modern is not None:
            error = modern.validate_offset_fetch(request.member_id, request.member_epoch)
        if error is not _NONE:
            group_result = _GroupResult(group_id=request.group_id, topics=[], error_code=error)
            return Decision(responses=[Completion(ticket, OffsetFetchResponse(groups=[group_result]))])
        group_offsets = self._store.of_group(request.group_id)
        topics = []
        if request.topics is None:
            for name, offsets in group_offsets.items():
                partitions = self._read(request.group_id, name, ZERO_UUID, offsets, offsets, require_stable)
                topics.append(_GroupResult.Topic(name=name, partitions=partitions))
        else:
            for topic in request.topics:
                offsets = group_offsets.get(topic.name, {})
                partitions = self._read(
                    request.group_id, topic.name, topic.topic_id, topic.partition_indexes, offsets, require_stable
                )
                topics.append(_GroupResult.Topic(name=topic.name, topic_id=topic.topic_id, partitions=partitions))
        return Decision(responses=[Completion(ticket, _one_group(request.group_id, topics))], await_commit=True)

    def _read(
        self,
        group_id: str,
        topic: str,
        topic_id: bytes,
        partitions: Iterable[int],
        offsets: Mapping[int, CommittedOffset],
        require_stable: bool,
    ) -> list[_PartitionResult]:
        results = []
        for index in partitions:
            committed = offsets.get(index)
            if require_stable and self._store.is_unstable(group_id, topic, index):
                results.append(_no_offset(index, ErrorCode.UNSTABLE_OFFSET_COMMIT))
            elif committed is None or _is_of_another_topic(committed, topic_id):
                results.append(_no_offset(index))
            else:
                results.append(
                    _PartitionResult(
                        partition_index=index,
                        committed_offset=committed.offset,
                        committed_leader_epoch=committed.leader_epoch,
                        metadata=committed.metadata,
                        error_code=_NONE,
                    )
                )
        return results

    # --- OffsetDelete ----------------------------------------------------------------------------------------------

    def delete(self, request: OffsetDeleteRequest, ticket: Ticket) -> Decision:
        """Handle an OffsetDelete request, which deletes the committed offsets of partitions (KIP-496).

        Partitions of topics that the group still subscribes to fail with GROUP_SUBSCRIBED_TO_TOPIC.
        """
        group = self._modern.get(request.group_id) or self._groups.get(request.group_id)
        error = _NONE
        if group is None:
            error = ErrorCode.GROUP_ID_NOT_FOUND
        elif not isinstance(group, ClassicGroup):
            error = group.offset_delete_error
        elif group.state is not GroupState.EMPTY and not group.is_consumer_group:
            error = ErrorCode.NON_EMPTY_GROUP
        response = OffsetDeleteResponse(error_code=error, topics=[])
        if group is None or error is not _NONE:
            return Decision(responses=[Completion(ticket, response)])
        to_write: list[LogRecord] = []
        for topic in request.topics:
            in_use = group.is_subscribed_to(topic.name)
            topic_error = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC if in_use else _NONE
            topic_result = OffsetDeleteResponse.Topic(name=topic.name, partitions=[])
            response.topics.append(topic_result)
            for partition in topic.partitions:
                index = partition.partition_index
                topic_result.partitions.append(
                    OffsetDeleteResponse.Topic.Partition(partition_index=index, error_code=topic_error)
                )
                if not in_use and self._has_offset(request.group_id, topic.name, index):
                    to_write.append(offset_tombstone(request.group_id, topic.name, index))
        return Decision(to_write, [Completion(ticket, response)], await_commit=True)

    def _has_offset(self, group_id: str, topic: str, partition: int) -> bool:
        store = self._store
        return store.get(group_id, topic, partition) is not None or store.is_unstable(group_id, topic, partition)


def _no_offset(partition: int, error: ErrorCode = _NONE) -> _PartitionResult:
    return _PartitionResult(partition_index=partition, committed_offset=NO_OFFSET, metadata="", error_code=error)


def _is_of_another_topic(committed: CommittedOffset, topic_id: bytes) -> bool:
    """Return whether the topic was deleted and recreated after this offset was committed."""
    return ZERO_UUID not in (committed.topic_id, topic_id) and committed.topic_id != topic_id


def _one_group(group_id: str, topics: list[_GroupResult.Topic]) -> OffsetFetchResponse:
    return OffsetFetchResponse(groups=[_GroupResult(group_id=group_id, topics=topics)])
