"""StreamsGroupDescribe 0: describe the state, topology, members and tasks of streams groups (KIP-1071)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.api.describe_groups import operations_on
from blumfeld.coordinator.group.streams.describing import undescribed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_describe import (
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.coordinator.group.group_coordinator import GroupCoordinator


def streams_group_describe(
    broker: Broker, context: Context, request: StreamsGroupDescribeRequest
) -> StreamsGroupDescribeResponse:
    """Return the current state of each requested group."""
    if not broker.groups.serves("streams"):
        refused = [undescribed(group_id, ErrorCode.UNSUPPORTED_VERSION) for group_id in request.group_ids]
        return StreamsGroupDescribeResponse(groups=refused)
    groups = [_described(broker.groups, group_id) for group_id in dict.fromkeys(request.group_ids)]
    if request.include_authorized_operations:
        for group in groups:
            if group.error_code == ErrorCode.NONE:
                group.authorized_operations = operations_on(context, group.group_id)
    return StreamsGroupDescribeResponse(groups=groups)


def _described(groups: GroupCoordinator, group_id: str) -> StreamsGroupDescribeResponse.Group:
    if not group_id:
        return undescribed("", ErrorCode.INVALID_GROUP_ID)
    return groups.look(
        group_id,
        lambda machine: machine.streams.describe(group_id),
        lambda error: undescribed(group_id, error),
    )
