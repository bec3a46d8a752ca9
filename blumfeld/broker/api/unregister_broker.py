"""UnregisterBroker, version 0: remove a broker's registration from the cluster (KIP-631)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def unregister_broker(
    broker: Broker, context: Context, request: UnregisterBrokerRequest
) -> UnregisterBrokerResponse:
    """Forward an UnregisterBroker request to the active controller and return its response."""
    return await forward(broker, context, request)
