"""DeleteGroups 0–3: delete empty groups and their offsets (KIP-229)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest, DeleteGroupsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply


def delete_groups(broker: Broker, context: Context, request: DeleteGroupsRequest) -> Reply[DeleteGroupsResponse]:
    """Delete the groups and respond once their tombstones are replicated."""
    shared = broker.groups.share_groups_of(request.groups_names)
    if shared:
        return _with_states(broker, request.groups_names, shared)
    replies = broker.groups.delete_groups(request.groups_names)
    answers = [reply for reply in replies if isinstance(reply, DeleteGroupsResponse)]
    return _joined(answers) if len(answers) == len(replies) else _joined_later(replies)


async def _with_states(broker: Broker, group_ids: list[str], shared: list[str]) -> DeleteGroupsResponse:
    """Delete share groups' state before the groups, so that a new group with the same ID does not inherit it."""
    assert broker.shares is not None
    groups = broker.shares.groups
    errors = zip(shared, await asyncio.gather(*(groups.forget(group_id) for group_id in shared)), strict=True)
    failed = {group_id: error for group_id, error in errors if error is not ErrorCode.NONE}
    replies = broker.groups.delete_groups([group_id for group_id in group_ids if group_id not in failed])
    response = await _joined_later(replies)
    response.results += [
        DeleteGroupsResponse.Result(group_id=group_id, error_code=error) for group_id, error in failed.items()
    ]
    return response


async def _joined_later(replies: list[Reply[DeleteGroupsResponse]]) -> DeleteGroupsResponse:
    return _joined(list(await asyncio.gather(*(_settle(reply) for reply in replies))))


async def _settle(reply: Reply[DeleteGroupsResponse]) -> DeleteGroupsResponse:
    return await reply if isinstance(reply, Awaitable) else reply


def _joined(answers: list[DeleteGroupsResponse]) -> DeleteGroupsResponse:
    return DeleteGroupsResponse(results=[result for answer in answers for result in answer.results])
