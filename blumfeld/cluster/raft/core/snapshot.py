"""Snapshot handling in the Raft core: local snapshots, both sides of FetchSnapshot, and log cleaning.

The snapshot files are read and written by `cluster/raft/io/checkpoint.py`.

Invariants:
- A snapshot contains only committed records, so its end offset is at or below the high watermark.
- The log starts at 0 or at the end offset of a snapshot that is on disk.
- The bootstrap checkpoint (offset 0, epoch 0) is never sent to another replica. The first leader copies its contents
  into the log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.cluster.raft.core import replication
from blumfeld.cluster.raft.core.events import (
    AbandonSnapshot,
    AdvanceLogStart,
    CleanLog,
    InstallSnapshot,
    ReplyWithSnapshot,
    ResetLog,
    SnapshotInstalled,
    SnapshotRejected,
    SnapshotTaken,
    WriteSnapshotPart,
)
from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT
from blumfeld.cluster.raft.core.messages import FetchSnapshotRequest, FetchSnapshotResponse
from blumfeld.cluster.raft.core.roles import Candidate, Follower, Leader, Prospective, SnapshotDownload
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.peers import InFlight
    from blumfeld.cluster.raft.core.raft_client import RaftCore


# --- Local snapshots ---


def on_snapshot_taken(core: RaftCore, event: SnapshotTaken) -> None:
    latest = core.log.latest_snapshot
    if latest is None or latest.offset < event.id.offset:
        assert event.id.offset <= core.high_watermark
        core.log.add_snapshot(event.id)


def on_clean(core: RaftCore, event: CleanLog) -> None:
    """Advance the log start offset to the end of the given snapshot, and delete older snapshots."""
    if event.id in core.log.snapshots and core.log.start_offset < event.id.offset:
        obsolete = core.log.advance_start(event.id)
        core.emit(AdvanceLogStart(event.id.offset, obsolete))


# --- Serving snapshots ---


def on_fetch_snapshot_request(core: RaftCore, request: FetchSnapshotRequest, token: Any) -> None:
    """Respond to a FetchSnapshot request with a chunk of the requested snapshot.

    The possible errors are SNAPSHOT_NOT_FOUND, POSITION_OUT_OF_RANGE and all errors of a Fetch request.
    """
    error = replication.validate_leader_request(core, request.epoch, request.replica)
    leader_id, endpoints = core.known_leader
    if error is None and (request.id == BOOTSTRAP_SNAPSHOT or request.id not in core.log.snapshots):
        error = ErrorCode.SNAPSHOT_NOT_FOUND
    if error is None and request.position < 0:
        error = ErrorCode.POSITION_OUT_OF_RANGE
    if error is not None:
        return core.reply(token, FetchSnapshotResponse(error, core.epoch, leader_id, endpoints))
    assert isinstance(core.role, Leader)
    replication.record_voter_fetch(core, core.role, request.replica)
    response = FetchSnapshotResponse(
        ErrorCode.NONE, core.epoch, leader_id, endpoints, request.id, position=request.position
    )
    max_bytes = max(1, min(request.max_bytes, core.options.fetch_max_bytes))
    return core.emit(ReplyWithSnapshot(token, response, request.id, request.position, max_bytes))


# --- Downloading snapshots ---


def begin_download(core: RaftCore, role: Follower, snapshot: OffsetAndEpoch) -> bool:
    """Start downloading the snapshot that the leader named in a Fetch response.

    Return False if the snapshot id is invalid or the snapshot does not extend beyond the local high watermark.
    """
    if snapshot.offset < 0 or snapshot.epoch < 0 or snapshot.offset <= core.high_watermark:
        core.warn(
            f"the leader offered snapshot {snapshot}, but the local high watermark is already {core.high_watermark}"
        )
        return False
    role.download = SnapshotDownload(snapshot)
    return True


def fetch_snapshot_request(core: RaftCore, download: SnapshotDownload) -> FetchSnapshotRequest:
    return FetchSnapshotRequest(core.epoch, core.key, download.id, download.position, core.options.fetch_max_bytes)


def on_fetch_snapshot_response(core: RaftCore, response: FetchSnapshotResponse, in_flight: InFlight) -> bool:
    handled = core.handle_common_response(response)
    if handled is not None:
        return handled
    role = core.role
    if not isinstance(role, Follower) or role.download is None:
        return False
    download = role.download
    if response.error in (ErrorCode.SNAPSHOT_NOT_FOUND, ErrorCode.POSITION_OUT_OF_RANGE):
        core.abandon_download(role)  # the leader has a newer snapshot, which the next fetch will name
        role.fetch_deadline = core.now + core.options.fetch_timeout_ms
        return True
    if response.error:
        return core.handle_unexpected_error(response, in_flight)
    end = response.position + len(response.data)
    if (
        response.id != download.id
        or response.position != download.position
        or not response.position < end <= response.size
    ):
        core.warn(
            f"a FetchSnapshot response does not match the request: it has bytes {response.position}–{end} "
            f"(total size {response.size}) of snapshot {response.id}"
        )
        core.abandon_download(role)
        return False
    core.emit(WriteSnapshotPart(download.id, download.position, response.data))
    download.position = end
    if end == response.size:
        role.download = None
        core.installing = download.id
        core.emit(InstallSnapshot(download.id))
    role.fetch_deadline = core.now + core.options.fetch_timeout_ms
    role.has_fetched = True
    role.suspected = False
    return True


def on_snapshot_installed(core: RaftCore, event: SnapshotInstalled) -> None:
    """Replace the log with a downloaded snapshot, unless the log already reaches the snapshot's end.

    A snapshot contains only committed records, so it remains valid even if the leader has changed.
    """
    core.installing = None
    log = core.log
    if event.id.epoch < log.last_epoch or (event.id.epoch == log.last_epoch and event.id.offset <= log.end_offset):
        core.emit(AbandonSnapshot(event.id))
        return
    log.reset(event.id, event.voters, event.kraft_version)
    core.emit(ResetLog(event.id))
    if isinstance(core.role, Prospective | Candidate):  # the election was based on the old log and voter set
        core.become_unattached(core.epoch, leader_id=core.role.leader_id)
    replication.advance_high_watermark(core, event.id.offset)


def on_snapshot_rejected(core: RaftCore, event: SnapshotRejected) -> None:
    core.installing = None
    core.warn(f"snapshot {event.id} from the leader is corrupt")
    if isinstance(core.role, Follower):
        core.peers.failed(core.role.leader_id, core.now)
