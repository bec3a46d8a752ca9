"""DescribeQuorum, versions 0–2: describe the metadata quorum's leader, voters and observers (KIP-595, KIP-853)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest, DescribeQuorumResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def describe_quorum(broker: Broker, context: Context, request: DescribeQuorumRequest) -> DescribeQuorumResponse:
    """Forward a DescribeQuorum request to the active controller and return its response."""
    return await forward(broker, context, request)
