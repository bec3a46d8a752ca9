"""CreateDelegationToken, versions 1–3: create a delegation token for a principal (KIP-48, KIP-373)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.create_delegation_token import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def create_delegation_token(
    broker: Broker, context: Context, request: CreateDelegationTokenRequest
) -> CreateDelegationTokenResponse:
    """Forward a CreateDelegationToken request to the active controller and return its response."""
    return await forward(broker, context, request)
