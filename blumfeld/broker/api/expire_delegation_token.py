"""ExpireDelegationToken, versions 1–2: expire a delegation token (KIP-48)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.expire_delegation_token import (
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def expire_delegation_token(
    broker: Broker, context: Context, request: ExpireDelegationTokenRequest
) -> ExpireDelegationTokenResponse:
    """Forward an ExpireDelegationToken request to the active controller and return its response."""
    return await forward(broker, context, request)
