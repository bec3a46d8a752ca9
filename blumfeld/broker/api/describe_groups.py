"""DescribeGroups, versions 0–6: describe the state and members of classic groups (KIP-430, KIP-1043)."""

from __future__ import annotations

from collections.abc import Generator
from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest, DescribeGroupsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.protocol.frame import EncodedResponse
    from blumfeld.protocol.schema import Response

_READ, _DELETE, _DESCRIBE, _DESCRIBE_CONFIGS, _ALTER_CONFIGS = 3, 6, 8, 10, 11
ALL_OPERATIONS = sum(1 << code for code in (_READ, _DELETE, _DESCRIBE, _DESCRIBE_CONFIGS, _ALTER_CONFIGS))
"""The bit mask of all group operations, reported when no ACLs restrict the client."""


def describe_groups(
    broker: Broker, context: Context, request: DescribeGroupsRequest
) -> Reply[Response | EncodedResponse]:
    """Return the state and members of each requested classic group."""
    version = context.api_version
    return broker.response_cache.encode_if_deferred(
        broker.time_slicer.result_of(_describe_all(broker, context, request)), version
    )


def group_authorized_operations(context: Context, group_id: str) -> int:
    """Return the bit mask of the operations that the client may perform on a group."""
    return ALL_OPERATIONS if context.access is None else context.access.group_operations(group_id)


def _describe_all(
    broker: Broker, context: Context, request: DescribeGroupsRequest
) -> Generator[None, None, DescribeGroupsResponse]:
    groups = []
    for group_id in request.groups:
        group = broker.groups.describe_group(group_id, context.api_version)
        if request.include_authorized_operations and group.error_code == ErrorCode.NONE:
            group.authorized_operations = group_authorized_operations(context, group.group_id)
        groups.append(group)
        yield
    return DescribeGroupsResponse(groups=groups)
