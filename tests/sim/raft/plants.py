"""The core broken on purpose: if the simulation does not notice, it is the simulation that is broken.

Owns a list of planted bugs, each a function that patches one decision of the core. They are applied with pytest's
monkeypatch (or anything with its `setattr`), so that nothing stays.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from blumfeld.cluster.raft.core import election, follower, replication, voter_changes
from blumfeld.cluster.raft.core.events import (
    Effect,
    HighWatermark,
    PersistElection,
)
from blumfeld.cluster.raft.core.log_outline import LogOutline, Position
from blumfeld.cluster.raft.core.messages import BatchInfo, VoteRequest
from blumfeld.cluster.raft.core.roles import Ballots, Leader, Prospective, Unattached
from blumfeld.cluster.raft.core.state_machine import RaftCore
from blumfeld.cluster.raft.core.voters import VoterSet
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.cluster.raft.quorum_state import ElectionState


class Patcher(Protocol):
    """pytest.MonkeyPatch, or whatever patches."""

    def setattr(self, target: Any, name: str, value: Any) -> None: ...

    def setitem(self, dictionary: Any, key: Any, value: Any) -> None: ...


def vote_twice_in_an_epoch(patch: Patcher) -> None:
    """A replica forgets, while it runs, for whom it voted."""

    def may_grant(core: RaftCore, request: VoteRequest) -> bool:
        role = core.role
        if isinstance(role, Unattached | Prospective):
            role.voted = None
        return original(core, request)

    original = election._may_grant
    patch.setattr(election, "_may_grant", may_grant)


def forget_the_vote_in_a_crash(patch: Patcher) -> None:
    """The vote is told before it is on disk, and never gets there."""

    def finish(core: RaftCore) -> list[Effect]:
        return [effect for effect in original(core) if not isinstance(effect, PersistElection)]

    original = RaftCore._finish
    patch.setattr(RaftCore, "_finish", finish)


def forget_the_fsync(patch: Patcher) -> None:
    """Whatever was written counts as durable."""

    def append(log: LogOutline, batch: BatchInfo) -> None:
        original(log, batch)
        log.durable_offset = log.end_offset

    original = LogOutline.append
    patch.setattr(LogOutline, "append", append)


def forget_the_fsync_on_followers(patch: Patcher) -> None:
    """A follower fetches on, and so acknowledges, before its disk has answered."""

    def request_flush(core: RaftCore) -> None:
        original(core)
        if not isinstance(core.role, Leader):
            core.log.durable_offset = core.log.end_offset

    original = replication.request_flush
    patch.setattr(replication, "request_flush", request_flush)


def count_the_leaders_log_before_its_fsync(patch: Patcher) -> None:
    """The leader counts its own log end at once."""

    def update(core: RaftCore, role: Leader) -> None:
        durable, core.log.durable_offset = core.log.durable_offset, core.log.end_offset
        original(core, role)
        core.log.durable_offset = durable

    original = replication.update_high_watermark
    patch.setattr(replication, "update_high_watermark", update)


def high_watermark_from_a_stale_epoch(patch: Patcher) -> None:
    """A new leader commits what an older epoch left behind, before a record of its own (Raft, figure 8)."""

    def update(core: RaftCore, role: Leader) -> None:
        start, role.epoch_start_offset = role.epoch_start_offset, -1
        original(core, role)
        role.epoch_start_offset = start

    original = replication.update_high_watermark
    patch.setattr(replication, "update_high_watermark", update)


def elect_a_stale_log(patch: Patcher) -> None:
    """Votes go to whoever asks, however short its log."""

    def may_grant(core: RaftCore, request: VoteRequest) -> bool:
        end = core.log.end
        return original(core, request._replace(last_offset=end.offset, last_epoch=end.epoch))

    original = election._may_grant
    patch.setattr(election, "_may_grant", may_grant)


def lead_the_same_epoch_again(patch: Patcher) -> None:
    """A leader that restarts believes that it still leads its epoch, though it may have lost what it wrote."""

    def start(core: RaftCore, now: float) -> list[Effect]:
        state = core._persisted
        effects = original(core, now)
        if state is not None and state.leader_id == core.key.id and isinstance(core.role, Unattached):
            core.role = Leader(state.epoch, core.key.id, core.key, core.log.end_offset - 1, (), now + 300, now)
            core._persisted = ElectionState(state.epoch, core.key.id, core.key)
            return [effect for effect in effects if not isinstance(effect, PersistElection)]
        return effects

    original = RaftCore.start
    patch.setattr(RaftCore, "start", start)


def overlook_diverging_logs(patch: Patcher) -> None:
    """A leader sends records to whoever has as many, whatever their epoch."""

    def locate(log: LogOutline, offset: int, epoch: int) -> tuple[Position, OffsetAndEpoch]:
        position, where = original(log, offset, epoch)
        if position is Position.DIVERGING and offset <= log.end_offset:
            return Position.VALID, OffsetAndEpoch(offset, epoch)
        return position, where

    original = LogOutline.locate
    patch.setattr(LogOutline, "locate", locate)


def win_with_half_the_votes(patch: Patcher) -> None:
    """An election is won one vote short of a majority."""
    patch.setattr(Ballots, "is_won", property(lambda ballots: len(ballots.granted) >= len(ballots.voters) // 2))


def commit_one_short_of_a_majority(patch: Patcher) -> None:
    """The high watermark follows the fastest replica."""

    def update(core: RaftCore, role: Leader) -> None:
        original(core, role)
        if core.log.durable_offset > max(role.epoch_start_offset, core.high_watermark):
            role.high_watermark = core.high_watermark = core.log.durable_offset
            core.emit(HighWatermark(core.log.durable_offset))

    original = replication.update_high_watermark
    patch.setattr(replication, "update_high_watermark", update)


def trust_the_leaders_high_watermark(patch: Patcher) -> None:
    """A follower takes the leader's high watermark for its own, whatever it has of the log."""

    def min_of(_: int, high_watermark: int) -> int:
        return high_watermark

    patch.setitem(vars(follower), "min", min_of)


def forget_epochs_when_cleaning(patch: Patcher) -> None:
    """The epoch history goes with the log's beginning, though it goes on above it."""

    def advance_start(log: LogOutline, id_: OffsetAndEpoch) -> tuple[OffsetAndEpoch, ...]:
        obsolete = original(log, id_)
        log.epochs = [(log.epochs[-1][0], log.start_offset)] if log.epochs else []
        return obsolete

    original = LogOutline.advance_start
    patch.setattr(LogOutline, "advance_start", advance_start)


def change_voters_again_at_once(patch: Patcher) -> None:
    """The next change of the voters does not wait until the last one is committed."""
    patch.setattr(voter_changes, "_if_early", lambda core: None)


def take_votes_of_those_who_are_gone(patch: Patcher) -> None:
    """Whoever was a voter before is asked for its vote, too."""

    class Crowd(VoterSet):
        needed = 0

        @property
        def majority(self) -> int:
            return self.needed

    def ballots(core: RaftCore) -> Ballots:
        found = original(core)
        crowd = Crowd([*core.log.earlier_voters, *core.log.voters])
        crowd.needed = core.log.voters.majority
        found.voters = crowd
        return found

    original = RaftCore._ballots
    patch.setattr(RaftCore, "_ballots", ballots)


def use_new_voters_only_when_committed(patch: Patcher) -> None:
    """Each replica goes by the old voters until it hears that the new ones are committed."""

    def voters(log: LogOutline) -> VoterSet:
        committed = known.get(id(log), 0)
        return next((e.voters for e in reversed(log._history) if e.offset < committed), log._history[0].voters)

    def advance(core: RaftCore, offset: int) -> None:
        original(core, offset)
        known[id(core.log)] = core.high_watermark

    def start(core: RaftCore, now: float) -> list[Effect]:
        known[id(core.log)] = core.high_watermark
        return begin(core, now)

    known: dict[int, int] = {}
    original, begin = replication.advance_high_watermark, RaftCore.start
    patch.setattr(replication, "advance_high_watermark", advance)
    patch.setattr(RaftCore, "start", start)
    patch.setattr(LogOutline, "voters", property(voters))


def take_a_new_disk_for_the_old_one(patch: Patcher) -> None:
    """A voter is its node, whatever is left of its log."""
    patch.setattr(VoterSet, "__contains__", lambda voters, key: key.id in voters.ids)
    patch.setattr(RaftCore, "is_me", lambda core, voter: voter.id == core.key.id)


def stop_leading_before_ones_going_is_committed(patch: Patcher) -> None:
    """A leader that removes itself from the voters resigns at once, and never stands again."""
    original = voter_changes.poll_leader
    patch.setattr(voter_changes, "poll_leader", lambda core, role: original(core, role) and core.is_voter)
    patch.setattr(RaftCore, "may_stand", RaftCore.is_voter)


PLANTS: dict[Callable[[Patcher], None], int] = {
    vote_twice_in_an_epoch: 0,
    forget_the_vote_in_a_crash: 0,
    forget_the_fsync: 0,
    forget_the_fsync_on_followers: 0,
    count_the_leaders_log_before_its_fsync: 0,
    high_watermark_from_a_stale_epoch: 212,
    elect_a_stale_log: 0,
    lead_the_same_epoch_again: 0,
    overlook_diverging_logs: 0,
    win_with_half_the_votes: 0,
    commit_one_short_of_a_majority: 0,
    trust_the_leaders_high_watermark: 0,
    forget_epochs_when_cleaning: 0,
    change_voters_again_at_once: 0,
    take_votes_of_those_who_are_gone: 455,
    use_new_voters_only_when_committed: 0,
    take_a_new_disk_for_the_old_one: 0,
    stop_leading_before_ones_going_is_committed: 0,
}
"""And the seed that is tried first for each. What changes the order of events may have others notice it."""
