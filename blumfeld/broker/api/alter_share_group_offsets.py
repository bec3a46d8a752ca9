"""AlterShareGroupOffsets, version 0: reset the start offsets of an empty share group (KIP-932)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.features import SHARE_VERSION
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_share_group_offsets import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply


def alter_share_group_offsets(
    broker: Broker, context: Context, request: AlterShareGroupOffsetsRequest
) -> Reply[AlterShareGroupOffsetsResponse]:
    """Reset the offsets and respond once the share coordinators have stored them."""
    error = ErrorCode.NONE if broker.image.features.level(SHARE_VERSION) else ErrorCode.UNSUPPORTED_VERSION
    if not request.group_id:
        error = error or ErrorCode.INVALID_GROUP_ID
    if error is not ErrorCode.NONE:
        return AlterShareGroupOffsetsResponse(error_code=error, error_message=error.text, responses=[])
    assert broker.shares is not None
    return broker.shares.groups.alter_offsets(request)
