"""Authorization guards for the producer ID and transaction APIs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.broker.api.add_partitions_to_txn import FIRST_BATCHED
from blumfeld.cluster.controller.topic_names import is_internal_topic
from blumfeld.coordinator.txn.overview import undescribed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnTopicResult
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersResponse
from blumfeld.security.acls import CLUSTER_NAME, Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.broker.middleware.authorization.authorized_request import Asking

_TRANSACTION = ResourceType.TRANSACTIONAL_ID
_REFUSED = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
_CLUSTER_REFUSED = ErrorCode.CLUSTER_AUTHORIZATION_FAILED


def init_producer_id(asking: Asking) -> Any:
    """Require WRITE on the transactional ID or, without one, IDEMPOTENT_WRITE on the cluster or WRITE on any topic."""
    transactional_id, rules = asking.request.transactional_id, asking.access.rules
    if transactional_id is not None:
        error = ErrorCode.NONE if asking.may(Operation.WRITE, _TRANSACTION, transactional_id) else _REFUSED
    elif rules.allow_somewhere(Operation.WRITE, ResourceType.TOPIC):
        error = ErrorCode.NONE
    else:
        error = ErrorCode.NONE if asking.may_with_cluster(Operation.IDEMPOTENT_WRITE) else _CLUSTER_REFUSED
    return asking.refuse(error, producer_epoch=-1) if error else asking.handle()


def add_partitions_to_txn(asking: Asking) -> Any:
    """Require WRITE on the transactional ID and every topic from clients, and CLUSTER_ACTION from brokers."""
    request = asking.request
    if asking.context.api_version >= FIRST_BATCHED:
        return asking.handle() if asking.may_with_cluster(Operation.CLUSTER_ACTION) else asking.refuse(_CLUSTER_REFUSED)
    topics = request.v3_and_below_topics
    if not asking.may(Operation.WRITE, _TRANSACTION, request.v3_and_below_transactional_id):
        return _not_added(asking, {(topic.name, index): _REFUSED for topic in topics for index in topic.partitions})
    refused = {
        topic.name
        for topic in topics
        if is_internal_topic(topic.name) or not asking.may_with_topic(Operation.WRITE, topic.name)
    }
    if not refused:
        return asking.handle()
    known = asking.broker.image.topics
    errors = {}
    for topic in topics:
        for index in topic.partitions:
            if topic.name in refused:
                error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            elif known.partition_by_name(topic.name, index) is None:
                error = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            else:
                error = ErrorCode.OPERATION_NOT_ATTEMPTED
            errors[topic.name, index] = error
    return _not_added(asking, errors)


def _not_added(asking: Asking, errors: dict[tuple[str, int], ErrorCode]) -> Any:
    answer = AddPartitionsToTxnTopicResult
    results: dict[str, AddPartitionsToTxnTopicResult] = {}
    for (topic, index), error in errors.items():
        result = results.setdefault(topic, answer(name=topic, results_by_partition=[]))
        result.results_by_partition.append(answer.Partition(partition_index=index, partition_error_code=error))
    return type(asking.request).RESPONSE(results_by_topic_v3_and_below=list(results.values()))


def add_offsets_to_txn(asking: Asking) -> Any:
    """Require WRITE on the transactional ID and READ on the group."""
    request = asking.request
    if not asking.may(Operation.WRITE, _TRANSACTION, request.transactional_id):
        return asking.refuse(_REFUSED)
    if not asking.may(Operation.READ, ResourceType.GROUP, request.group_id):
        return asking.refuse(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    return asking.handle()


def end_txn(asking: Asking) -> Any:
    """Require WRITE on the transactional ID."""
    if asking.may(Operation.WRITE, _TRANSACTION, asking.request.transactional_id):
        return asking.handle()
    return asking.refuse(_REFUSED)


def write_txn_markers(asking: Asking) -> Any:
    """Require CLUSTER_ACTION, which brokers have, or ALTER on the cluster."""
    if asking.access.rules.allow(Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME):
        return asking.handle()
    if asking.may_with_cluster(Operation.CLUSTER_ACTION):
        return asking.handle()
    answer = WriteTxnMarkersResponse.Marker
    return WriteTxnMarkersResponse(
        markers=[
            answer(
                producer_id=marker.producer_id,
                topics=[
                    answer.Topic(
                        name=topic.name,
                        partitions=[
                            answer.Topic.Partition(partition_index=index, error_code=_CLUSTER_REFUSED)
                            for index in topic.partition_indexes
                        ],
                    )
                    for topic in marker.topics
                ],
            )
            for marker in asking.request.markers
        ]
    )


def describe_transactions(asking: Asking) -> Any:
    """Require DESCRIBE on each transactional ID, and omit the topics that the client may not describe."""

    def visible(response: Any) -> Any:
        for state in response.transaction_states:
            state.topics = [topic for topic in state.topics if asking.sees_topic(topic.topic)]
        return response

    reply = asking.part_by_part(
        "transactional_ids",
        "transaction_states",
        lambda transactional_id: asking.may(Operation.DESCRIBE, _TRANSACTION, transactional_id),
        lambda transactional_id: undescribed(transactional_id, _REFUSED),
    )
    return asking.changed(reply, visible)


def list_transactions(asking: Asking) -> Any:
    """List only the transactional IDs that the client may describe."""
    rules = asking.access.rules

    def visible(response: Any) -> Any:
        response.transaction_states = [
            state
            for state in response.transaction_states
            if rules.allow(Operation.DESCRIBE, _TRANSACTION, state.transactional_id)
        ]
        return response

    return asking.changed(asking.handle(), visible)
