"""AddRaftVoter (key 80): add a voter to the metadata quorum (KIP-853)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, String, UInt16, Uuid


class AddRaftVoterRequest(Request["AddRaftVoterResponse"], versions="0-1", flexible="0+"):
    """A request with the new voter's node id, directory id and listeners.

    Version 1 adds `ack_when_committed` (KIP-1186).
    """

    cluster_id: String | None
    timeout_ms: Int32
    voter_id: Int32
    voter_directory_id: Uuid
    listeners: Array[Listener]
    ack_when_committed: Bool = field(versions="1+", default=True)

    class Listener(Struct):
        name: String
        host: String
        port: UInt16


class AddRaftVoterResponse(Response, versions="0-1", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
