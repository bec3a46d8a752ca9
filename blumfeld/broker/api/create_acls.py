"""CreateAcls, versions 1–3: create ACLs (KIP-140; KIP-290 prefixes; KIP-373 user resources in version 3)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.broker.metadata.published_image import wait_for_acls
from blumfeld.cluster.controller.api.acls import any_missing
from blumfeld.protocol.messages.create_acls import CreateAclsRequest, CreateAclsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def create_acls(broker: Broker, context: Context, request: CreateAclsRequest) -> CreateAclsResponse:
    """Forward the request to the controller and wait until this broker's metadata has the new ACLs."""
    response = await forward(broker, context, request)
    created = [acl for acl, result in zip(request.creations, response.results, strict=False) if not result.error_code]
    if created:
        await wait_for_acls(broker, lambda acls: not any_missing(acls, created))
    return response
