"""DeleteShareGroupState 0: delete the stored state of share-partitions (KIP-932)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.share.state_requests import answer_each
from blumfeld.coordinator.share.share_coordinator import ShareCoordinator
from blumfeld.protocol.messages.delete_share_group_state import (
    DeleteShareGroupStateRequest,
    DeleteShareGroupStateResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply


def delete_share_group_state(
    broker: Broker, context: Context, request: DeleteShareGroupStateRequest
) -> Reply[DeleteShareGroupStateResponse]:
    """Delete the state of each partition through the share coordinator."""
    return answer_each(broker, request, DeleteShareGroupStateResponse, ShareCoordinator.delete)
