"""The roles of a Raft replica, each with the state that is kept while the replica has that role.

The transitions are implemented in `election.py`, `replication.py` and `raft_client.py`:

- Unattached or Follower to Prospective: the election timeout or fetch timeout expires.
- Prospective to Candidate: a majority grants pre-votes, or a voter does not support pre-votes.
- Prospective to Follower, or to Unattached if no leader is known: the pre-vote is lost or times out.
- Prospective or Candidate to Unattached: a replica with an empty log learns that another voter has records.
- Candidate to Leader: a majority grants votes.
- Candidate to Prospective: the election is lost or times out.
- Leader to Resigned: the leader shuts down, resigns, or receives no fetches from a majority in time.
- Resigned to Unattached in the next epoch: the election timeout expires.
- Any role to Unattached: the replica learns of a higher epoch without a known leader.
- Any role to Follower: the replica learns of another leader in a higher epoch or, unless it is Leader or Resigned, in
  the same epoch.

Observers are only ever Unattached or Follower. A voter that is being removed can take any role until its removal is
committed. A leader whose own removal is committed becomes Resigned, although it is no longer a voter.

Invariant: a replica votes at most once per epoch. `voted` is preserved across role changes within an epoch.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, TypeAlias

from blumfeld.cluster.raft.core.messages import AddVoterRequest, FetchRequest
from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.primitives import ZERO_UUID

NEVER = float("inf")


@dataclass(slots=True, eq=False)
class VoteTally:
    """The votes of one election or pre-vote round, counted against the voter set at the start of the round."""

    voters: VoterSet
    granted: set[int] = field(default_factory=set)
    rejected: set[int] = field(default_factory=set)
    unreachable: set[int] = field(default_factory=set)
    """The voters that refused the connection.

    Vote requests to them are retried. Once any other voter has rejected the vote, they count as rejections too.
    """

    @property
    def is_won(self) -> bool:
        return len(self.granted) >= self.voters.majority

    @property
    def is_lost(self) -> bool:
        """Whether this replica can no longer win a majority of the votes.

        Unreachable voters count against it only once at least one voter has rejected the request.
        """
        lost_votes = len(self.rejected) + (len(self.unreachable) if self.rejected else 0)
        return len(self.voters) - lost_votes < self.voters.majority

    def count(self, voter_id: int, granted: bool) -> None:
        """Record whether a voter granted or rejected the vote."""
        self.unreachable.discard(voter_id)
        (self.granted if granted else self.rejected).add(voter_id)

    def is_pending(self, voter_id: int) -> bool:
        """Return whether the voter has not responded yet."""
        return voter_id not in self.granted and voter_id not in self.rejected


@dataclass(slots=True, eq=False)
class Unattached:
    """The role of a replica that has no leader to follow.

    Either no leader is elected, or the leader's endpoints are unknown.
    """

    epoch: int
    election_deadline: float
    leader_id: int | None = None
    voted: ReplicaKey | None = None


@dataclass(slots=True, eq=False)
class Prospective:
    """The role of a replica that collects pre-votes before it bumps the epoch for an election (KIP-996)."""

    epoch: int
    election_deadline: float
    tally: VoteTally
    leader_id: int | None = None
    endpoints: tuple[Endpoint, ...] = ()
    voted: ReplicaKey | None = None


@dataclass(slots=True, eq=False)
class Candidate:
    """The role of a replica that has voted for itself in a new epoch and is requesting votes."""

    epoch: int
    election_deadline: float
    tally: VoteTally
    voted: ReplicaKey
    leader_id: None = None
    lost: bool = False


@dataclass(slots=True, eq=False)
class SnapshotDownload:
    """The progress of a snapshot download. `position` is the number of bytes received so far."""

    id: OffsetAndEpoch
    position: int = 0


@dataclass(slots=True, eq=False)
class Follower:
    """The role of a replica that fetches from the leader of its epoch.

    Attributes:
        has_fetched: whether a fetch from the leader has succeeded in this epoch. If so, pre-votes are rejected.
        suspected: whether the leader has resigned or appears to be down. If so, pre-votes are granted again.
        update_deadline: the next time to check this replica's entry in the voter set.
        has_updated_leader: whether the leader of a static quorum has received this replica's directory id.
    """

    epoch: int
    leader_id: int
    endpoints: tuple[Endpoint, ...]
    fetch_deadline: float
    voted: ReplicaKey | None = None
    has_fetched: bool = False
    suspected: bool = False
    download: SnapshotDownload | None = None
    update_deadline: float = 0.0
    has_updated_leader: bool = False


@dataclass(slots=True, eq=False)
class ReplicaState:
    """The leader's view of another replica's progress. Times are on the leader's clock, and -1 means never."""

    key: ReplicaKey
    end_offset: int = -1
    last_fetch: float = -1
    last_caught_up: float = -1
    leader_end_at_last_fetch: int = -1
    acknowledged: bool = False


@dataclass(slots=True, eq=False)
class DelayedFetch:
    """A fetch that is waiting for new records or a new high watermark."""

    request: FetchRequest
    deadline: float


@dataclass(slots=True, eq=False)
class VoterChange:
    """An addition or removal of a voter that is in progress.

    The AddRaftVoter or RemoveRaftVoter request that started the change receives exactly one response.

    `joining` is set while the leader waits for the new voter's ApiVersions response. `offset` is set once the new voter
    set has been appended.
    """

    token: Any
    deadline: float
    joining: AddVoterRequest | None = None
    offset: int | None = None
    has_responded: bool = False


@dataclass(slots=True, eq=False)
class Leader:
    """The role of the elected leader. `high_watermark` is None until a record of its own epoch is committed."""

    epoch: int
    leader_id: int
    voted: ReplicaKey
    epoch_start_offset: int
    granting_ids: tuple[int, ...]
    check_quorum_deadline: float
    begin_quorum_epoch_deadline: float
    voters: dict[int, ReplicaState] = field(default_factory=dict)
    observers: dict[ReplicaKey, ReplicaState] = field(default_factory=dict)
    fetched_ids: set[int] = field(default_factory=set)
    delayed_fetches: dict[Any, DelayedFetch] = field(default_factory=dict)
    high_watermark: int | None = None
    change: VoterChange | None = None
    reported_voters: dict[int, Voter] = field(default_factory=dict)
    """The directory ids, endpoints and versions that the voters of a static quorum have reported."""

    def update_voters(self, voters: VoterSet) -> None:
        """Reclassify the tracked replicas as voters or observers for a new voter set, keeping their progress."""
        for voter in voters:  # a static voter set has no directory ids
            if voter.id in self.voters and self.voters[voter.id].key.directory_id == ZERO_UUID:
                self.voters[voter.id].key = voter.key
        known = {**self.observers, **{progress.key: progress for progress in self.voters.values()}}
        self.voters = {voter.id: known.pop(voter.key) for voter in voters if voter.key in known}
        self.observers = known

    def progress_of(self, key: ReplicaKey, voters: VoterSet) -> ReplicaState:
        """Return the tracked state of a voter or observer, creating it if needed."""
        if key in voters:
            progress = self.voters.get(key.id)
            if progress is None:
                progress = self.voters[key.id] = ReplicaState(key)
            return progress
        progress = self.observers.get(key)
        if progress is None:
            progress = self.observers[key] = ReplicaState(key)
        return progress


@dataclass(slots=True, eq=False)
class Resigned:
    """The role of a resigned leader. It sends EndQuorumEpoch to the voters and grants no vote in this epoch."""

    epoch: int
    leader_id: int
    voted: ReplicaKey
    election_deadline: float
    preferred: tuple[ReplicaKey, ...]
    unacknowledged: set[int]


Role: TypeAlias = Unattached | Prospective | Candidate | Follower | Leader | Resigned
