"""Every decision that counts voters, in quorums of three and five and with each number of followers that take part."""

import pytest

from blumfeld.cluster.raft.core.events import Shutdown, ShutdownComplete
from blumfeld.cluster.raft.core.messages import VoteRequest
from blumfeld.cluster.raft.core.roles import Candidate, Leader, Prospective

MAJORITY = {3: 2, 5: 3}

pytestmark = pytest.mark.parametrize(("size", "active"), [(size, n) for size in MAJORITY for n in range(size)])


@pytest.fixture
def is_majority(size, active):
    """Whether one voter and `active` others are a majority."""
    return 1 + active >= MAJORITY[size]


def exchange(quorum, node, peers):
    """Deliver the queued requests of `node` to `peers`, and then their responses."""
    for peer in peers:
        quorum.deliver(node, to=peer)
    for peer in peers:
        quorum.deliver(peer, to=node)


def start_pre_vote(quorum, node):
    quorum.in_flight_messages.clear()
    node.time_out()


def test_a_majority_of_pre_votes_makes_a_candidate(quorum, size, active, is_majority):
    node, *others = quorum.of(size)
    start_pre_vote(quorum, node)
    exchange(quorum, node, others[:active])
    assert node.is_a(Candidate if is_majority else Prospective)


def test_a_majority_of_votes_makes_a_leader(quorum, size, active, is_majority):
    node, *others = quorum.of(size)
    start_pre_vote(quorum, node)
    exchange(quorum, node, others)
    exchange(quorum, node, others[:active])
    assert node.is_a(Leader if is_majority else Candidate)


def test_an_election_is_lost_once_the_undecided_voters_cannot_complete_a_majority(quorum, size, active, is_majority):
    node, *others = quorum.of(size)
    start_pre_vote(quorum, node)
    exchange(quorum, node, others)
    rival, opponents = others[-1], others[active:]
    for opponent in opponents:
        assert opponent.receive(VoteRequest(node.core.epoch, rival.key, 0, 0, False)).granted
    exchange(quorum, node, opponents)
    assert node.as_a(Candidate).lost == (not is_majority)


def test_a_record_commits_when_a_majority_has_flushed_it(quorum, size, active):
    leader, *followers = quorum.of(size).with_leader(1)
    leader.holds_flushes = True
    leader.append("a")
    quorum.deliver_between(leader, *followers[:active])
    assert ("a" in leader.committed) == (active >= MAJORITY[size])
    leader.flush()
    assert ("a" in leader.committed) == (active + 1 >= MAJORITY[size])


def test_a_leader_resigns_unless_a_majority_still_fetches(quorum, size, active, is_majority):
    leader, *followers = quorum.of(size).with_leader(1)  # Every follower has fetched, which must not count for ever.
    for follower in followers[active:]:
        quorum.kill(follower)
    for _ in range(30):  # three times the timeout
        quorum.advance(quorum.options.check_quorum_timeout_ms / 10)
        quorum.deliver()
    assert leader.is_a(Leader) == is_majority


def test_a_shutdown_waits_until_every_follower_knows_of_the_resignation(quorum, size, active):
    leader, *followers = quorum.of(size).with_leader(1)
    leader.step(Shutdown())
    exchange(quorum, leader, followers[:active])
    assert bool(leader.effects_of(ShutdownComplete)) == (active == len(followers))
