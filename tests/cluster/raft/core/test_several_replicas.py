"""A leader tracks the fetches, deadlines and progress of each replica separately."""

from __future__ import annotations

import pytest

from blumfeld.cluster.raft.core.events import LoopStalled, ReplyWithRecords, ResponseReceived, Send
from blumfeld.cluster.raft.core.messages import (
    BeginQuorumEpochRequest,
    FetchRequest,
    FetchResponse,
    RemoveVoterRequest,
    VoteResponse,
)
from blumfeld.cluster.raft.core.voters import ReplicaKey
from blumfeld.cluster.raft.rpc.describe_quorum import describe_quorum
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.protocol.primitives import uuid_to_text
from tests.cluster.raft.quorum import endpoint_of, key_of, voters_of


@pytest.fixture
def leader(quorum):
    """A leader at which the fetches of voters 2 and 3 wait for records."""
    return quorum.of(3).with_leader(1).leader


def fetch(leader, node_id, max_wait_ms=500):
    return FetchRequest(leader.core.epoch, key_of(node_id), *leader.core.log.end, max_wait_ms, 1000)


def waiting(leader):
    return sorted(delayed.request.replica.id for delayed in leader.role.delayed_fetches.values())


def test_the_latest_fetch_can_expire_first(quorum, leader):
    leader.receive(fetch(leader, 4, max_wait_ms=7))
    assert leader.core.next_deadline == quorum.now + 7
    quorum.advance(7)
    assert waiting(leader) == [2, 3]


@pytest.mark.parametrize("node_id", [2, 3])
def test_a_new_fetch_replaces_only_that_of_the_same_replica(leader, node_id):
    leader.receive(fetch(leader, node_id))
    assert waiting(leader) == [2, 3]


def test_a_deposed_leader_responds_to_every_waiting_fetch(leader):
    leader.receive(BeginQuorumEpochRequest(leader.core.epoch + 1, 2, (endpoint_of(2),), leader.key))
    errors = [message.error for message in leader.sent if isinstance(message, FetchResponse)]
    assert errors == [ErrorCode.NOT_LEADER_OR_FOLLOWER] * 2


def test_each_fetch_has_its_own_size_limit(quorum, leader):
    limit = quorum.options.fetch_max_bytes
    request = fetch(leader, 4)
    leader.append("record")
    for requested, granted in {-1: 0, 100: 100, limit + 1: limit}.items():
        leader.receive(request._replace(max_bytes=requested))
        assert leader.effects_of(ReplyWithRecords)[-1].max_bytes == granted


def test_a_voter_change_does_not_delay_an_earlier_deadline(leader):
    leader.receive(RemoveVoterRequest(key_of(3)))
    assert leader.core.next_deadline == leader.role.begin_quorum_epoch_deadline < leader.role.change.deadline


def test_a_follower_wakes_up_for_its_fetch_timeout(quorum, leader):
    follower = quorum[2]
    follower.core.peers.reset()
    assert follower.core.next_deadline == follower.role.fetch_deadline


def test_pauses_add_up_to_delay_an_election(quorum):
    node = quorum.of(3)[1]
    deadline = node.role.election_deadline
    for duration_ms in (100, 200):
        node.step(LoopStalled(duration_ms))
    assert node.core.next_deadline == pytest.approx(deadline + 300)


@pytest.mark.parametrize("was_static", [False, True])
def test_a_new_voter_set_keeps_the_progress_of_every_replica(leader, was_static):
    role = leader.role
    leader.receive(fetch(leader, 4))
    if was_static:
        for voter_id, progress in role.voters.items():
            progress.key = ReplicaKey(voter_id)
    role.update_voters(voters_of(1, 2, 3, 4))
    assert [role.voters[voter_id].end_offset for voter_id in (2, 3, 4)] == [leader.core.log.end_offset] * 3
    assert role.observers == {}


def test_every_observer_is_described(quorum, leader):
    for node_id in (4, 5):
        leader.receive(fetch(leader, node_id, max_wait_ms=0))
    kind = DescribeQuorumRequest.Topic
    topic = kind(topic_name="__cluster_metadata", partitions=[kind.Partition(partition_index=0)])
    response = describe_quorum(leader.core, DescribeQuorumRequest(topics=[topic]), 2, quorum.now, int)
    assert [observer.replica_id for observer in response.topics[0].partitions[0].observers] == [4, 5]


def test_messages_name_every_voter(leader):
    assert leader.core.log.voters.text == "1 at host-1:9001, 2 at host-2:9002, 3 at host-3:9003"
    message = leader.receive(RemoveVoterRequest(key_of(4))).message
    for voter_id in (1, 2, 3):
        assert uuid_to_text(key_of(voter_id).directory_id) in message


def test_each_lost_election_doubles_the_backoff(quorum):
    quorum.random = lambda: 0.5
    node, backoffs_ms = quorum.of(2)[1], []
    for _ in range(2):
        node.time_out()
        for is_granted in (True, False):  # The pre-vote succeeds, and the vote fails.
            response = VoteResponse(ErrorCode.NONE, node.core.epoch, None, granted=is_granted)
            node.step(ResponseReceived(node.effects_of(Send)[-1].correlation_id, response))
        backoffs_ms.append(node.role.election_deadline - quorum.now)
    assert backoffs_ms[1] == 2 * backoffs_ms[0]
