"""ReadShareGroupStateSummary, versions 0–1: return start offsets and delivery progress (KIP-932, KIP-1226)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.share.state_requests import handle_each_partition
from blumfeld.coordinator.share.share_coordinator import ShareCoordinator
from blumfeld.protocol.messages.read_share_group_state_summary import (
    ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply


def read_share_group_state_summary(
    broker: Broker, context: Context, request: ReadShareGroupStateSummaryRequest
) -> Reply[ReadShareGroupStateSummaryResponse]:
    """Read the state summary of each partition from the share coordinator."""
    return handle_each_partition(broker, request, ReadShareGroupStateSummaryResponse, ShareCoordinator.summarize)
