"""LeaveGroup, versions 0–5: remove one member or, from version 3, several members from a classic group (KIP-345)."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply

FIRST_VERSION_WITH_SEVERAL_MEMBERS = 3


def leave_group(broker: Broker, context: Context, request: LeaveGroupRequest) -> Reply[LeaveGroupResponse]:
    """Remove one or more members from a classic group.

    Before version 3, a request has a single member, and that member's error becomes the top-level error.
    """
    if context.api_version >= FIRST_VERSION_WITH_SEVERAL_MEMBERS:
        return broker.groups.leave_group(request)
    request.members = [LeaveGroupRequest.Member(member_id=request.member_id)]
    reply = broker.groups.leave_group(request)
    return (
        _single_member_response(reply)
        if isinstance(reply, LeaveGroupResponse)
        else _single_member_response_async(reply)
    )


async def _single_member_response_async(reply: Awaitable[LeaveGroupResponse]) -> LeaveGroupResponse:
    return _single_member_response(await reply)


def _single_member_response(response: LeaveGroupResponse) -> LeaveGroupResponse:
    error = response.error_code
    if error == ErrorCode.NONE and response.members:
        error = response.members[0].error_code
    return LeaveGroupResponse(error_code=error)
