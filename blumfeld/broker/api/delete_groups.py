"""DeleteGroups, versions 0–3: delete empty groups and their offsets (KIP-229)."""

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
    share_groups = broker.groups.share_groups_of(request.groups_names)
    if share_groups:
        return _delete_with_share_state(broker, request.groups_names, share_groups)
    replies = broker.groups.delete_groups(request.groups_names)
    responses = [reply for reply in replies if isinstance(reply, DeleteGroupsResponse)]
    return _merge(responses) if len(responses) == len(replies) else _merge_async(replies)


async def _delete_with_share_state(
    broker: Broker, group_ids: list[str], share_groups: list[str]
) -> DeleteGroupsResponse:
    """Delete the groups, after first deleting the share state of those that are share groups.

    This order prevents a new group with the same ID from inheriting the old state.
    """
    assert broker.shares is not None
    groups = broker.shares.groups
    errors = zip(
        share_groups, await asyncio.gather(*(groups.delete_state(group_id) for group_id in share_groups)), strict=True
    )
    failed = {group_id: error for group_id, error in errors if error is not ErrorCode.NONE}
    replies = broker.groups.delete_groups([group_id for group_id in group_ids if group_id not in failed])
    response = await _merge_async(replies)
    response.results += [
        DeleteGroupsResponse.Result(group_id=group_id, error_code=error) for group_id, error in failed.items()
    ]
    return response


async def _merge_async(replies: list[Reply[DeleteGroupsResponse]]) -> DeleteGroupsResponse:
    return _merge(list(await asyncio.gather(*(_await_reply(reply) for reply in replies))))


async def _await_reply(reply: Reply[DeleteGroupsResponse]) -> DeleteGroupsResponse:
    return await reply if isinstance(reply, Awaitable) else reply


def _merge(responses: list[DeleteGroupsResponse]) -> DeleteGroupsResponse:
    return DeleteGroupsResponse(results=[result for response in responses for result in response.results])
