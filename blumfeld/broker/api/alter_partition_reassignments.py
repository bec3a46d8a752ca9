"""AlterPartitionReassignments, versions 0–1: start or cancel partition reassignments (KIP-455, KIP-860)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def alter_partition_reassignments(
    broker: Broker, context: Context, request: AlterPartitionReassignmentsRequest
) -> AlterPartitionReassignmentsResponse:
    """Forward an AlterPartitionReassignments request to the active controller and return its response."""
    return await forward(broker, context, request, request.timeout_ms)
