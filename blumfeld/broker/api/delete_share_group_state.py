"""DeleteShareGroupState, version 0: delete the stored state of share-partitions (KIP-932)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.share.state_requests import handle_each_partition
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
    return handle_each_partition(broker, request, DeleteShareGroupStateResponse, ShareCoordinator.delete)
