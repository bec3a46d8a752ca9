"""Raft log replication: serving and building Fetch requests, the leader's appends and the high watermark.

Only durable records count toward the high watermark. A voter sends its next fetch only after its log is flushed, and a
leader counts its own log only up to the flushed offset.

Invariants:
- The leader advances the high watermark only past a record of its own epoch. The high watermark never decreases.
- A replica that can vote acknowledges only flushed records.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.cluster.raft.core.events import (
    Append,
    AppendRecords,
    Flush,
    Flushed,
    HighWatermark,
    ReplyWithRecords,
)
from blumfeld.cluster.raft.core.log_outline import FetchPosition
from blumfeld.cluster.raft.core.messages import (
    NO_HIGH_WATERMARK_SUPPORT,
    UNKNOWN_HIGH_WATERMARK,
    BatchInfo,
    FetchRequest,
    FetchResponse,
)
from blumfeld.cluster.raft.core.roles import DelayedFetch, Leader
from blumfeld.cluster.raft.core.voters import ReplicaKey
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.raft_client import RaftCore

OBSERVER_SESSION_MS = 300_000
MAX_OBSERVERS = 1_000


# --- Leader appends ---


def on_append(core: RaftCore, event: Append) -> None:
    """Append one atomic batch to the leader's log. The driver has already checked that this replica leads the epoch."""
    role = core.role
    assert isinstance(role, Leader)
    assert role.epoch == event.epoch
    base_offset = core.log.end_offset
    batch = BatchInfo(base_offset, base_offset + event.record_count - 1, role.epoch)
    core.log.append(batch)
    core.emit(AppendRecords(batch, event.payload))
    after_append(core, role)


def after_append(core: RaftCore, role: Leader) -> None:
    """Handle an append to the leader's log: request a flush, and respond to the fetches that wait for data."""
    request_flush(core)
    complete_delayed_fetches(core, role)


def request_flush(core: RaftCore) -> None:
    """Request a log flush if one is needed.

    Nothing is requested if a flush is in progress, the log is already durable, or this replica is an observer that
    cannot become a voter.
    """
    log = core.log
    if not core.flushing and log.durable_offset < log.end_offset and core.may_vote:
        core.flushing = True
        core.emit(Flush(log.generation, log.end_offset))


def on_flushed(core: RaftCore, event: Flushed) -> None:
    core.flushing = False
    advanced = core.log.flushed(event.generation, event.up_to)
    request_flush(core)
    if advanced and isinstance(core.role, Leader):
        update_high_watermark(core, core.role)


def update_high_watermark(core: RaftCore, role: Leader) -> None:
    """Advance the high watermark to the largest offset that a majority of voters has flushed.

    That offset must be above the start offset of the leader's epoch.
    """
    voters = core.log.voters
    ends = sorted(
        core.log.durable_offset if core.is_local(voter.key) else role.progress_of(voter.key, voters).end_offset
        for voter in voters
    )
    if not ends:
        return
    majority_end = ends[len(ends) - voters.majority]
    if majority_end <= role.epoch_start_offset:
        return
    if role.high_watermark is None or majority_end > role.high_watermark:
        role.high_watermark = majority_end
        advance_high_watermark(core, majority_end)
        complete_delayed_fetches(core, role)


def advance_high_watermark(core: RaftCore, offset: int) -> None:
    if offset > core.high_watermark:
        core.high_watermark = offset
        core.is_replacing = core.is_replacing and not core.is_committed_voter
        core.emit(HighWatermark(offset))


# --- Serving fetches ---


def on_fetch_request(core: RaftCore, request: FetchRequest, token: Any) -> None:
    """Handle a Raft Fetch request from a follower or observer.

    The response contains records, a diverging epoch or a snapshot id. It is delayed if there is no new data. The
    possible errors are INVALID_REQUEST, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER and
    BROKER_NOT_AVAILABLE.
    """
    if request.max_wait_ms < 0 or request.offset < 0 or not 0 <= request.last_epoch <= request.epoch:
        error: ErrorCode | None = ErrorCode.INVALID_REQUEST
    else:
        core.record_peer_log_end(request.replica.id, OffsetAndEpoch(request.offset, request.last_epoch))
        error = validate_leader_request(core, request.epoch, request.replica)
    if error:
        leader_id, endpoints = core.known_leader
        return core.reply(token, FetchResponse(error, core.epoch, leader_id, endpoints))
    role = core.role
    assert isinstance(role, Leader)
    position, offset_and_epoch = core.log.locate(request.offset, request.last_epoch)
    if position is not FetchPosition.VALID:
        response = _response(core, role)
        if position is FetchPosition.DIVERGING:
            response = response._replace(diverging=offset_and_epoch)
        else:
            response = response._replace(snapshot=offset_and_epoch)
        return core.reply(token, response)
    _record_fetch(core, role, request)
    _complete_earlier_fetch(core, role, request.replica)
    if request.max_wait_ms == 0 or _has_new_data(core, role, request):
        return _respond(core, role, request, token)
    role.delayed_fetches[token] = DelayedFetch(request, core.now + request.max_wait_ms)
    return None


def validate_leader_request(core: RaftCore, epoch: int, replica: ReplicaKey | None = None) -> ErrorCode | None:
    """Check that this replica can serve a request as the leader of `epoch`.

    Return an error code if it cannot, and None otherwise. `replica` is the sender, which must not have the leader's own
    node id.
    """
    if epoch < core.epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    if epoch > core.epoch:
        return ErrorCode.UNKNOWN_LEADER_EPOCH
    if not isinstance(core.role, Leader):
        # This is normal: a replica that is looking for the leader sends fetches to any voter.
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    if core.shutting_down:
        return ErrorCode.BROKER_NOT_AVAILABLE
    return ErrorCode.INVALID_REQUEST if replica is not None and replica.id == core.key.id else None


def _response(core: RaftCore, role: Leader) -> FetchResponse:
    return FetchResponse(
        ErrorCode.NONE,
        role.epoch,
        *core.known_leader,
        UNKNOWN_HIGH_WATERMARK if role.high_watermark is None else role.high_watermark,
        core.log.start_offset,
    )


def _has_new_data(core: RaftCore, role: Leader, request: FetchRequest) -> bool:
    if core.log.end_offset > request.offset:
        return True
    high_watermark = role.high_watermark
    return (
        high_watermark is not None
        and request.high_watermark != NO_HIGH_WATERMARK_SUPPORT
        and high_watermark > request.high_watermark
    )


def _respond(core: RaftCore, role: Leader, request: FetchRequest, token: Any) -> None:
    if core.log.end_offset > request.offset:
        max_bytes = max(0, min(request.max_bytes, core.options.fetch_max_bytes))
        core.emit(ReplyWithRecords(token, _response(core, role), request.offset, max_bytes))
    else:
        core.reply(token, _response(core, role))


def _record_fetch(core: RaftCore, role: Leader, request: FetchRequest) -> None:
    """Update the leader's record of a replica's progress from its Fetch request.

    A fetch by a voter may also advance the high watermark.
    """
    voters = core.log.voters
    if request.replica.id < 0 or not _can_track(core, role, request.replica):
        return
    progress = role.progress_of(request.replica, voters)
    leader_end = core.log.end_offset
    if request.offset >= leader_end:
        progress.last_caught_up = core.now
    elif 0 < progress.leader_end_at_last_fetch <= request.offset:
        progress.last_caught_up = max(progress.last_caught_up, progress.last_fetch)
    progress.leader_end_at_last_fetch = leader_end
    progress.last_fetch = core.now
    progress.end_offset = request.offset
    progress.acknowledged = True
    record_voter_fetch(core, role, request.replica)
    if request.replica in voters:
        update_high_watermark(core, role)


def _can_track(core: RaftCore, role: Leader, replica: ReplicaKey) -> bool:
    """Return whether the leader can track the progress of `replica` without exceeding its limit on observers.

    If it already tracks MAX_OBSERVERS observers, the inactive ones are evicted first.
    """
    if replica in core.log.voters or replica in role.observers or len(role.observers) < MAX_OBSERVERS:
        return True
    expire_observers(core, role)
    return len(role.observers) < MAX_OBSERVERS


def record_voter_fetch(core: RaftCore, role: Leader, replica: ReplicaKey) -> None:
    """Record a voter's fetch, and reset the check-quorum timer once a majority of the voters has fetched.

    The leader resigns if that timer expires.
    """
    voters = core.log.voters
    if replica not in voters:
        return
    role.fetched_ids.add(replica.id)
    needed = voters.majority - (1 if core.key in voters else 0)
    if len(role.fetched_ids & voters.ids) >= needed:
        role.fetched_ids.clear()
        role.check_quorum_deadline = core.now + core.options.check_quorum_timeout_ms


def _complete_earlier_fetch(core: RaftCore, role: Leader, replica: ReplicaKey) -> None:
    """Respond to any fetch from `replica` that is still waiting for data.

    This is called when the replica sends a new fetch, which the waiting one would otherwise block.
    """
    if replica.id >= 0:
        for token, delayed in list(role.delayed_fetches.items()):
            if delayed.request.replica == replica:
                del role.delayed_fetches[token]
                _respond(core, role, delayed.request, token)


def complete_delayed_fetches(core: RaftCore, role: Leader) -> None:
    """Complete the delayed fetches for which there are new records or a new high watermark."""
    for token, delayed in list(role.delayed_fetches.items()):
        if _has_new_data(core, role, delayed.request):
            del role.delayed_fetches[token]
            _respond(core, role, delayed.request, token)


def expire_delayed_fetches(core: RaftCore, role: Leader) -> None:
    for token, delayed in list(role.delayed_fetches.items()):
        if delayed.deadline <= core.now:
            del role.delayed_fetches[token]
            _respond(core, role, delayed.request, token)


def expire_observers(core: RaftCore, role: Leader) -> None:
    """Remove the observers that have not fetched within OBSERVER_SESSION_MS."""
    for key, progress in list(role.observers.items()):
        if core.now - progress.last_fetch >= OBSERVER_SESSION_MS:
            del role.observers[key]


# --- Sending fetches ---


def fetch_request(core: RaftCore) -> FetchRequest:
    end = core.log.end
    return FetchRequest(
        epoch=core.epoch,
        replica=core.key,
        offset=end.offset,
        last_epoch=end.epoch,
        max_wait_ms=core.options.fetch_max_wait_ms,
        max_bytes=core.options.fetch_max_bytes,
        high_watermark=core.high_watermark if core.high_watermark > 0 else UNKNOWN_HIGH_WATERMARK,
    )


def may_fetch(core: RaftCore) -> bool:
    """Return whether this replica may send a fetch now.

    If the log must be flushed first, this requests the flush. A voter's fetch acknowledges its whole log, so the log
    and any downloaded snapshot must be durable. A controller that is an observer also flushes, because it may have been
    added as a voter without knowing it yet.
    """
    if core.installing is not None:
        return False
    if core.may_vote and core.log.durable_offset < core.log.end_offset:
        request_flush(core)
        return False
    return True
