"""RenewDelegationToken, versions 1–2: extend the expiry time of a delegation token (KIP-48)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.renew_delegation_token import RenewDelegationTokenRequest, RenewDelegationTokenResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def renew_delegation_token(
    broker: Broker, context: Context, request: RenewDelegationTokenRequest
) -> RenewDelegationTokenResponse:
    """Forward a RenewDelegationToken request to the active controller and return its response."""
    return await forward(broker, context, request)
