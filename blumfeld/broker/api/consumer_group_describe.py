"""ConsumerGroupDescribe, versions 0–1: describe consumer groups and their members (KIP-848, KIP-1099)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.api.describe_groups import group_authorized_operations
from blumfeld.coordinator.group.consumer.groups import describe_error
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_group_describe import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.coordinator.group.group_coordinator import GroupCoordinator


def consumer_group_describe(
    broker: Broker, context: Context, request: ConsumerGroupDescribeRequest
) -> ConsumerGroupDescribeResponse:
    """Return the current state of each requested group."""
    if not broker.groups.serves("consumer"):
        rejected = [describe_error(group_id, ErrorCode.UNSUPPORTED_VERSION) for group_id in request.group_ids]
        return ConsumerGroupDescribeResponse(groups=rejected)
    groups = [_describe_one(broker.groups, group_id) for group_id in dict.fromkeys(request.group_ids)]
    if request.include_authorized_operations:
        for group in groups:
            if group.error_code == ErrorCode.NONE:
                group.authorized_operations = group_authorized_operations(context, group.group_id)
    return ConsumerGroupDescribeResponse(groups=groups)


def _describe_one(groups: GroupCoordinator, group_id: str) -> ConsumerGroupDescribeResponse.Group:
    if not group_id:
        return describe_error("", ErrorCode.INVALID_GROUP_ID)
    return groups.read(
        group_id,
        lambda machine: machine.consumer.describe(group_id),
        lambda error: describe_error(group_id, error),
    )
