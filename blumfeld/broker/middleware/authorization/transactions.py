"""ACL checks of the producer ID and transaction APIs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.broker.api.add_partitions_to_txn import FIRST_BATCHED
from blumfeld.cluster.controller.topic_names import is_internal_topic
from blumfeld.coordinator.txn.overview import describe_error
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnTopicResult
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersResponse
from blumfeld.security.acls import CLUSTER_NAME, Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
    from blumfeld.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
    from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
    from blumfeld.protocol.messages.describe_transactions import (
        DescribeTransactionsRequest,
        DescribeTransactionsResponse,
    )
    from blumfeld.protocol.messages.end_txn import EndTxnRequest
    from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
    from blumfeld.protocol.messages.list_transactions import ListTransactionsRequest, ListTransactionsResponse
    from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest

_TRANSACTION = ResourceType.TRANSACTIONAL_ID
_DENIED = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
_CLUSTER_DENIED = ErrorCode.CLUSTER_AUTHORIZATION_FAILED


def init_producer_id(call: AuthorizedRequest[InitProducerIdRequest]) -> Any:
    """Authorize an InitProducerId request.

    A transactional producer needs WRITE on its transactional ID. Any other producer needs either IDEMPOTENT_WRITE on
    the cluster or WRITE on any topic.
    """
    transactional_id, rules = call.request.transactional_id, call.access.rules
    if transactional_id is not None:
        error = ErrorCode.NONE if call.may(Operation.WRITE, _TRANSACTION, transactional_id) else _DENIED
    elif rules.allows_any(Operation.WRITE, ResourceType.TOPIC):
        error = ErrorCode.NONE
    else:
        error = ErrorCode.NONE if call.may_on_cluster(Operation.IDEMPOTENT_WRITE) else _CLUSTER_DENIED
    return call.deny(error, producer_epoch=-1) if error else call.handle()


def add_partitions_to_txn(call: AuthorizedRequest[AddPartitionsToTxnRequest]) -> Any:
    """Authorize an AddPartitionsToTxn request.

    Clients need WRITE on the transactional ID and on every topic. The versions that only brokers send require
    CLUSTER_ACTION instead.
    """
    request = call.request
    if call.context.api_version >= FIRST_BATCHED:
        return call.handle() if call.may_on_cluster(Operation.CLUSTER_ACTION) else call.deny(_CLUSTER_DENIED)
    topics = request.v3_and_below_topics
    if not call.may(Operation.WRITE, _TRANSACTION, request.v3_and_below_transactional_id):
        return _not_added(call, {(topic.name, index): _DENIED for topic in topics for index in topic.partitions})
    denied = {
        topic.name
        for topic in topics
        if is_internal_topic(topic.name) or not call.may_on_topic(Operation.WRITE, topic.name)
    }
    if not denied:
        return call.handle()
    known = call.broker.image.topics
    errors = {}
    for topic in topics:
        for index in topic.partitions:
            if topic.name in denied:
                error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            elif known.partition_by_name(topic.name, index) is None:
                error = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            else:
                error = ErrorCode.OPERATION_NOT_ATTEMPTED
            errors[topic.name, index] = error
    return _not_added(call, errors)


def _not_added(call: AuthorizedRequest[AddPartitionsToTxnRequest], errors: dict[tuple[str, int], ErrorCode]) -> Any:
    result_type = AddPartitionsToTxnTopicResult
    results: dict[str, AddPartitionsToTxnTopicResult] = {}
    for (topic, index), error in errors.items():
        result = results.setdefault(topic, result_type(name=topic, results_by_partition=[]))
        result.results_by_partition.append(result_type.Partition(partition_index=index, partition_error_code=error))
    return type(call.request).RESPONSE(results_by_topic_v3_and_below=list(results.values()))


def add_offsets_to_txn(call: AuthorizedRequest[AddOffsetsToTxnRequest]) -> Any:
    """Authorize an AddOffsetsToTxn request: it needs WRITE on the transactional ID and READ on the group."""
    request = call.request
    if not call.may(Operation.WRITE, _TRANSACTION, request.transactional_id):
        return call.deny(_DENIED)
    if not call.may(Operation.READ, ResourceType.GROUP, request.group_id):
        return call.deny(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    return call.handle()


def end_txn(call: AuthorizedRequest[EndTxnRequest]) -> Any:
    """Authorize an EndTxn request, which requires WRITE on the transactional ID."""
    if call.may(Operation.WRITE, _TRANSACTION, call.request.transactional_id):
        return call.handle()
    return call.deny(_DENIED)


def write_txn_markers(call: AuthorizedRequest[WriteTxnMarkersRequest]) -> Any:
    """Authorize a WriteTxnMarkers request, which requires CLUSTER_ACTION or ALTER on the cluster."""
    if call.access.rules.allows(Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME):
        return call.handle()
    if call.may_on_cluster(Operation.CLUSTER_ACTION):
        return call.handle()
    result_type = WriteTxnMarkersResponse.Marker
    return WriteTxnMarkersResponse(
        markers=[
            result_type(
                producer_id=marker.producer_id,
                topics=[
                    result_type.Topic(
                        name=topic.name,
                        partitions=[
                            result_type.Topic.Partition(partition_index=index, error_code=_CLUSTER_DENIED)
                            for index in topic.partition_indexes
                        ],
                    )
                    for topic in marker.topics
                ],
            )
            for marker in call.request.markers
        ]
    )


def describe_transactions(call: AuthorizedRequest[DescribeTransactionsRequest]) -> Any:
    """Authorize a DescribeTransactions request, which requires DESCRIBE on each transactional ID.

    Topics that the client may not describe are omitted from the response.
    """

    def filter_visible(response: DescribeTransactionsResponse) -> DescribeTransactionsResponse:
        for state in response.transaction_states:
            state.topics = [topic for topic in state.topics if call.is_topic_visible(topic.topic)]
        return response

    reply = call.handle_authorized_parts(
        call.request.transactional_ids,
        lambda response: response.transaction_states,
        lambda transactional_id: call.may(Operation.DESCRIBE, _TRANSACTION, transactional_id),
        lambda transactional_id: describe_error(transactional_id, _DENIED),
    )
    return call.map_response(reply, filter_visible)


def list_transactions(call: AuthorizedRequest[ListTransactionsRequest]) -> Any:
    """List only the transactional IDs that the client may describe."""
    rules = call.access.rules

    def filter_visible(response: ListTransactionsResponse) -> ListTransactionsResponse:
        response.transaction_states = [
            state
            for state in response.transaction_states
            if rules.allows(Operation.DESCRIBE, _TRANSACTION, state.transactional_id)
        ]
        return response

    return call.map_response(call.handle(), filter_visible)
