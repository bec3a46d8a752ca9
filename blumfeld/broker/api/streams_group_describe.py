"""StreamsGroupDescribe, versions 0–1: describe the state, topology, members and tasks of streams groups (KIP-1071).

Topology descriptions (KIP-1331) are never stored, as in an Apache Kafka broker without a plugin for them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.api.describe_groups import group_authorized_operations
from blumfeld.coordinator.group.streams.description import describe_error
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_describe import (
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.coordinator.group.group_coordinator import GroupCoordinator

DESCRIPTION_NOT_STORED = 1


def streams_group_describe(
    broker: Broker, context: Context, request: StreamsGroupDescribeRequest
) -> StreamsGroupDescribeResponse:
    """Return the current state of each requested group."""
    if not broker.groups.serves("streams"):
        rejected = [describe_error(group_id, ErrorCode.UNSUPPORTED_VERSION) for group_id in request.group_ids]
        return StreamsGroupDescribeResponse(groups=rejected)
    groups = [_describe_one(broker.groups, group_id) for group_id in dict.fromkeys(request.group_ids)]
    for group in groups:
        if group.error_code != ErrorCode.NONE:
            continue
        if request.include_authorized_operations:
            group.authorized_operations = group_authorized_operations(context, group.group_id)
        if request.include_topology_description:
            group.topology_description_status = DESCRIPTION_NOT_STORED
    return StreamsGroupDescribeResponse(groups=groups)


def _describe_one(groups: GroupCoordinator, group_id: str) -> StreamsGroupDescribeResponse.Group:
    if not group_id:
        return describe_error("", ErrorCode.INVALID_GROUP_ID)
    return groups.read(
        group_id,
        lambda machine: machine.streams.describe(group_id),
        lambda error: describe_error(group_id, error),
    )
