"""DeleteAcls, versions 1–3: delete the ACLs that match filters (KIP-140, KIP-290)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.broker.metadata.published_image import wait_for_acls
from blumfeld.cluster.controller.api.acls import all_deleted
from blumfeld.protocol.messages.delete_acls import DeleteAclsRequest, DeleteAclsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def delete_acls(broker: Broker, context: Context, request: DeleteAclsRequest) -> DeleteAclsResponse:
    """Forward the request to the controller and wait until the ACLs are gone from this broker's metadata."""
    response = await forward(broker, context, request)
    deleted = [acl for result in response.filter_results for acl in result.matching_acls or ()]
    if deleted:
        await wait_for_acls(broker, lambda acls: all_deleted(acls, deleted))
    return response
