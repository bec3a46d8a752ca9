"""TxnOffsetCommit, versions 0–6: store offsets that take effect when a transaction commits (KIP-98).

Version 2 adds leader epochs (KIP-320) and version 3 adds group membership for zombie fencing (KIP-447). From version 5,
the offset commit itself adds the group to the transaction (KIP-890). Before a transaction's first offset commit, the
transaction coordinator verifies that the transaction includes the group's `__consumer_offsets` partition. Unknown
partitions fail individually while the others are committed. Version 6 identifies topics by ID (KIP-1319).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from blumfeld.coordinator.group.offsets import commit_response
from blumfeld.coordinator.runtime.shard import client_error
from blumfeld.coordinator.runtime.shard_log import Transaction
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest, OffsetCommitResponse
from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest, TxnOffsetCommitResponse
from blumfeld.protocol.versions import TXN_OFFSET_COMMIT_TOPIC_ID_VERSION

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.cluster.metadata.topics import TopicImage, TopicsImage

FIRST_VERSION_THAT_KNOWS_LOADING = 2
"""The first version whose clients handle COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296)."""
FIRST_VERSION_THAT_KNOWS_ABORTABLE = 4
FIRST_VERSION_THAT_ADDS = 5
"""The first version in which the commit adds the group to the transaction, replacing AddOffsetsToTxn."""


def txn_offset_commit(
    broker: Broker, context: Context, request: TxnOffsetCommitRequest
) -> Reply[TxnOffsetCommitResponse]:
    """Commit the offsets of existing partitions, after verifying the transaction if necessary."""
    version = context.api_version
    known = _existing_topics(broker.image.topics, request, version)
    if not known.topics:
        return _build_response(request, OffsetCommitResponse(topics=[]), version)
    transaction = _begin(broker, request, version)
    if isinstance(transaction, ErrorCode):
        return _build_response(request, _error_response(known, transaction), version)
    if transaction.verification is not None:
        return _confirm_and_commit(broker, request, known, transaction, version)
    reply = broker.groups.commit_transactional_offsets(known, version, transaction)
    return (
        _build_response(request, reply, version)
        if isinstance(reply, OffsetCommitResponse)
        else _build_response_async(request, reply, version)
    )


def _find(topics: TopicsImage, topic: TxnOffsetCommitRequest.Topic, version: int) -> TopicImage | None:
    return topics.get_by_id(topic.topic_id) if version >= TXN_OFFSET_COMMIT_TOPIC_ID_VERSION else topics.get(topic.name)


def _existing_topics(topics: TopicsImage, request: TxnOffsetCommitRequest, version: int) -> OffsetCommitRequest:
    """Convert the request to an OffsetCommit request that contains only the partitions that exist.

    The result has both topic names and topic IDs. The name of each topic that exists is also set in `request`.
    """
    known = []
    for topic in request.topics:
        found = _find(topics, topic, version)
        if found is None:
            continue
        topic.name = found.name
        partitions = [
            OffsetCommitRequest.Topic.Partition(
                partition_index=p.partition_index,
                committed_offset=p.committed_offset,
                committed_leader_epoch=p.committed_leader_epoch,
                committed_metadata=p.committed_metadata,
            )
            for p in topic.partitions
            if p.partition_index in found.partitions
        ]
        if partitions:
            known.append(OffsetCommitRequest.Topic(name=topic.name, topic_id=found.id, partitions=partitions))
    return OffsetCommitRequest(
        group_id=request.group_id,
        generation_id_or_member_epoch=request.generation_id_or_member_epoch,
        member_id=request.member_id,
        group_instance_id=request.group_instance_id,
        topics=known,
    )


def _begin(broker: Broker, request: TxnOffsetCommitRequest, version: int) -> Transaction | ErrorCode:
    """Return the transaction in which to write the offsets, or an error code.

    If the result has a `verification`, the transaction coordinator must confirm the transaction before the write.
    """
    if not request.group_id:
        return ErrorCode.INVALID_GROUP_ID
    producer = request.producer_id, request.producer_epoch
    partition = broker.replicas.find_by_name(OFFSETS_TOPIC, broker.groups.partition_for(request.group_id))
    if partition is None:
        return ErrorCode.NOT_COORDINATOR
    adds = version >= FIRST_VERSION_THAT_ADDS
    if not adds and not partition.log.config.verify_transactions:
        return Transaction(*producer)
    verification = partition.start_verification(*producer, -1, broker.env.clock.time_ms(), bumped=adds)
    return verification if isinstance(verification, ErrorCode) else Transaction(*producer, verification)


async def _confirm_and_commit(
    broker: Broker, request: TxnOffsetCommitRequest, known: OffsetCommitRequest, transaction: Transaction, version: int
) -> TxnOffsetCommitResponse:
    topic_partition = OFFSETS_TOPIC, broker.groups.partition_for(request.group_id)
    confirmed = broker.verifier.verify(
        request.transactional_id,
        request.producer_id,
        request.producer_epoch,
        [topic_partition],
        add=version >= FIRST_VERSION_THAT_ADDS,
    )
    errors = confirmed if isinstance(confirmed, Mapping) else await confirmed
    if errors[topic_partition] is not ErrorCode.NONE:
        return _build_response(request, _error_response(known, errors[topic_partition]), version)
    reply = broker.groups.commit_transactional_offsets(known, version, transaction)
    return _build_response(request, reply if isinstance(reply, OffsetCommitResponse) else await reply, version)


async def _build_response_async(
    request: TxnOffsetCommitRequest, reply: Awaitable[OffsetCommitResponse], version: int
) -> TxnOffsetCommitResponse:
    return _build_response(request, await reply, version)


def _error_response(known: OffsetCommitRequest, error: ErrorCode) -> OffsetCommitResponse:
    return commit_response(known, client_error(error))


def _build_response(
    request: TxnOffsetCommitRequest, known: OffsetCommitResponse, version: int
) -> TxnOffsetCommitResponse:
    """Build a TxnOffsetCommit response with a result for every requested partition.

    `known` holds the results for the partitions that exist. Any other partition gets UNKNOWN_TOPIC_OR_PARTITION, or
    UNKNOWN_TOPIC_ID if its topic ID could not be resolved to a name.
    """
    errors = {(topic.name, p.partition_index): p.error_code for topic in known.topics for p in topic.partitions}

    def partition_result(topic: str, index: int) -> TxnOffsetCommitResponse.Topic.Partition:
        error = errors.get((topic, index), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        if not topic and version >= TXN_OFFSET_COMMIT_TOPIC_ID_VERSION:
            error = ErrorCode.UNKNOWN_TOPIC_ID
        if error == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS and version < FIRST_VERSION_THAT_KNOWS_LOADING:
            error = ErrorCode.COORDINATOR_NOT_AVAILABLE
        if error == ErrorCode.TRANSACTION_ABORTABLE and version < FIRST_VERSION_THAT_KNOWS_ABORTABLE:
            error = ErrorCode.INVALID_TXN_STATE
        return TxnOffsetCommitResponse.Topic.Partition(partition_index=index, error_code=error)

    return TxnOffsetCommitResponse(
        topics=[
            TxnOffsetCommitResponse.Topic(
                name=topic.name,
                topic_id=topic.topic_id,
                partitions=[partition_result(topic.name, p.partition_index) for p in topic.partitions],
            )
            for topic in request.topics
        ]
    )
