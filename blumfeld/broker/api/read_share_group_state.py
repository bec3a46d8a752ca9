"""ReadShareGroupState, version 0: return a share-partition's stored state to the partition leader (KIP-932)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.share.state_requests import handle_each_partition
from blumfeld.coordinator.share.share_coordinator import ShareCoordinator
from blumfeld.protocol.messages.read_share_group_state import (
    ReadShareGroupStateRequest,
    ReadShareGroupStateResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply


def read_share_group_state(
    broker: Broker, context: Context, request: ReadShareGroupStateRequest
) -> Reply[ReadShareGroupStateResponse]:
    """Read the state of each partition from the share coordinator."""
    return handle_each_partition(broker, request, ReadShareGroupStateResponse, ShareCoordinator.read)
