"""SyncGroup, versions 0–5: distribute a classic group's assignment to its members (KIP-345, KIP-559)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.rebalance import sync_error
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse

FIRST_VERSION_WITH_PROTOCOL = 5


def sync_group(broker: Broker, context: Context, request: SyncGroupRequest) -> Reply[SyncGroupResponse]:
    """Return a classic group member's assignment once the group leader has sent it.

    From version 5, a request without the protocol type and name is rejected.
    """
    if context.api_version >= FIRST_VERSION_WITH_PROTOCOL and None in (request.protocol_type, request.protocol_name):
        return sync_error(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    return broker.groups.sync_group(request)
