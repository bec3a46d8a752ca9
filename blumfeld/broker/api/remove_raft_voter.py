"""RemoveRaftVoter, version 0: remove a controller from the voters of the metadata quorum (KIP-853)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest, RemoveRaftVoterResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def remove_raft_voter(
    broker: Broker, context: Context, request: RemoveRaftVoterRequest
) -> RemoveRaftVoterResponse:
    """Forward a RemoveRaftVoter request to the active controller and return its response."""
    return await forward(broker, context, request)
