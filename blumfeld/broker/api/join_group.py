"""JoinGroup, versions 0–9: join a classic group (KIP-345, KIP-394, KIP-814)."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING

from blumfeld.coordinator.group.member import Client
from blumfeld.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply

FIRST_VERSION_WITH_NULL_PROTOCOL = 7


def join_group(broker: Broker, context: Context, request: JoinGroupRequest) -> Reply[JoinGroupResponse]:
    """Add the member to the group and respond when the group's next generation starts.

    The client's host is stored as `/<address>`, as in Apache Kafka.
    """
    client = Client(context.client_id, f"/{context.client_host}", context.connection_id)
    reply = broker.groups.join_group(request, context.api_version, client)
    if isinstance(reply, JoinGroupResponse):
        return _for_version(reply, context.api_version)
    return reply if context.api_version >= FIRST_VERSION_WITH_NULL_PROTOCOL else _for_version_async(reply, context)


async def _for_version_async(reply: Awaitable[JoinGroupResponse], context: Context) -> JoinGroupResponse:
    return _for_version(await reply, context.api_version)


def _for_version(response: JoinGroupResponse, version: int) -> JoinGroupResponse:
    """Replace a null protocol name with an empty string for versions before 7."""
    if version < FIRST_VERSION_WITH_NULL_PROTOCOL and response.protocol_name is None:
        response.protocol_name = ""
    return response
