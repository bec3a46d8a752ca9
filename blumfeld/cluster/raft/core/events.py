"""Defines the inputs (events) and outputs (effects) of the Raft state machine.

An effect is an action for the caller to execute, such as sending a request. `core.step(now, event)` returns a list of
them.

Times are milliseconds of a monotonic clock. Effects must be executed in order, and no effect that follows a
`PersistElection` may run until the election state is durable.
"""

from __future__ import annotations

from enum import Enum
from typing import Any, NamedTuple, TypeAlias

from blumfeld.cluster.raft.core.messages import BatchInfo, FetchResponse, FetchSnapshotResponse, Request, Response
from blumfeld.cluster.raft.core.voters import Endpoint, VoterSet
from blumfeld.cluster.raft.listener import LeaderAndEpoch, OffsetAndEpoch
from blumfeld.cluster.raft.quorum_state import ElectionState

# --- Events ---


class Tick(NamedTuple):
    """The event that makes the Raft state machine check its timeouts.

    It must be sent at `core.next_deadline`. Sending it at other times is harmless.
    """


class RequestReceived(NamedTuple):
    """An incoming Raft request from another node. `token` identifies the request in the matching `Reply`."""

    request: Request
    token: Any


class ResponseReceived(NamedTuple):
    """The response to the outgoing Raft request that has this correlation id."""

    correlation_id: int
    response: Response


class Failure(Enum):
    """The reason why a request received no response."""

    LOST = "the connection was lost or the request timed out"
    REFUSED = "the connection was refused; the process is not running"
    UNSUPPORTED = "the peer does not support the required version of this request"


class RequestFailed(NamedTuple):
    """A notification that the outgoing Raft request with this correlation id failed and gets no response."""

    correlation_id: int
    failure: Failure


class Append(NamedTuple):
    """An event that asks the Raft leader to append one batch of records in the given epoch."""

    epoch: int
    record_count: int
    payload: Any


class Flushed(NamedTuple):
    """A notification that a requested flush of the metadata log has completed."""

    generation: int
    up_to: int


class SnapshotTaken(NamedTuple):
    """A notification that a locally generated snapshot is durable."""

    id: OffsetAndEpoch


class SnapshotInstalled(NamedTuple):
    """A notification that a downloaded snapshot has been validated and is durable.

    The event carries the voter set and kraft.version that the snapshot contains.
    """

    id: OffsetAndEpoch
    voters: VoterSet | None
    kraft_version: int


class SnapshotRejected(NamedTuple):
    """A notification that a downloaded snapshot failed validation."""

    id: OffsetAndEpoch


class CleanLog(NamedTuple):
    """An event that asks the Raft replica to delete the records and snapshots that precede the snapshot `id`."""

    id: OffsetAndEpoch


class PeerUnreachable(NamedTuple):
    """A notification that a node appears to be down, because it refused a reconnection attempt."""

    node_id: int
    evidence: str = ""


class LoopStalled(NamedTuple):
    """A notification that the local event loop was blocked. Timeouts are extended by `duration_ms`."""

    duration_ms: float


class Resign(NamedTuple):
    """A request by the controller to give up the leadership of `epoch`."""

    epoch: int


class UpgradeKRaftVersion(NamedTuple):
    """An event that asks the Raft leader to upgrade kraft.version from 0 to 1."""

    epoch: int


class Shutdown(NamedTuple):
    """A request to shut the replica down gracefully."""


Event: TypeAlias = (
    Tick
    | RequestReceived
    | ResponseReceived
    | RequestFailed
    | Append
    | Flushed
    | SnapshotTaken
    | SnapshotInstalled
    | SnapshotRejected
    | CleanLog
    | PeerUnreachable
    | LoopStalled
    | Resign
    | UpgradeKRaftVersion
    | Shutdown
)

# --- Effects ---


class PersistElection(NamedTuple):
    """An instruction to write the epoch, vote and leader to disk.

    The write must finish before any later instruction is executed.
    """

    state: ElectionState


class AppendRecords(NamedTuple):
    """An instruction to append the records of an `Append` event as one batch, with the given offsets and epoch."""

    batch: BatchInfo
    payload: Any


class AppendEpochStart(NamedTuple):
    """An instruction to append the first control batch of a new leader epoch.

    The batch has a LeaderChange record, and KRaftVersion and Voters records if they are needed.
    """

    batch: BatchInfo
    leader_id: int
    voter_ids: tuple[int, ...]
    granting_ids: tuple[int, ...]


class AppendVoters(NamedTuple):
    """An instruction to append a control batch with a new voter set, which takes effect immediately."""

    batch: BatchInfo


class AppendFetched(NamedTuple):
    """An instruction to append batches from a fetch response to the log unchanged.

    `records` is the record data of the response. `batches` describes the leading batches of that data, and only these
    are appended.
    """

    batches: tuple[BatchInfo, ...]
    records: Any


class Truncate(NamedTuple):
    """An instruction to remove all records at and above `offset` from the log."""

    offset: int


class ResetLog(NamedTuple):
    """An instruction to empty the log and restart it at the end offset of the given snapshot.

    Older snapshots are deleted.
    """

    id: OffsetAndEpoch


class AdvanceLogStart(NamedTuple):
    """An instruction to advance the log start offset and delete the `obsolete` snapshots."""

    offset: int
    obsolete: tuple[OffsetAndEpoch, ...]


class Flush(NamedTuple):
    """An instruction to flush the log to disk and then post a `Flushed` event.

    At most one flush is in progress at a time.
    """

    generation: int
    up_to: int


class Send(NamedTuple):
    """An instruction to send a Raft request to a peer.

    The outcome is posted as a `ResponseReceived` or `RequestFailed` event.
    """

    correlation_id: int
    node_id: int | None
    endpoint: Endpoint
    request: Request
    timeout_ms: int


class Reply(NamedTuple):
    """An instruction to send the response to an incoming Raft request, which `token` identifies."""

    token: Any
    response: Response


class ReplyWithRecords(NamedTuple):
    """An instruction to respond to a Fetch request with up to `max_bytes` of records from `offset`."""

    token: Any
    response: FetchResponse
    offset: int
    max_bytes: int


class ReplyWithSnapshot(NamedTuple):
    """An instruction to respond to a FetchSnapshot request with a chunk of a snapshot.

    The chunk starts at `position` and has at most `max_bytes`. A position beyond the end of the snapshot gives
    POSITION_OUT_OF_RANGE.
    """

    token: Any
    response: FetchSnapshotResponse
    id: OffsetAndEpoch
    position: int
    max_bytes: int


class WriteSnapshotPart(NamedTuple):
    """An instruction to append bytes to the snapshot that is being downloaded.

    `position` is the number of bytes received before these. A position of 0 starts a new download.
    """

    id: OffsetAndEpoch
    position: int
    data: Any


class InstallSnapshot(NamedTuple):
    """An instruction to validate a downloaded snapshot and make it durable.

    The outcome is posted as a `SnapshotInstalled` or `SnapshotRejected` event.
    """

    id: OffsetAndEpoch


class AbandonSnapshot(NamedTuple):
    """An instruction to discard a fully or partially downloaded snapshot."""

    id: OffsetAndEpoch


class HighWatermark(NamedTuple):
    """A notification that the high watermark has advanced: all records below `offset` are committed."""

    offset: int


class LeaderChanged(NamedTuple):
    """A notification that the leader or epoch has changed. `epoch_start_offset` is set only if this replica leads."""

    leader: LeaderAndEpoch
    epoch_start_offset: int = -1


class LogWarning(NamedTuple):
    """An instruction to log a warning about an invalid or unexpected message from a peer."""

    text: str


class ShutdownComplete(NamedTuple):
    """A notification that the graceful shutdown has finished and the process may exit."""


Effect: TypeAlias = (
    PersistElection
    | AppendRecords
    | AppendEpochStart
    | AppendVoters
    | AppendFetched
    | Truncate
    | ResetLog
    | AdvanceLogStart
    | Flush
    | Send
    | Reply
    | ReplyWithRecords
    | ReplyWithSnapshot
    | WriteSnapshotPart
    | InstallSnapshot
    | AbandonSnapshot
    | HighWatermark
    | LeaderChanged
    | LogWarning
    | ShutdownComplete
)
