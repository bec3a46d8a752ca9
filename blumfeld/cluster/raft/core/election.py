"""Raft leader election: Vote with pre-vote (KIP-996), BeginQuorumEpoch and EndQuorumEpoch.

This module implements both sides of these RPCs and the timeouts of the roles that seek or give up leadership.

A pre-vote is not binding. It is granted if the candidate's log is up to date and no leader is known to be alive. A vote
is granted at most once per epoch, only to an up-to-date log, and is persisted before the response is sent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.cluster.raft.core.events import Failure
from blumfeld.cluster.raft.core.messages import (
    BeginQuorumEpochRequest,
    BeginQuorumEpochResponse,
    EndQuorumEpochRequest,
    EndQuorumEpochResponse,
    VoteRequest,
    VoteResponse,
)
from blumfeld.cluster.raft.core.roles import (
    NEVER,
    Candidate,
    Follower,
    Leader,
    Prospective,
    Resigned,
    Unattached,
)
from blumfeld.cluster.raft.core.voters import ReplicaKey, Voter
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.peers import InFlight
    from blumfeld.cluster.raft.core.raft_client import RaftCore

LOST_ELECTION_BACKOFF_MS = 50


# --- Granting votes ---


def on_vote_request(core: RaftCore, request: VoteRequest, token: Any) -> None:
    """Handle a Vote request by granting or denying the vote or pre-vote.

    An invalid request gets FENCED_LEADER_EPOCH, INVALID_REQUEST or INVALID_VOTER_KEY.
    """

    def reply(error: ErrorCode, granted: bool = False) -> None:
        leader_id, endpoints = core.known_leader
        core.reply(token, VoteResponse(error, core.epoch, leader_id, endpoints, granted))

    highest_last_epoch = request.epoch if request.pre_vote else request.epoch - 1
    if request.last_offset < 0 or not 0 <= request.last_epoch <= highest_last_epoch:
        return reply(ErrorCode.INVALID_REQUEST)
    core.record_peer_log_end(request.candidate.id, OffsetAndEpoch(request.last_offset, request.last_epoch))
    error = validate_epoch(core, request.candidate.id, request.epoch)
    if error:
        return reply(error)
    if request.epoch > core.epoch:
        core.become_unattached(request.epoch)
    if not matches_voter_key(core, request.voter):
        return reply(ErrorCode.INVALID_VOTER_KEY)
    granted = _may_grant(core, request)
    if granted and not request.pre_vote:
        _vote_for(core, request.candidate)
    return reply(ErrorCode.NONE, granted)


def validate_epoch(core: RaftCore, node_id: int, epoch: int) -> ErrorCode | None:
    """Validate the epoch and the sender id of a request.

    Return an error for a stale epoch or a negative sender id, and otherwise None.
    """
    if epoch < core.epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    return ErrorCode.INVALID_REQUEST if node_id < 0 else None


def matches_voter_key(core: RaftCore, voter: ReplicaKey | None) -> bool:
    """Return whether a request's voter key (node id and directory id) identifies this replica.

    Older request versions have no voter key, and the result is True for them.
    """
    return voter is None or core.is_local(voter)


def _may_grant(core: RaftCore, request: VoteRequest) -> bool:
    end = core.log.end
    is_up_to_date = (request.last_epoch, request.last_offset) >= (end.epoch, end.offset)
    role = core.role
    if not is_up_to_date or isinstance(role, Leader):
        return False
    if core.awaited_voters or not core.eligibility.reaches_floor(
        OffsetAndEpoch(request.last_offset, request.last_epoch)
    ):
        return False
    if request.pre_vote:
        if not isinstance(role, Follower) or not role.has_fetched or role.suspected:
            return True
        # An observer never leaves the Follower role on a timeout, but it may be a voter in a newer voter set.
        return not core.can_be_candidate and core.now >= role.fetch_deadline
    if not isinstance(role, Unattached | Prospective):
        return False
    if role.voted is not None:
        return role.voted == request.candidate
    return role.leader_id is None


def _vote_for(core: RaftCore, candidate: ReplicaKey) -> None:
    role = core.role
    assert isinstance(role, Unattached | Prospective)
    if role.voted is None:
        role.voted = candidate
        core.eligibility.is_blank = False
        role.election_deadline = core.now + core.random_election_timeout_ms()


# --- Requesting votes ---


def poll_unattached(core: RaftCore, role: Unattached) -> None:
    can_be_candidate = core.can_be_candidate
    if can_be_candidate and role.election_deadline == NEVER:
        role.election_deadline = core.now + core.random_election_timeout_ms()
    if can_be_candidate and not core.shutting_down and core.now >= role.election_deadline:
        core.become_prospective()
    elif not core.shutting_down:
        core.discover_leader()


def poll_prospective(core: RaftCore, role: Prospective) -> None:
    # A candidate votes for itself, so a replica that must not vote yet gets no further than the pre-vote.
    if role.tally.is_won and not core.awaited_voters:
        core.become_candidate()
    elif role.tally.is_lost or core.now >= role.election_deadline:
        if role.leader_id is not None and role.endpoints:
            core.become_follower(role.epoch, role.leader_id, role.endpoints)
        else:
            core.become_unattached(role.epoch, leader_id=role.leader_id)
    else:
        _request_votes(core, role, pre_vote=True)


def poll_candidate(core: RaftCore, role: Candidate) -> None:
    if role.tally.is_won:
        core.become_leader()
    elif core.now >= role.election_deadline:
        core.become_prospective()
    elif not role.tally.is_lost:
        _request_votes(core, role, pre_vote=False)
    elif not role.lost:
        role.lost = True
        core.lost_elections += 1
        max_backoff_ms = min(
            LOST_ELECTION_BACKOFF_MS << min(core.lost_elections, 10), core.options.election_backoff_max_ms
        )
        role.election_deadline = min(role.election_deadline, core.now + core.random() * max_backoff_ms)


def _request_votes(core: RaftCore, role: Prospective | Candidate, *, pre_vote: bool) -> None:
    end = core.log.end
    for voter in role.tally.voters:
        if role.tally.is_pending(voter.id) and core.peers.is_ready(voter.id, core.now):
            core.send_to_voter(voter, VoteRequest(role.epoch, core.key, end.offset, end.epoch, pre_vote, voter.key))


def on_vote_response(core: RaftCore, response: VoteResponse, in_flight: InFlight) -> bool:
    """Handle a Vote response by counting the vote.

    Return False if the next request to that peer should wait for the retry backoff.
    """
    handled = core.handle_common_response(response)
    if handled is not None:
        return handled
    if response.error == ErrorCode.INVALID_VOTER_KEY:
        response = response._replace(granted=False)  # the node's disk was replaced, so that voter no longer exists
    elif response.error:
        return core.handle_unexpected_error(response, in_flight)
    role = core.role
    assert isinstance(in_flight.request, VoteRequest)
    if isinstance(role, Prospective if in_flight.request.pre_vote else Candidate):
        assert isinstance(role, Prospective | Candidate)
        assert isinstance(in_flight.peer, int)
        role.tally.count(in_flight.peer, response.granted)
    return True


def on_vote_failed(core: RaftCore, failure: Failure, in_flight: InFlight) -> None:
    """Handle a Vote request that received no response.

    If the peer does not support pre-votes (KIP-996), this replica skips the pre-vote and becomes a candidate. The
    exception is a replica with an empty log that is still waiting for the other voters' log end offsets. If the peer
    refused the connection, it is marked as unreachable.
    """
    role = core.role
    if failure is Failure.UNSUPPORTED and isinstance(role, Prospective) and not core.awaited_voters:
        core.become_candidate()
    elif failure is Failure.REFUSED and isinstance(role, Prospective | Candidate):
        assert isinstance(in_flight.peer, int)
        role.tally.unreachable.add(in_flight.peer)


# --- BeginQuorumEpoch ---


def on_begin_quorum_epoch_request(core: RaftCore, request: BeginQuorumEpochRequest, token: Any) -> None:
    error = validate_epoch(core, request.leader_id, request.epoch)
    if error is None and not core.accept_leader(request.epoch, request.leader_id, request.endpoints):
        error = ErrorCode.INVALID_REQUEST
    role = core.role
    endpoints = request.endpoints or (role.endpoints if isinstance(role, Prospective) else ())
    # the leader that this replica presumed dead is alive
    if error is None and isinstance(role, Prospective) and endpoints:
        core.become_follower(request.epoch, request.leader_id, endpoints)
    if error is None and not matches_voter_key(core, request.voter):
        error = ErrorCode.INVALID_VOTER_KEY
    leader_id, endpoints = core.known_leader
    core.reply(token, BeginQuorumEpochResponse(error or ErrorCode.NONE, core.epoch, leader_id, endpoints))


def send_begin_quorum_epoch(core: RaftCore, role: Leader) -> None:
    """Send BeginQuorumEpoch to the voters that have not fetched recently, at most once per resend interval.

    The request is also sent once to a previous leader that was removed from the voter set.
    """
    removed, core.removed_leader = core.removed_leader, None
    if removed is not None:
        core.send_to_voter(removed, BeginQuorumEpochRequest(role.epoch, core.key.id, core.own_endpoints, removed.key))
    if core.now < role.begin_quorum_epoch_deadline:
        return
    role.begin_quorum_epoch_deadline = core.now + core.options.begin_quorum_epoch_timeout_ms
    quiet_since = core.now - core.options.begin_quorum_epoch_timeout_ms
    for voter in core.log.voters:
        if core.is_local(voter.key) or not core.peers.is_ready(voter.id, core.now):
            continue
        progress = role.progress_of(voter.key, core.log.voters)
        if progress.last_fetch < 0 or progress.last_fetch <= quiet_since:
            core.send_to_voter(voter, BeginQuorumEpochRequest(role.epoch, core.key.id, core.own_endpoints, voter.key))


def on_begin_quorum_epoch_response(core: RaftCore, response: BeginQuorumEpochResponse, in_flight: InFlight) -> bool:
    handled = core.handle_common_response(response)
    if handled is not None:
        return handled
    if response.error == ErrorCode.INVALID_VOTER_KEY:
        return True  # the node's disk was replaced, so that voter no longer exists
    if response.error:
        return core.handle_unexpected_error(response, in_flight)
    if isinstance(core.role, Leader) and isinstance(in_flight.peer, int):
        progress = core.role.voters.get(in_flight.peer)
        if progress is not None:
            progress.acknowledged = True
    return True


# --- EndQuorumEpoch ---


def poll_resigned(core: RaftCore, role: Resigned) -> None:
    if not core.shutting_down and core.now >= role.election_deadline:
        # Move to the next epoch, because other replicas still regard this one as the leader of the current epoch.
        return core.become_unattached(role.epoch + 1)
    for voter in core.log.voters:
        if voter.id in role.unacknowledged and core.peers.is_ready(voter.id, core.now):
            core.send_to_voter(
                voter, EndQuorumEpochRequest(role.epoch, core.key.id, core.own_endpoints, role.preferred)
            )
    if not core.is_voter and not role.unacknowledged and not core.shutting_down:
        # A removed voter may receive no BeginQuorumEpoch, so it looks for the new leader itself. It stays in this
        # epoch, because a higher one would make the candidates restart their election.
        core.discover_leader()
    return None


def on_end_quorum_epoch_request(core: RaftCore, request: EndQuorumEpochRequest, token: Any) -> None:
    error = validate_epoch(core, request.leader_id, request.epoch)
    if error is None and not core.accept_leader(request.epoch, request.leader_id, request.endpoints):
        error = ErrorCode.INVALID_REQUEST
    role = core.role
    if error is None and isinstance(role, Follower) and role.leader_id == request.leader_id:
        role.suspected = True
        role.fetch_deadline = min(role.fetch_deadline, core.now + _successor_backoff_ms(core, request.preferred))
        if request.leader_id not in core.log.voters.ids:
            core.removed_leader = Voter(ReplicaKey(request.leader_id), role.endpoints)
    leader_id, endpoints = core.known_leader
    core.reply(token, EndQuorumEpochResponse(error or ErrorCode.NONE, core.epoch, leader_id, endpoints))


def _successor_backoff_ms(core: RaftCore, preferred: tuple[ReplicaKey, ...]) -> float:
    """Return this replica's election backoff after the leader resigned.

    `preferred` lists the successors that the leader named in EndQuorumEpoch. The first replica in the list does not
    wait. Later ones wait exponentially longer, up to the maximum backoff.
    """
    if not preferred:
        return core.random() * core.options.startup_election_timeout_ms
    max_backoff_ms = core.options.election_backoff_max_ms
    for position, key in enumerate(preferred):
        if core.is_local(key):
            return (
                0 if position == 0 else min(max_backoff_ms, (max_backoff_ms >> (len(preferred) - 1)) << (position - 1))
            )
    return max_backoff_ms


def on_end_quorum_epoch_response(core: RaftCore, response: EndQuorumEpochResponse, in_flight: InFlight) -> bool:
    handled = core.handle_common_response(response)
    if handled is not None:
        return handled
    if response.error:
        return core.handle_unexpected_error(response, in_flight)
    if isinstance(core.role, Resigned) and isinstance(in_flight.peer, int):
        core.role.unacknowledged.discard(in_flight.peer)
    return True
