"""Pre-votes (KIP-996) keep a voter that cannot win from disrupting the quorum."""

from __future__ import annotations

from blumfeld.cluster.raft.core.events import PeerUnreachable, PersistElection
from blumfeld.cluster.raft.core.messages import FetchRequest, VoteRequest, VoteResponse
from blumfeld.cluster.raft.core.roles import Candidate, Follower, Leader, Prospective, Unattached
from tests.cluster.raft.quorum import Quorum, key_of


def pre_vote(epoch: int, candidate: int, offset: int, last_epoch: int) -> VoteRequest:
    return VoteRequest(epoch, key_of(candidate), offset, last_epoch, pre_vote=True)


def test_a_follower_that_heard_its_leader_recently_rejects_a_pre_vote(quorum: Quorum) -> None:
    leader, follower, late = quorum.of(3).with_leader(1)
    late.restart()
    late.time_out()
    quorum.deliver(late, to=follower)
    follower.assert_sent(VoteResponse, granted=False, leader_id=leader.id)


def test_follower_without_leader_contact_grants_a_pre_vote(quorum: Quorum) -> None:
    _, follower, other = quorum.of(3).with_leader(1)
    follower.restart()
    assert follower.is_a(Follower)
    assert follower.receive(pre_vote(1, other.id, 3, 1)).granted


def test_a_pre_vote_changes_nothing(quorum: Quorum) -> None:
    _, follower, _ = quorum.of(3).with_leader(1)
    follower.restart()
    follower.clear_history()
    assert follower.receive(pre_vote(1, 3, 3, 1)).granted
    assert follower.receive(pre_vote(1, 3, 9, 1)).granted
    assert follower.effects_of(PersistElection) == []
    assert follower.is_a(Follower)


def test_a_short_log_gets_no_pre_vote(quorum: Quorum) -> None:
    _, follower, _ = quorum.of(3).with_leader(1)
    follower.restart()
    assert not follower.receive(pre_vote(1, 3, 2, 1)).granted


def test_partitioned_voter_causes_no_election_when_it_returns(quorum: Quorum) -> None:
    leader, follower, lonely = quorum.of(3).with_leader(1)
    quorum.lose(leader, to=lonely)
    for _ in range(5):
        lonely.time_out()
        quorum.lose(lonely)
    assert lonely.core.epoch == 1
    lonely.time_out() if lonely.is_a(Follower) else None
    quorum.deliver()
    assert leader.is_a(Leader)
    assert {node.core.epoch for node in quorum} == {1}
    assert follower.is_a(Follower)


def test_voter_that_loses_a_pre_vote_follows_its_leader_again(quorum: Quorum) -> None:
    leader, follower, late = quorum.of(3).with_leader(1)
    quorum.now += 1_500
    leader.tick()
    quorum.deliver_between(leader, follower)
    late.time_out()
    quorum.deliver()
    assert late.as_a(Follower).leader_id == leader.id
    assert late.as_a(Follower).fetch_deadline == quorum.now + quorum.options.fetch_timeout_ms
    assert late.core.epoch == 1
    late.assert_sent(FetchRequest, epoch=1)


def test_voter_that_loses_a_pre_vote_without_a_leader_is_no_candidate(quorum: Quorum) -> None:
    one, two, three = quorum.of(3)
    quorum.in_flight_messages.clear()
    for node in (two, three):
        node.receive(VoteRequest(1, key_of(9), 100, 0, False))
        node.core.log.epochs.append((1, 0))  # their logs are ahead of node 1
    one.time_out()
    quorum.deliver()
    assert one.is_a(Unattached, Prospective, Follower)
    assert one.core.epoch == 1
    assert not one.is_a(Candidate)


def test_a_prospective_grants_pre_votes_and_votes(quorum: Quorum) -> None:
    one, _, _ = quorum.of(3)
    quorum.in_flight_messages.clear()
    one.time_out()
    assert one.is_a(Prospective)
    assert one.receive(pre_vote(0, 2, 0, 0)).granted
    assert one.receive(VoteRequest(1, key_of(2), 0, 0, False)).granted
    assert one.as_a(Unattached).voted == key_of(2)


def test_candidate_grants_pre_votes_but_not_votes(quorum: Quorum) -> None:
    one, two, _ = quorum.of(3)
    quorum.in_flight_messages.clear()
    one.time_out()
    quorum.deliver(one, to=two)
    quorum.deliver(two, to=one)
    assert one.is_a(Candidate)
    assert one.receive(pre_vote(1, 3, 0, 0)).granted
    assert not one.receive(VoteRequest(1, key_of(3), 0, 0, False)).granted


def test_a_leader_grants_no_pre_votes(quorum: Quorum) -> None:
    leader, *_ = quorum.of(3).with_leader(1)
    assert not leader.receive(pre_vote(1, 2, 9, 1)).granted


def test_a_prospective_that_hears_its_leader_follows_it(quorum: Quorum) -> None:
    leader, follower, _ = quorum.of(3).with_leader(1)
    quorum.in_flight_messages.clear()
    follower.time_out()
    assert follower.is_a(Prospective)
    leader.tick()
    quorum.deliver(leader, to=follower)
    assert follower.as_a(Follower).leader_id == leader.id


def test_follower_grants_pre_votes_once_its_leader_is_unreachable(quorum: Quorum) -> None:
    leader, follower, other = quorum.of(3).with_leader(1)
    assert not follower.receive(pre_vote(1, other.id, 3, 1)).granted
    follower.step(PeerUnreachable(leader.id, "refused"))
    assert follower.receive(pre_vote(1, other.id, 3, 1)).granted
