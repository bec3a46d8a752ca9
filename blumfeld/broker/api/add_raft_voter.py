"""AddRaftVoter, versions 0–1: add a controller to the voters of the metadata quorum (KIP-853)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.add_raft_voter import AddRaftVoterRequest, AddRaftVoterResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def add_raft_voter(broker: Broker, context: Context, request: AddRaftVoterRequest) -> AddRaftVoterResponse:
    """Forward an AddRaftVoter request to the active controller and return its response."""
    return await forward(broker, context, request)
