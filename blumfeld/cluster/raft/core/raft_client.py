"""The Raft core: one replica of the metadata quorum as a pure state machine that turns events into effects.

The core holds the replica's role, its peer state and the outline of its log (offsets, epochs, snapshots and voter sets,
but no records). It performs no I/O, and receives time and randomness as arguments. This module implements stepping and
role changes; the handlers are in `election.py`, `replication.py`, `snapshot.py` and `voter_changes.py`.

Invariants:
- Each epoch has at most one leader, because a replica votes once per epoch and persists its vote before responding.
  If a step changes the election state, `PersistElection` is its first effect.
- A replica that stopped as leader or candidate never leads that epoch after a restart. Its next writes have a higher
  epoch and cannot be confused with records that it may have lost.
- The voter set can change at any time, so it is always read from the log outline.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from blumfeld.cluster.raft.core import replication, voter_changes
from blumfeld.cluster.raft.core.dispatch import EVENT_HANDLERS, ROLE_POLLERS
from blumfeld.cluster.raft.core.events import (
    AbandonSnapshot,
    AppendEpochStart,
    Effect,
    Event,
    LeaderChanged,
    LogWarning,
    PersistElection,
    Reply,
    Send,
    ShutdownComplete,
)
from blumfeld.cluster.raft.core.log_outline import NOT_IN_THE_LOG, LogOutline
from blumfeld.cluster.raft.core.messages import (
    BatchInfo,
    FetchRequest,
    FetchResponse,
    Request,
    Response,
)
from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.peers import InFlight, PeerKey, RequestManager
from blumfeld.cluster.raft.core.roles import (
    NEVER,
    Candidate,
    Follower,
    Leader,
    Prospective,
    Resigned,
    Role,
    Unattached,
    VoteTally,
)
from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter, pick_endpoint
from blumfeld.cluster.raft.eligibility import Eligibility
from blumfeld.cluster.raft.io.marker_files import START
from blumfeld.cluster.raft.listener import LeaderAndEpoch, OffsetAndEpoch
from blumfeld.cluster.raft.quorum_state import ElectionState
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.primitives import ZERO_UUID


class RaftCore:
    """The state machine of one Raft replica. The caller passes events in order and executes all effects in order.

    Args:
        key: the node id and directory id of this replica.
        endpoints: the endpoints on which this replica serves its peers.
        listener: the name of the listener used to connect to peers. Defaults to that of the first endpoint.
        log: the offsets, epochs, snapshots and voter sets of the opened log.
        persisted: the election state read from disk, or None on the first start.
        random: returns a uniform random number in [0, 1). It is the only source of randomness.
        bootstrap: the endpoints used to discover the leader while no voter is known or reachable.
        vote_floor: the end of a damaged log that this replica discarded. The replica votes only for candidates whose
            logs reach this position.
    """

    def __init__(
        self,
        key: ReplicaKey,
        *,
        endpoints: tuple[Endpoint, ...],
        log: LogOutline,
        persisted: ElectionState | None,
        random: Callable[[], float],
        options: RaftOptions,
        bootstrap: Sequence[Endpoint] = (),
        listener: str = "",
        vote_floor: OffsetAndEpoch = START,
    ) -> None:
        self.key = key
        self.endpoints = endpoints
        self.listener = listener or (endpoints[0].name if endpoints else "")
        self.log = log
        self.options = options
        self.random = random
        self.bootstrap = tuple(bootstrap)
        self.peers = RequestManager(options.retry_backoff_ms)
        self.now = 0.0
        self.high_watermark = log.latest_snapshot.offset if log.latest_snapshot else 0
        self.shutting_down = False
        self.flushing = False
        self.installing: OffsetAndEpoch | None = None
        self.lost_elections = 0
        self.should_join = options.auto_join or options.joins_once
        """Whether this replica asks the leader to add it as a voter."""
        self.is_replacing = False
        """Whether this replica has begun to replace its node's lost voter, and is not a committed voter yet."""
        self.joins_rebuilt_quorum = options.joins_rebuilt_quorum and log.end_offset == 0
        has_history = persisted is not None and (vote_floor != START or persisted.voted is not None)
        is_blank = options.blank_voter_wait_ms > 0 and log.end_offset == 0 and not has_history
        self.eligibility = Eligibility(vote_floor, is_blank=is_blank, always_gives_up=options.loses_log_on_stop)
        self.removed_leader: Voter | None = None
        """The previous leader, if it resigned because it was removed from the voter set.

        The next leader sends it BeginQuorumEpoch. A removed Apache Kafka controller looks for the leader only among its
        bootstrap servers, which may all have been removed too.
        """
        self.role: Role = Unattached(0, NEVER)
        self._persisted = persisted
        self._announced: LeaderAndEpoch | None = None
        self._shutdown_reported = False
        self._effects: list[Effect] = []

    # --- Public interface ---

    def start(self, now: float) -> list[Effect]:
        """Choose the initial role from the persisted election state. Call this once, before the first `step`."""
        self.now = now
        self.eligibility.give_up_at = now + self.options.blank_voter_wait_ms
        state = self._persisted or ElectionState()
        startup_deadline = now + (
            0 if self.log.voters.is_only(self.key) else self.random() * self.options.startup_election_timeout_ms
        )
        deadline = startup_deadline if self.can_be_candidate else NEVER
        if state.epoch < self.log.last_epoch:
            self.role = Unattached(self.log.last_epoch, deadline)
        elif state.leader_id == self.key.id or (state.voted is not None and self.is_local(state.voted)):
            # A restarted leader or candidate must not run again in the same epoch; it can only lead a higher one.
            self.role = Unattached(state.epoch, deadline, None, self.key)
        elif state.leader_id is not None and self._endpoints_of(state.leader_id):
            endpoints = self._endpoints_of(state.leader_id)
            fetch_deadline = now + self.options.fetch_timeout_ms
            self.role = Follower(
                state.epoch, state.leader_id, endpoints, fetch_deadline, state.voted, update_deadline=fetch_deadline
            )
        else:
            self.role = Unattached(state.epoch, deadline, state.leader_id, state.voted)
        replication.request_flush(self)
        return self._finish()

    def step(self, now: float, event: Event) -> list[Effect]:
        """Process one event and return the actions (effects) that the caller must execute, in order.

        `now` is the monotonic time in milliseconds.
        """
        if now > self.now:
            self.now = now
        EVENT_HANDLERS[type(event)](self, event)
        return self._finish()

    @property
    def next_deadline(self) -> float:
        """The time by which the next `Tick` is due, or infinity if no timer is active."""
        role = self.role
        deadline = self.peers.next_deadline(self.now)
        if isinstance(role, Leader):
            if not self.log.voters.is_only(self.key):
                deadline = min(deadline, role.begin_quorum_epoch_deadline, role.check_quorum_deadline)
            for delayed in role.delayed_fetches.values():
                deadline = min(deadline, delayed.deadline)
            if role.change is not None:
                deadline = min(deadline, role.change.deadline)
        elif self.shutting_down or not (self.can_be_candidate or isinstance(role, Resigned)):
            pass
        elif isinstance(role, Follower):
            deadline = min(deadline, role.fetch_deadline)
        else:
            deadline = min(deadline, role.election_deadline)
        return deadline

    @property
    def epoch(self) -> int:
        return self.role.epoch

    @property
    def is_voter(self) -> bool:
        return self.key in self.log.voters

    @property
    def is_committed_voter(self) -> bool:
        """Whether this replica is in both the current and the last committed voter set."""
        committed_voters, _ = self.log.voters_at(self.high_watermark - 1)
        return self.is_voter and self.key in committed_voters

    @property
    def can_be_candidate(self) -> bool:
        """Whether this replica may become a candidate.

        It must be a voter, or a former voter whose removal is still uncommitted. A removed voter may be the only
        replica that has the removal record, in which case no other replica can win an election. The removed voter then
        leads again until the removal is committed.

        If the replica has discarded a damaged log, its new log must also reach the end of the discarded one.
        """
        log = self.log
        if self.eligibility.floor is not START and not self.eligibility.reaches_floor(log.end):
            return False
        return self.is_voter or (log.voters_offset >= self.high_watermark and self.key in log.previous_voters)

    @property
    def awaited_voters(self) -> frozenset[int]:
        """The ids of the voters whose log end offsets this replica still needs before it may vote.

        The set is empty unless this replica's log is empty. Such a replica may have lost its log, so it must first
        learn how far the other voters' logs reach.
        """
        return self.eligibility.awaited(self.log.voters.ids - {self.key.id}, self.now)

    def record_peer_log_end(self, node_id: int, end: OffsetAndEpoch) -> None:
        """Record another voter's log end offset and epoch, if this replica's own log is empty.

        A replica with an empty log uses these values to restrict the votes that it grants.
        """
        if self.eligibility.is_blank and self.log.end_offset == 0 and node_id in self.log.voters.ids:
            self.eligibility.note_voter(node_id, end)
            if isinstance(self.role, Prospective | Candidate) and not self.can_be_candidate:
                self.become_unattached(self.epoch, leader_id=self.role.leader_id)

    @property
    def may_vote(self) -> bool:
        """Whether this replica is a voter or could become one.

        Any replica with controller endpoints could become a voter. Such a replica must flush its log before it sends a
        fetch, because the fetch acknowledges the whole log.
        """
        return self.is_voter or bool(self.endpoints)

    def is_local(self, voter: ReplicaKey) -> bool:
        """Return whether `voter` identifies this replica. A key without a directory id is matched by node id."""
        return voter.id == self.key.id and voter.directory_id in (ZERO_UUID, self.key.directory_id)

    @property
    def leader_and_epoch(self) -> LeaderAndEpoch:
        """The current leader and epoch as reported to others. A leader that has resigned is reported as None."""
        role = self.role
        return LeaderAndEpoch(None if isinstance(role, Resigned) else role.leader_id, role.epoch)

    @property
    def known_leader(self) -> tuple[int | None, tuple[Endpoint, ...]]:
        """The leader id and endpoints to include in responses."""
        role = self.role
        if isinstance(role, Leader):
            return role.leader_id, self.own_endpoints
        if isinstance(role, Follower | Prospective):
            return role.leader_id, role.endpoints
        return (role.leader_id, ()) if isinstance(role, Unattached) else (None, ())

    @property
    def own_endpoints(self) -> tuple[Endpoint, ...]:
        """The endpoints at which peers reach this replica.

        The configured endpoints take precedence over those in the voter set.
        """
        return self.endpoints or self._endpoints_of(self.key.id)

    # --- Effects ---

    def emit(self, effect: Effect) -> None:
        self._effects.append(effect)

    def reply(self, token: Any, response: Response) -> None:
        self._effects.append(Reply(token, response))

    def warn(self, text: str) -> None:
        self._effects.append(LogWarning(text))

    def _finish(self) -> list[Effect]:
        """Finish a step of the Raft state machine, and return the I/O actions (effects) for the caller to execute.

        This checks the timeouts of the current role and queues the requests that are due. If the election state has
        changed, `PersistElection` is the first effect.
        """
        if self.eligibility.is_blank or self.eligibility.floor is not START:
            self.eligibility.note_own_log(self.log.end)
        while True:
            role = self.role
            ROLE_POLLERS[type(role)](self, role)
            if self.role is role:
                break
        leader = self.leader_and_epoch
        if leader != self._announced:
            self._announced = leader
            start = self.role.epoch_start_offset if isinstance(self.role, Leader) else -1
            self._effects.append(LeaderChanged(leader, start))
        if self.shutting_down and not self._shutdown_reported and self._may_shut_down():
            self._shutdown_reported = True
            self._effects.append(ShutdownComplete())
        effects, self._effects = self._effects, []
        role = self.role
        state = ElectionState(role.epoch, role.leader_id, role.voted)
        if state != self._persisted:
            self._persisted = state
            effects.insert(0, PersistElection(state))
        return effects

    def _may_shut_down(self) -> bool:
        return not isinstance(self.role, Leader | Resigned) or (
            isinstance(self.role, Resigned) and not self.role.unacknowledged
        )

    # --- Outgoing requests ---

    def send(self, peer: PeerKey, node_id: int | None, endpoint: Endpoint, request: Request) -> None:
        timeout_ms = self.options.request_timeout_ms
        if isinstance(request, FetchRequest):
            timeout_ms += request.max_wait_ms
        correlation_id = self.peers.sent(peer, request, self.now + timeout_ms)
        self._effects.append(Send(correlation_id, node_id, endpoint, request, timeout_ms))

    def send_to_voter(self, voter: Voter, request: Request) -> None:
        self.send(voter.id, voter.id, self.pick_endpoint(voter.endpoints), request)

    def pick_endpoint(self, endpoints: tuple[Endpoint, ...]) -> Endpoint:
        """Return the entry of `endpoints` for the listener that this replica uses to connect to its peers.

        If no endpoint matches, return the first one.
        """
        return pick_endpoint(endpoints, self.listener)

    def discover_leader(self) -> None:
        """Send a fetch to a random voter or bootstrap server to discover the leader.

        The leader serves the fetch normally. Any other node responds with the leader that it knows.
        """
        if self.peers.any_in_flight or not replication.may_fetch(self):
            return
        now = self.now
        voters = [voter for voter in self.log.voters if voter.id != self.key.id and voter.endpoints]
        ready: list[tuple[PeerKey, int | None, Endpoint]] = [
            (voter.id, voter.id, self.pick_endpoint(voter.endpoints))
            for voter in voters
            if self.peers.is_ready(voter.id, now)
        ]
        if not ready:  # no voter is known, or all may have changed address while this replica was down
            known = {(end.host, end.port) for voter in self.log.voters for end in voter.endpoints}
            known.update((end.host, end.port) for end in self.endpoints)
            others = [end for end in self.bootstrap if not voters or (end.host, end.port) not in known]
            ready = [(end, None, end) for end in others if self.peers.is_ready(end, now)]
        if ready:
            peer, node_id, endpoint = ready[int(self.random() * len(ready))]
            self.send(peer, node_id, endpoint, replication.fetch_request(self))

    def _endpoints_of(self, node_id: int) -> tuple[Endpoint, ...]:
        voter = self.log.voters.get(node_id)
        return voter.endpoints if voter else ()

    def random_election_timeout_ms(self) -> float:
        return self.options.election_timeout_ms * (1 + self.random())

    # --- Leader information in responses ---

    def handle_common_response(self, response: Response) -> bool | None:
        """Update the epoch and leader from a response, like Kafka's `maybeHandleCommonResponse`.

        Returns None if the caller must continue handling the response. Otherwise returns whether the response was
        valid.
        """
        error, epoch, leader_id, endpoints = response[:4]
        if leader_id == self.key.id and not isinstance(self.role, Leader):
            leader_id = None  # the peer does not yet know that this replica resigned or restarted
        if epoch < self.epoch or error == ErrorCode.UNKNOWN_LEADER_EPOCH:
            return True
        if epoch > self.epoch or error in (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NOT_LEADER_OR_FOLLOWER):
            return self._update_leader(epoch, leader_id, endpoints)
        if leader_id is not None and (self.role.leader_id is None or isinstance(self.role, Unattached)):
            if not self.accept_leader(epoch, leader_id, endpoints):
                return False
            return None if error == ErrorCode.NONE else True
        return None

    def _update_leader(self, epoch: int, leader_id: int | None, endpoints: tuple[Endpoint, ...]) -> bool:
        if leader_id is not None:
            return self.accept_leader(epoch, leader_id, endpoints)
        if epoch > self.epoch:
            self.become_unattached(epoch)
        return True

    def accept_leader(self, epoch: int, leader_id: int, endpoints: tuple[Endpoint, ...]) -> bool:
        """Accept `leader_id` as the leader of `epoch`, and become its follower if needed.

        `epoch` must not be below the current epoch. Returns False if the local election state shows that `leader_id`
        cannot be the leader of that epoch.
        """
        role = self.role
        endpoints = endpoints or self._endpoints_of(leader_id)
        if leader_id == self.key.id and epoch == role.epoch and isinstance(role, Leader):
            return True
        if leader_id == self.key.id or (epoch == role.epoch and role.leader_id not in (None, leader_id)):
            self.warn(
                f"a peer reported node {leader_id} as the leader of epoch {epoch}, but the local state is "
                f"{self.leader_and_epoch}"
            )
            return False
        if epoch == role.epoch and role.leader_id is not None and not isinstance(role, Unattached):
            if isinstance(role, Follower) and endpoints and self.pick_endpoint(endpoints) not in role.endpoints:
                role.endpoints = endpoints  # the leader's address has changed
            return True
        if endpoints:
            self.become_follower(epoch, leader_id, endpoints)
        elif epoch > role.epoch:
            self.become_unattached(epoch, leader_id=leader_id)
        return True

    def handle_unexpected_error(self, response: Response, in_flight: InFlight) -> bool:
        self.warn(
            f"unexpected error {response.error.name} from {in_flight.peer} in response to "
            f"{type(in_flight.request).__name__}"
        )
        return False

    # --- Role transitions ---

    def _transition_to(self, role: Role) -> None:
        """Switch to `role` and clean up the previous role. Every role change after `start` uses this method."""
        before = self.role
        assert role.epoch >= before.epoch
        self.role = role
        if isinstance(before, Leader):
            error = ErrorCode.NOT_LEADER_OR_FOLLOWER
            voter_changes.complete_change(self, before, error, error.text)
            for token in before.delayed_fetches:
                self.reply(token, FetchResponse(error, role.epoch, *self.known_leader))
        elif isinstance(before, Follower):
            self.abandon_download(before)
        self.peers.reset()

    def abandon_download(self, role: Follower) -> None:
        if role.download is not None:
            if role.download.position > 0:
                self.emit(AbandonSnapshot(role.download.id))
            role.download = None

    def suspect_leader(self, role: Follower) -> None:
        """Mark the leader as probably down, so that this follower grants pre-votes and times out sooner.

        The shortened timeout is random, so that the followers do not all start an election at once. A successful fetch
        clears the mark.
        """
        role.suspected = True
        timeout_ms = self.options.unreachable_timeout_ms * (0.2 + 0.8 * self.random())
        role.fetch_deadline = min(role.fetch_deadline, self.now + timeout_ms)

    def _voted_in(self, epoch: int) -> ReplicaKey | None:
        return self.role.voted if epoch == self.role.epoch else None

    def become_unattached(self, epoch: int, *, leader_id: int | None = None) -> None:
        role = self.role
        if not self.can_be_candidate:
            deadline = NEVER
        elif isinstance(role, Follower | Leader) or (isinstance(role, Prospective) and role.tally.is_lost):
            deadline = self.now + self.random_election_timeout_ms()
        else:
            deadline = max(role.election_deadline, self.now)
        self._transition_to(Unattached(epoch, deadline, leader_id, self._voted_in(epoch)))

    def become_follower(self, epoch: int, leader_id: int, endpoints: tuple[Endpoint, ...]) -> None:
        assert leader_id != self.key.id
        self.removed_leader = None
        if not isinstance(self.role, Prospective):
            self.lost_elections = 0
        deadline = self.now + self.options.fetch_timeout_ms
        self._transition_to(
            Follower(epoch, leader_id, endpoints, deadline, self._voted_in(epoch), update_deadline=deadline)
        )

    def _new_tally(self) -> VoteTally:
        """Create the vote tally for a new election.

        If this replica is a voter, the tally starts with its own vote.
        """
        return VoteTally(self.log.voters, {self.key.id} if self.is_voter else set())

    def become_prospective(self) -> None:
        assert self.can_be_candidate
        leader_id, endpoints = self.known_leader
        tally = self._new_tally()
        deadline = self.now + self.random_election_timeout_ms()
        self._transition_to(Prospective(self.epoch, deadline, tally, leader_id, endpoints, self.role.voted))

    def become_candidate(self) -> None:
        assert self.can_be_candidate
        assert isinstance(self.role, Prospective)
        tally = self._new_tally()
        deadline = self.now + self.random_election_timeout_ms()
        self._transition_to(Candidate(self.epoch + 1, deadline, tally, voted=self.key))

    def become_leader(self) -> None:
        """Become the leader and append the epoch's first control batch.

        A leader cannot commit earlier records until a record of its own epoch is committed.
        """
        role = self.role
        assert isinstance(role, Candidate)
        assert role.tally.is_won
        self.lost_elections = 0
        log = self.log
        granting_ids = tuple(sorted(role.tally.granted))
        check_deadline = self.now + self.options.check_quorum_timeout_ms
        leader = Leader(role.epoch, self.key.id, self.key, log.end_offset, granting_ids, check_deadline, self.now)
        self._transition_to(leader)
        batch = BatchInfo(log.end_offset, log.end_offset, role.epoch)
        local_voter = log.voters.get(self.key.id)
        if log.kraft_version > 0 and local_voter is not None:
            current = Voter(self.key, self.endpoints or local_voter.endpoints)
            if log.voters_offset == NOT_IN_THE_LOG or current != local_voter:
                voters = log.voters.with_voter(current)
                batch = batch._replace(
                    last_offset=batch.base_offset + 2, voters=voters, kraft_version=log.kraft_version
                )
        log.append(batch)
        self.emit(AppendEpochStart(batch, self.key.id, tuple(sorted(log.voters.ids)), granting_ids))
        replication.after_append(self, leader)

    def become_resigned(self) -> None:
        """Resign the leadership, and rank the other voters as successors by their log end offsets."""
        role = self.role
        assert isinstance(role, Leader)
        voters = self.log.voters
        others = [voter.key for voter in voters if not self.is_local(voter.key)]
        others.sort(key=lambda key: (-role.progress_of(key, voters).end_offset, key.id))
        deadline = self.now + self.random_election_timeout_ms()
        ids = {key.id for key in others}
        self._transition_to(Resigned(role.epoch, role.leader_id, role.voted, deadline, tuple(others), ids))
