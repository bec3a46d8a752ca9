"""ElectLeaders, versions 0–2: run preferred (KIP-183) or, from version 1, unclean leader elections (KIP-460)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.cluster.controller.error_responses import adapt_to_version
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest, ElectLeadersResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def elect_leaders(broker: Broker, context: Context, request: ElectLeadersRequest) -> ElectLeadersResponse:
    """Forward an ElectLeaders request to the active controller and return its response."""
    response = await forward(broker, context, request, request.timeout_ms)
    adapt_to_version(response, context.api_version)
    return response
