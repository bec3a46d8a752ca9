"""FindCoordinator, versions 0–6: find a group, transaction or share coordinator (KIP-699, KIP-932).

If the coordinator's internal topic does not exist, the broker creates it and waits briefly before responding. It
returns COORDINATOR_NOT_AVAILABLE only if the wait times out, whereas Apache Kafka returns that error immediately.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING

from blumfeld.broker.metadata.advertised_addresses import Address
from blumfeld.broker.metadata.leader_hints import node_endpoints
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
from blumfeld.protocol.primitives import uuid_from_text

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.coordinator.runtime.internal_topic import InternalTopic

CREATION_WAIT_MS = 3_000
FIRST_VERSION_WITH_SEVERAL_KEYS = 4
FIRST_VERSION_WITH_SHARES = 6

_NO_NODE = Address(-1, "", -1, None)


class CoordinatorType(IntEnum):
    """The type of coordinator that a key refers to."""

    GROUP = 0
    TRANSACTION = 1
    SHARE = 2


def find_coordinator(
    broker: Broker, context: Context, request: FindCoordinatorRequest
) -> Reply[FindCoordinatorResponse]:
    """Look up the coordinators in the metadata, creating the internal topic first if necessary."""
    topic = _topic(broker, context, request.key_type)
    if topic is not None and not topic.exists:
        return _after_creation(broker, context, request, topic)
    return _build_response(broker, context, request)


def _topic(broker: Broker, context: Context, key_type: int) -> InternalTopic | None:
    if key_type == CoordinatorType.GROUP:
        return broker.groups.topic
    if key_type == CoordinatorType.TRANSACTION:
        return broker.transactions.topic
    if key_type != CoordinatorType.SHARE or context.api_version < FIRST_VERSION_WITH_SHARES or broker.shares is None:
        return None
    return broker.shares.coordinator.topic


def _is_valid(key_type: int, key: str) -> bool:
    """Return whether a key is well formed. A share key must have the form `group:topicId:partition`."""
    if key_type != CoordinatorType.SHARE:
        return True
    parts = key.rsplit(":", 2)
    try:
        return len(parts) == 3 and bool(parts[0].strip() and uuid_from_text(parts[1])) and parts[2].isdecimal()
    except ValueError:
        return False


async def _after_creation(
    broker: Broker, context: Context, request: FindCoordinatorRequest, topic: InternalTopic
) -> FindCoordinatorResponse:
    await topic.ensure(CREATION_WAIT_MS)
    return _build_response(broker, context, request)


def _build_response(broker: Broker, context: Context, request: FindCoordinatorRequest) -> FindCoordinatorResponse:
    if context.api_version < FIRST_VERSION_WITH_SEVERAL_KEYS:
        error, node = _find(broker, context, request.key_type, request.key)
        return FindCoordinatorResponse(
            error_code=error,
            error_message=error.text or error.name,
            node_id=node.node_id,
            host=node.host,
            port=node.port,
        )
    return FindCoordinatorResponse(
        coordinators=[_coordinator_entry(broker, context, request.key_type, key) for key in request.coordinator_keys]
    )


def _coordinator_entry(
    broker: Broker, context: Context, key_type: int, key: str
) -> FindCoordinatorResponse.Coordinator:
    error, node = _find(broker, context, key_type, key)
    return FindCoordinatorResponse.Coordinator(
        key=key,
        node_id=node.node_id,
        host=node.host,
        port=node.port,
        error_code=error,
        error_message=error.text,
    )


def _find(broker: Broker, context: Context, key_type: int, key: str) -> tuple[ErrorCode, Address]:
    topic = _topic(broker, context, key_type)
    if topic is None or not _is_valid(key_type, key):
        return ErrorCode.INVALID_REQUEST, _NO_NODE
    partition = broker.image.topics.partition_by_name(topic.name, topic.partition_for(key))
    node_id = _NO_NODE.node_id if partition is None else partition.leader
    if not broker.image.cluster.is_alive(node_id):
        return ErrorCode.COORDINATOR_NOT_AVAILABLE, _NO_NODE
    node = next(node_endpoints(broker, context, (node_id,)), None)
    if node is None:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE, _NO_NODE
    return ErrorCode.NONE, node
