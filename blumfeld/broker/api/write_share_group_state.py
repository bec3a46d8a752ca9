"""WriteShareGroupState 0–1: a leader has a share group's state kept (KIP-932), with what is done with (1, KIP-1226)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.share.state_requests import answer_each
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
    """An answer for each partition."""
    return answer_each(broker, request, WriteShareGroupStateResponse, ShareCoordinator.write)
