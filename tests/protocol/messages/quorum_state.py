"""The schema of the `quorum-state` file, which stores these fields and `data_version` as JSON (KIP-595)."""

from __future__ import annotations

from blumfeld.protocol.declare import Data, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int32, Int64, String, Uuid


class QuorumStateData(Data, versions="0-1", flexible="0+"):
    """The durable election state of a Raft replica: its epoch, its vote and the leader.

    Version 0 lists the static voters by id (KIP-595). Version 1 adds the directory id of the voted candidate (KIP-853).
    """

    cluster_id: String = field(versions="0", default="")
    leader_id: Int32 = -1
    leader_epoch: Int32 = -1
    voted_id: Int32 = -1
    voted_directory_id: Uuid = field(versions="1+", default=ZERO_UUID)
    applied_offset: Int64 = field(versions="0", default=0)
    current_voters: Array[Voter] | None = field(versions="0", default=[])

    class Voter(Struct):
        voter_id: Int32
