"""InitializeShareGroupState, version 0: initialize or reset the state of share-partitions (KIP-932)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.share.state_requests import handle_each_partition
from blumfeld.coordinator.share.share_coordinator import ShareCoordinator
from blumfeld.protocol.messages.initialize_share_group_state import (
    InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply


def initialize_share_group_state(
    broker: Broker, context: Context, request: InitializeShareGroupStateRequest
) -> Reply[InitializeShareGroupStateResponse]:
    """Initialize the state of each partition through the share coordinator."""
    return handle_each_partition(broker, request, InitializeShareGroupStateResponse, ShareCoordinator.initialize)
