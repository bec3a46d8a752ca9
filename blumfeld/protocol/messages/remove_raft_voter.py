"""RemoveRaftVoter (key 81): remove a voter from the metadata quorum (KIP-853)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Int16, Int32, String, Uuid


class RemoveRaftVoterRequest(Request["RemoveRaftVoterResponse"], versions="0", flexible="0+"):
    """The node id and directory id of the voter to remove."""

    cluster_id: String | None
    voter_id: Int32
    voter_directory_id: Uuid


class RemoveRaftVoterResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
