"""WriteShareGroupState, versions 0–1: persist the state of share-partitions (KIP-932, KIP-1226)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.share.state_requests import handle_each_partition
from blumfeld.coordinator.share.share_coordinator import ShareCoordinator
from blumfeld.protocol.messages.write_share_group_state import (
    WriteShareGroupStateRequest,
    WriteShareGroupStateResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply


def write_share_group_state(
    broker: Broker, context: Context, request: WriteShareGroupStateRequest
) -> Reply[WriteShareGroupStateResponse]:
    """Write the state of each partition through the share coordinator."""
    return handle_each_partition(broker, request, WriteShareGroupStateResponse, ShareCoordinator.write)
