"""CreateAcls 1–3: access control lists are made (KIP-140; KIP-290 prefixes; 3: of users, KIP-373).

The controller decides; this broker passes the request on, and answers when it knows of the new ones itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.broker.metadata.published_image import wait_for_acls
from blumfeld.cluster.controller.api.acls import are_new
from blumfeld.protocol.messages.create_acls import CreateAclsRequest, CreateAclsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def create_acls(broker: Broker, context: Context, request: CreateAclsRequest) -> CreateAclsResponse:
    """Pass the request on, and wait for what was made to arrive."""
    response: CreateAclsResponse = await forward(broker, context, request)
    made = [acl for acl, result in zip(request.creations, response.results, strict=False) if not result.error_code]
    if made:
        await wait_for_acls(broker, lambda acls: not are_new(acls, made))
    return response
