"""ACL checks of the APIs that write, read and inspect partition logs."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any

from blumfeld.broker.api.fetch import REPLICA_STATE_VERSION
from blumfeld.broker.api.produce import NO_ACKS
from blumfeld.broker.middleware.authorization.authorized_request import merge_in_order, split_authorized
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
    from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
    from blumfeld.protocol.messages.delete_records import DeleteRecordsRequest
    from blumfeld.protocol.messages.describe_producers import DescribeProducersRequest
    from blumfeld.protocol.messages.fetch import FetchRequest
    from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
    from blumfeld.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest
    from blumfeld.protocol.messages.produce import ProduceRequest

_DENIED = ErrorCode.TOPIC_AUTHORIZATION_FAILED


def produce(call: AuthorizedRequest[ProduceRequest]) -> Any:
    """Authorize a Produce request, which requires WRITE on each topic.

    If any batch is transactional, it also requires WRITE on the transactional ID.
    """
    request = call.request
    transactional_id, error = request.transactional_id, _DENIED
    if (
        transactional_id is not None
        and _has_transactional(request)
        and not call.may(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, transactional_id)
    ):
        error = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    allowed, denied = split_authorized(
        request.topic_data,
        lambda topic: (
            error is _DENIED and call.may_on_topic(Operation.WRITE, call.topic_name(topic.name, topic.topic_id))
        ),
        lambda topic: _produce_error(topic, error),
    )
    if not denied:
        return call.handle()
    request.topic_data = allowed
    reply = call.handle() if allowed else ProduceResponse(responses=[])
    if request.acks == NO_ACKS:
        return _close_after(reply, error)

    def merge(response: ProduceResponse) -> ProduceResponse:
        response.responses = merge_in_order(response.responses, denied)
        return response

    return call.map_response(reply, merge)


def _has_transactional(request: ProduceRequest) -> bool:
    from blumfeld.broker.produce.txn_verification import is_transactional

    return any(
        data.records is not None and is_transactional(data.records)
        for topic in request.topic_data
        for data in topic.partition_data
    )


def _close_after(reply: Any, error: ErrorCode) -> Any:
    """Wait for the pending `reply`, if any, then raise ProtocolError to close the connection.

    With acks=0, closing the connection is the only way to report an authorization error.
    """
    failure = ProtocolError(f"produce with acks=0 failed: {error.name}")
    if not isinstance(reply, Awaitable):
        raise failure

    async def close() -> None:
        await reply
        raise failure

    return close()


def _produce_error(topic: ProduceRequest.Topic, error: ErrorCode) -> ProduceResponse.Topic:
    result_type = ProduceResponse.Topic.Partition
    return ProduceResponse.Topic(
        name=topic.name,
        topic_id=topic.topic_id,
        partition_responses=[
            result_type(index=d.index, error_code=error, base_offset=-1) for d in topic.partition_data
        ],
    )


def fetch(call: AuthorizedRequest[FetchRequest]) -> Any:
    """Authorize a Fetch request, which requires CLUSTER_ACTION if it comes from a follower.

    For consumers, the handler checks READ on each topic, because a fetch session can contain topics that the request
    does not list.
    """
    request, context = call.request, call.context
    has_state = context.api_version >= REPLICA_STATE_VERSION
    if (request.replica_state.replica_id if has_state else request.replica_id) < 0:
        return call.handle()
    if call.may_on_cluster(Operation.CLUSTER_ACTION):
        context.access = None
        return call.handle()
    return FetchResponse(responses=denied_fetch_topics(request, _DENIED))


def denied_fetch_topics(request: FetchRequest, error: ErrorCode) -> list[FetchResponse.Topic]:
    """Return Fetch results that have an error for every requested partition."""
    return [
        FetchResponse.Topic(
            topic=topic.topic,
            topic_id=topic.topic_id,
            partitions=[denied_fetch_partition(p.partition, error) for p in topic.partitions],
        )
        for topic in request.topics
    ]


def denied_fetch_partition(index: int, error: ErrorCode = _DENIED) -> FetchResponse.Topic.Partition:
    """Return the Fetch result for a partition that the client may not read."""
    return FetchResponse.Topic.Partition(
        partition_index=index, error_code=error, high_watermark=-1, aborted_transactions=[], records=b""
    )


def list_offsets(call: AuthorizedRequest[ListOffsetsRequest]) -> Any:
    """Authorize a ListOffsets request, which requires DESCRIBE on each topic."""
    result_type = ListOffsetsResponse.Topic
    return call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.topics,
        lambda topic: call.may_on_topic(Operation.DESCRIBE, topic.name),
        lambda topic: result_type(
            name=topic.name,
            partitions=[
                result_type.Partition(partition_index=p.partition_index, error_code=_DENIED) for p in topic.partitions
            ],
        ),
    )


def offset_for_leader_epoch(call: AuthorizedRequest[OffsetForLeaderEpochRequest]) -> Any:
    """Authorize an OffsetForLeaderEpoch request.

    It requires either CLUSTER_ACTION, which followers have, or DESCRIBE on each topic.
    """
    if call.access.rules.allows(Operation.CLUSTER_ACTION, ResourceType.CLUSTER, CLUSTER_NAME):
        return call.handle()
    result_type = OffsetForLeaderEpochResponse.Topic
    return call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.topics,
        lambda topic: call.may_on_topic(Operation.DESCRIBE, topic.topic),
        lambda topic: result_type(
            topic=topic.topic,
            partitions=[result_type.Partition(partition=p.partition, error_code=_DENIED) for p in topic.partitions],
        ),
    )


def delete_records(call: AuthorizedRequest[DeleteRecordsRequest]) -> Any:
    """Authorize a DeleteRecords request, which requires DELETE on each topic."""
    result_type = DeleteRecordsResponse.Topic
    return call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.topics,
        lambda topic: call.may_on_topic(Operation.DELETE, topic.name),
        lambda topic: result_type(
            name=topic.name,
            partitions=[
                result_type.Partition(partition_index=p.partition_index, low_watermark=-1, error_code=_DENIED)
                for p in topic.partitions
            ],
        ),
    )


def describe_producers(call: AuthorizedRequest[DescribeProducersRequest]) -> Any:
    """Authorize a DescribeProducers request, which requires READ on each topic.

    Invalid topic names are passed unchecked to the handler, which rejects them.
    """
    result_type = DescribeProducersResponse.Topic
    return call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.topics,
        lambda topic: invalid_topic_name(topic.name) is not None or call.may_on_topic(Operation.READ, topic.name),
        lambda topic: result_type(
            name=topic.name,
            partitions=[
                result_type.Partition(
                    partition_index=index, error_code=_DENIED, error_message=_DENIED.text, active_producers=[]
                )
                for index in topic.partition_indexes
            ],
        ),
    )
