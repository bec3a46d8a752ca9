"""UpdateFeatures, versions 0–2: change the finalized feature levels (KIP-584, KIP-778)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest, UpdateFeaturesResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def update_features(broker: Broker, context: Context, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse:
    """Forward an UpdateFeatures request to the active controller and return its response."""
    return await forward(broker, context, request, request.timeout_ms)
