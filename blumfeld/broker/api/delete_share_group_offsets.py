"""DeleteShareGroupOffsets, version 0: delete an empty share group's offsets for the given topics (KIP-932)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.features import SHARE_VERSION
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply


def delete_share_group_offsets(
    broker: Broker, context: Context, request: DeleteShareGroupOffsetsRequest
) -> Reply[DeleteShareGroupOffsetsResponse]:
    """Delete the offsets and respond once the share coordinators have removed them."""
    error = ErrorCode.NONE if broker.image.features.level(SHARE_VERSION) else ErrorCode.UNSUPPORTED_VERSION
    if not request.group_id:
        error = error or ErrorCode.INVALID_GROUP_ID
    if error is not ErrorCode.NONE:
        return DeleteShareGroupOffsetsResponse(error_code=error, error_message=error.text, responses=[])
    assert broker.shares is not None
    return broker.shares.groups.delete_offsets(request)
