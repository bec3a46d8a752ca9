"""ShareGroupDescribe, version 1: describe the state and members of share groups (KIP-932)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.api.describe_groups import group_authorized_operations
from blumfeld.cluster.metadata.features import SHARE_VERSION
from blumfeld.coordinator.group.share.groups import describe_error
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeRequest, ShareGroupDescribeResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


def share_group_describe(
    broker: Broker, context: Context, request: ShareGroupDescribeRequest
) -> ShareGroupDescribeResponse:
    """Return the current state of each requested group."""
    if not broker.image.features.level(SHARE_VERSION):
        groups = [describe_error(group_id, ErrorCode.UNSUPPORTED_VERSION) for group_id in request.group_ids]
        return ShareGroupDescribeResponse(groups=groups)
    assert broker.shares is not None
    groups = broker.shares.groups.describe(request.group_ids)
    if request.include_authorized_operations:
        for group in groups:
            if group.error_code == ErrorCode.NONE:
                group.authorized_operations = group_authorized_operations(context, group.group_id)
    return ShareGroupDescribeResponse(groups=groups)
