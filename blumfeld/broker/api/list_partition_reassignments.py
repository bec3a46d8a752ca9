"""ListPartitionReassignments, version 0: list the reassignments in progress (KIP-455)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def list_partition_reassignments(
    broker: Broker, context: Context, request: ListPartitionReassignmentsRequest
) -> ListPartitionReassignmentsResponse:
    """Forward a ListPartitionReassignments request to the active controller and return its response."""
    return await forward(broker, context, request, request.timeout_ms)
