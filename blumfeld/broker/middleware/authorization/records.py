"""Authorization guards for the APIs that write, read and inspect partition logs."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any

from blumfeld.broker.api.fetch import REPLICA_STATE_VERSION
from blumfeld.broker.api.produce import NO_ACKS
from blumfeld.broker.middleware.authorization.authorized_request import sorted_out, woven
from blumfeld.cluster.controller.topic_names import invalid_topic_name
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.delete_records import DeleteRecordsResponse
from blumfeld.protocol.messages.describe_producers import DescribeProducersResponse
from blumfeld.protocol.messages.fetch import FetchResponse
from blumfeld.protocol.messages.list_offsets import ListOffsetsResponse
from blumfeld.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochResponse
from blumfeld.protocol.messages.produce import ProduceResponse
from blumfeld.security.acls import CLUSTER_NAME, Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.broker.middleware.authorization.authorized_request import Asking
    from blumfeld.protocol.messages.produce import ProduceRequest

_REFUSED = ErrorCode.TOPIC_AUTHORIZATION_FAILED


def produce(asking: Asking) -> Any:
    """Require WRITE on each topic, and on the transactional ID if any batch is transactional."""
    request: ProduceRequest = asking.request
    transactional_id, error = request.transactional_id, _REFUSED
    if (
        transactional_id is not None
        and _has_transactional(request)
        and not asking.may(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, transactional_id)
    ):
        error = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    allowed, refused = sorted_out(
        request.topic_data,
        lambda topic: error is _REFUSED and asking.may_with_topic(Operation.WRITE, asking.name_of(topic)),
        lambda topic: _unproduced(topic, error),
    )
    if not refused:
        return asking.handle()
    request.topic_data = allowed
    answer = asking.handle() if allowed else ProduceResponse(responses=[])
    if request.acks == NO_ACKS:
        return _close_after(answer, error)

    def whole(response: ProduceResponse) -> ProduceResponse:
        response.responses = woven(response.responses, refused)
        return response

    return asking.changed(answer, whole)


def _has_transactional(request: ProduceRequest) -> bool:
    from blumfeld.broker.produce.txn_verification import is_transactional

    return any(
        data.records is not None and is_transactional(data.records)
        for topic in request.topic_data
        for data in topic.partition_data
    )


def _close_after(answer: Any, error: ErrorCode) -> Any:
    """Close the connection after the authorized appends, which is the only way to report an error with acks=0."""
    failure = ProtocolError(f"produce with acks=0 failed: {error.name}")
    if not isinstance(answer, Awaitable):
        raise failure

    async def close() -> None:
        await answer
        raise failure

    return close()


def _unproduced(topic: ProduceRequest.Topic, error: ErrorCode) -> ProduceResponse.Topic:
    answer = ProduceResponse.Topic.Partition
    return ProduceResponse.Topic(
        name=topic.name,
        topic_id=topic.topic_id,
        partition_responses=[answer(index=d.index, error_code=error, base_offset=-1) for d in topic.partition_data],
    )


def fetch(asking: Asking) -> Any:
    """Require CLUSTER_ACTION for a follower's fetch.

    For consumers, the handler checks READ on each topic, because a session has more topics than one request names.
    """
    request, context = asking.request, asking.context
    has_state = context.api_version >= REPLICA_STATE_VERSION
    if (request.replica_state.replica_id if has_state else request.replica_id) < 0:
        return asking.handle()
    if asking.may_with_cluster(Operation.CLUSTER_ACTION):
        context.access = None
        return asking.handle()
    return FetchResponse(
        responses=[
            FetchResponse.Topic(
                topic=topic.topic, topic_id=topic.topic_id, partitions=[unread(p.partition) for p in topic.partitions]
            )
            for topic in request.topics
        ]
    )


def unread(index: int) -> FetchResponse.Topic.Partition:
    """Return the Fetch result for a partition that the client may not read."""
    return FetchResponse.Topic.Partition(
        partition_index=index, error_code=_REFUSED, high_watermark=-1, aborted_transactions=[], records=b""
    )


def list_offsets(asking: Asking) -> Any:
    """Require DESCRIBE on each topic."""
    answer = ListOffsetsResponse.Topic
    return asking.part_by_part(
        "topics",
        "topics",
        lambda topic: asking.may_with_topic(Operation.DESCRIBE, topic.name),
        lambda topic: answer(
            name=topic.name,
            partitions=[
                answer.Partition(partition_index=p.partition_index, error_code=_REFUSED) for p in topic.partitions
            ],
        ),
    )


def offset_for_leader_epoch(asking: Asking) -> Any:
    """Require CLUSTER_ACTION, which followers have, or DESCRIBE on each topic."""
    if asking.access.rules.allow(Operation.CLUSTER_ACTION, ResourceType.CLUSTER, CLUSTER_NAME):
        return asking.handle()
    answer = OffsetForLeaderEpochResponse.Topic
    return asking.part_by_part(
        "topics",
        "topics",
        lambda topic: asking.may_with_topic(Operation.DESCRIBE, topic.topic),
        lambda topic: answer(
            topic=topic.topic,
            partitions=[answer.Partition(partition=p.partition, error_code=_REFUSED) for p in topic.partitions],
        ),
    )


def delete_records(asking: Asking) -> Any:
    """Require DELETE on each topic."""
    answer = DeleteRecordsResponse.Topic
    return asking.part_by_part(
        "topics",
        "topics",
        lambda topic: asking.may_with_topic(Operation.DELETE, topic.name),
        lambda topic: answer(
            name=topic.name,
            partitions=[
                answer.Partition(partition_index=p.partition_index, low_watermark=-1, error_code=_REFUSED)
                for p in topic.partitions
            ],
        ),
    )


def describe_producers(asking: Asking) -> Any:
    """Require READ on each topic that has a valid name."""
    answer = DescribeProducersResponse.Topic
    return asking.part_by_part(
        "topics",
        "topics",
        lambda topic: invalid_topic_name(topic.name) is not None or asking.may_with_topic(Operation.READ, topic.name),
        lambda topic: answer(
            name=topic.name,
            partitions=[
                answer.Partition(
                    partition_index=index, error_code=_REFUSED, error_message=_REFUSED.text, active_producers=[]
                )
                for index in topic.partition_indexes
            ],
        ),
    )
