"""The values of control records, which the broker writes to a log alongside user records.

The record key contains the type (`records.ControlType`). Transaction markers can occur in any partition; the other
types occur only in Raft logs and snapshots.
"""

from __future__ import annotations

from blumfeld.protocol.declare import Data, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int16, Int32, Int64, String, UInt16, Uuid


class EndTxnMarker(Data, versions="0"):
    """The marker that aborts (control type 0) or commits (type 1) a transaction in a partition (KIP-98).

    The encoded value is preceded by its version.
    """

    coordinator_epoch: Int32


class LeaderChangeMessage(Data, versions="0-1", flexible="0+"):
    """The control record that starts a Raft epoch and lists its voters (type 2, KIP-595).

    Version 1 adds the voters' directory ids (KIP-853). Writers must still use version 0, because readers of the log
    fail on any other version.
    """

    version: Int16
    leader_id: Int32
    voters: Array[Voter]
    granting_voters: Array[Voter]

    class Voter(Struct):
        voter_id: Int32
        voter_directory_id: Uuid = field(versions="1+", default=ZERO_UUID)


class SnapshotHeaderRecord(Data, versions="0", flexible="0+"):
    """The first control record of a snapshot (type 3, KIP-630)."""

    version: Int16
    last_contained_log_timestamp: Int64


class SnapshotFooterRecord(Data, versions="0", flexible="0+"):
    """The last control record of a snapshot (type 4, KIP-630)."""

    version: Int16


class KRaftVersionRecord(Data, versions="0", flexible="0+"):
    """The control record that sets the quorum's kraft.version (type 5, KIP-853)."""

    version: Int16
    kraft_version: Int16


class VotersRecord(Data, versions="0", flexible="0+"):
    """The control record that sets the quorum's voters (type 6, KIP-853).

    It takes effect as soon as it is appended.
    """

    version: Int16
    voters: Array[Voter]

    class Voter(Struct):
        voter_id: Int32
        voter_directory_id: Uuid
        endpoints: Array[Endpoint]
        kraft_version_feature: KRaftVersionFeature

        class Endpoint(Struct):
            name: String
            host: String
            port: UInt16

        class KRaftVersionFeature(Struct):
            min_supported_version: Int16
            max_supported_version: Int16
