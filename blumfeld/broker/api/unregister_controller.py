"""UnregisterController, version 0: remove a controller's registration from the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.unregister_controller import UnregisterControllerRequest, UnregisterControllerResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def unregister_controller(
    broker: Broker, context: Context, request: UnregisterControllerRequest
) -> UnregisterControllerResponse:
    """Forward an UnregisterController request to the active controller and return its response."""
    return await forward(broker, context, request)
