"""Raft failover and resignation: immediate when a connection is refused, otherwise after a timeout."""

from __future__ import annotations

import pytest

from blumfeld.cluster.raft.core.events import LoopStalled, PeerUnreachable, Resign, Shutdown, ShutdownComplete
from blumfeld.cluster.raft.core.messages import (
    EndQuorumEpochRequest,
    EndQuorumEpochResponse,
    FetchRequest,
    VoteRequest,
)
from blumfeld.cluster.raft.core.roles import Follower, Leader, Prospective, Resigned
from blumfeld.cluster.raft.listener import LeaderAndEpoch
from blumfeld.protocol.errors import ErrorCode
from tests.cluster.raft.quorum import Quorum, endpoint_of, key_of


def test_killed_leader_is_replaced_quickly(quorum: Quorum, size: int) -> None:
    leader, *_ = quorum.of(size).with_leader(1)
    quorum.kill(leader)
    quorum.settle(quorum.options.unreachable_timeout_ms + 50)
    assert any(node.is_a(Leader) for node in quorum.alive)


def test_silent_leader_is_followed_until_the_fetch_timeout(quorum: Quorum) -> None:
    leader, follower, other = quorum.of(3).with_leader(1)
    for _ in range(150):
        quorum.now += 10
        for node in (follower, other):
            node.tick()
        quorum.lose(to=leader)
        quorum.deliver_between(follower, other)
    assert follower.is_a(Follower)
    assert other.is_a(Follower)


def test_unreachable_peer_shortens_only_the_fetch_timeout_for_the_leader(quorum: Quorum) -> None:
    leader, follower, other = quorum.of(3).with_leader(1)
    before = leader.as_a(Leader).check_quorum_deadline
    leader.step(PeerUnreachable(follower.id, "refused"))
    leader.step(PeerUnreachable(other.id, "refused"))
    assert leader.as_a(Leader).check_quorum_deadline == before
    deadline_before = follower.as_a(Follower).fetch_deadline
    follower.step(PeerUnreachable(other.id, "refused"))
    assert follower.as_a(Follower).fetch_deadline == deadline_before
    follower.step(PeerUnreachable(leader.id, "refused"))
    assert follower.as_a(Follower).fetch_deadline <= quorum.now + 250


def test_repeated_unreachable_events_do_not_extend_the_deadline(quorum: Quorum) -> None:
    leader, follower, _ = quorum.of(3).with_leader(1)
    follower.step(PeerUnreachable(leader.id))
    deadline = follower.as_a(Follower).fetch_deadline
    quorum.now += 100
    follower.step(PeerUnreachable(leader.id))
    assert follower.as_a(Follower).fetch_deadline == deadline


def test_a_leader_that_comes_back_in_time_keeps_leading(quorum: Quorum, size: int) -> None:
    leader, follower, *_ = quorum.of(size).with_leader(1)
    follower.step(PeerUnreachable(leader.id))
    leader.append("a")
    quorum.deliver()
    assert not follower.as_a(Follower).suspected
    quorum.settle(1_000)
    assert leader.is_a(Leader)
    assert leader.core.epoch == 1


def test_event_loop_stall_does_not_count_towards_timeouts(quorum: Quorum, size: int) -> None:
    leader, follower, *_ = quorum.of(size).with_leader(1)
    quorum.now += 5_000
    follower.step(LoopStalled(5_000))
    assert follower.is_a(Follower)
    leader.step(LoopStalled(5_000))
    assert leader.is_a(Leader)


def test_without_a_majority_of_fetches_the_leader_resigns(quorum: Quorum, size: int) -> None:
    leader, *followers = quorum.of(size).with_leader(1)
    quorum.in_flight_messages.clear()
    quorum.now += quorum.options.check_quorum_timeout_ms - 1
    leader.tick()
    assert leader.is_a(Leader)
    quorum.now += 1
    leader.clear_history().tick()
    assert leader.is_a(Resigned)
    assert leader.leaders[-1] == LeaderAndEpoch(None, 1)
    leader.assert_sent(EndQuorumEpochRequest, epoch=1, leader_id=1, preferred=tuple(node.key for node in followers))


def test_one_of_two_followers_keeps_the_leader_in_office(quorum: Quorum) -> None:
    leader, follower, other = quorum.of(3).with_leader(1)
    quorum.kill(other)
    quorum.settle(2 * quorum.options.check_quorum_timeout_ms)
    assert leader.is_a(Leader)
    assert follower.is_a(Follower)


def test_observers_do_not_count_for_check_quorum(quorum: Quorum) -> None:
    leader, follower, other, _ = quorum.of(3, observers=1).with_leader(1)
    quorum.kill(follower)
    quorum.kill(other)
    quorum.settle(quorum.options.check_quorum_timeout_ms + 20)
    assert leader.is_a(Resigned)


def test_most_up_to_date_successor_starts_an_election_immediately(quorum: Quorum) -> None:
    leader, follower, other = quorum.of(3).with_leader(1)
    leader.append("a")
    quorum.deliver_between(leader, other)  # other is ahead
    leader.step(Shutdown())
    request = leader.assert_sent(EndQuorumEpochRequest, epoch=1)
    assert request.preferred == (other.key, follower.key)
    quorum.deliver(leader, to=other)
    assert other.is_a(Prospective)
    quorum.deliver(leader, to=follower)
    assert follower.as_a(Follower).fetch_deadline > quorum.now
    quorum.deliver()
    assert other.is_a(Leader)
    assert other.committed == ["a"]
    assert leader.effects_of(ShutdownComplete)


def test_successor_backoff_depends_on_its_rank(quorum: Quorum) -> None:
    _, follower, _ = quorum.of(3).with_leader(1)
    preferred = (key_of(9), key_of(8), key_of(2), key_of(7))
    follower.receive(EndQuorumEpochRequest(1, 1, (), preferred))
    assert follower.as_a(Follower).fetch_deadline == quorum.now + 250  # 1000 ms >> 3, << 1


def test_voter_that_is_not_a_preferred_successor_waits_longest(quorum: Quorum) -> None:
    _, follower, _ = quorum.of(3).with_leader(1)
    follower.receive(EndQuorumEpochRequest(1, 1, (), (key_of(9),)))
    assert follower.as_a(Follower).fetch_deadline == quorum.now + 1_000


def test_end_quorum_epoch_with_an_old_epoch_is_fenced(quorum: Quorum) -> None:
    leader, follower, _ = quorum.of(3).with_leader(1)
    follower.receive(VoteRequest(4, key_of(3), 99, 1, False))
    response = follower.receive(EndQuorumEpochRequest(1, leader.id))
    assert response == EndQuorumEpochResponse(ErrorCode.FENCED_LEADER_EPOCH, 4, None)


def test_resigned_leader_becomes_prospective_in_the_next_epoch(quorum: Quorum, size: int) -> None:
    leader, *_ = quorum.of(size).with_leader(1)
    quorum.in_flight_messages.clear()
    leader.step(Resign(1))
    assert leader.is_a(Resigned)
    quorum.lose(leader)
    leader.time_out()
    assert leader.as_a(Prospective).epoch == 2


def test_resign_for_an_old_epoch_is_ignored(quorum: Quorum) -> None:
    leader, *_ = quorum.of(3).with_leader(1)
    leader.step(Resign(0))
    assert leader.is_a(Leader)


def test_resigned_leader_retries_end_quorum_epoch_until_acknowledged(quorum: Quorum) -> None:
    leader, follower, other = quorum.of(3).with_leader(1)
    leader.clear_history().step(Shutdown())
    assert leader.effects_of(ShutdownComplete) == []
    quorum.lose(leader, to=other)
    quorum.deliver(leader, to=follower)
    quorum.deliver(follower, to=leader)
    assert leader.effects_of(ShutdownComplete) == []
    quorum.now += quorum.options.request_timeout_ms
    leader.tick()
    quorum.now += 100
    leader.tick()
    quorum.deliver(leader, to=other)
    quorum.deliver(other, to=leader)
    assert leader.effects_of(ShutdownComplete)


def test_leader_shutdown_does_not_wait_for_dead_voters(quorum: Quorum) -> None:
    leader, follower, other = quorum.of(3).with_leader(1)
    quorum.kill(follower)
    quorum.kill(other)
    leader.step(Shutdown())
    quorum.deliver()
    assert leader.effects_of(ShutdownComplete)


@pytest.mark.parametrize("voters", [1, 3])
def test_follower_or_single_voter_shuts_down_immediately(quorum: Quorum, voters: int) -> None:
    node = quorum.of(voters).with_leader(1)[voters] if voters > 1 else next(iter(quorum.of(1)))
    node.step(Shutdown())
    assert node.effects_of(ShutdownComplete) == [ShutdownComplete()]


def test_node_in_shutdown_rejects_fetches(quorum: Quorum) -> None:
    leader, follower, _ = quorum.of(3).with_leader(1)
    leader.step(Shutdown())
    leader.core.role = Leader(1, 1, key_of(1), 0, (), 9e9, 9e9)
    response = leader.receive(FetchRequest(1, follower.key, 3, 1, 0, 1))
    assert response.error == ErrorCode.BROKER_NOT_AVAILABLE


def test_restarted_cluster_elects_a_leader_before_the_election_timeout(quorum: Quorum, size: int) -> None:
    nodes = list(quorum.of(size).with_leader(1))
    for node in nodes:
        quorum.kill(node)
    for node in nodes:
        quorum.revive(node)
    quorum.settle(500)
    assert quorum.leader.core.epoch >= 2


def test_an_observer_finds_the_new_leader(quorum: Quorum) -> None:
    leader, _, _, observer = quorum.of(3, observers=1).with_leader(1)
    quorum.kill(leader)
    quorum.settle(600)
    assert observer.as_a(Follower).leader_id == quorum.leader.id
    quorum.leader.append("b")
    quorum.deliver()
    assert observer.committed == ["b"]


def test_observer_without_voters_fetches_from_the_bootstrap_servers(quorum: Quorum) -> None:
    *_, observer = quorum.of(3, observers=1)
    observer.assert_sent(FetchRequest, epoch=0, offset=0, last_epoch=0)
    assert len(observer.core.log.voters) == 0
    quorum.with_leader(1)
    quorum.settle(300)
    assert observer.as_a(Follower).leader_id == 1
    assert observer.core.log.voters.ids == {1, 2, 3}
    assert observer.as_a(Follower).endpoints == (endpoint_of(1),)
