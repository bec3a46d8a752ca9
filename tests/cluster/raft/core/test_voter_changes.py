"""UpdateRaftVoter: a voter reports changed endpoints to the leader, which replicates them (KIP-853)."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.cluster.raft.core.messages import UpdateVoterRequest, UpdateVoterResponse
from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter
from blumfeld.protocol.errors import ErrorCode
from tests.cluster.raft.quorum import LISTENER, Quorum, endpoint_of, key_of

MOVED = (endpoint_of(2)._replace(port=1), Endpoint("SECURE", "host-2", 2))


def test_changed_follower_endpoints_reach_every_node(quorum: Quorum) -> None:
    leader, follower, other = quorum.of(3).with_leader(1)
    epoch = leader.core.epoch
    follower.endpoints = MOVED
    follower.restart()
    quorum.settle(quorum.options.fetch_timeout_ms + 1_000)
    follower.assert_sent(UpdateVoterRequest, epoch=epoch, voter=Voter(key_of(2), MOVED))
    for node in quorum:
        assert node.core.log.voters.get(2) == Voter(key_of(2), MOVED)
        assert node.core.log.voters_offset < node.core.high_watermark
        assert node.core.epoch == epoch, "the update must not cause an election"
    follower.clear_history()
    quorum.settle(2 * quorum.options.fetch_timeout_ms)
    follower.assert_not_sent(UpdateVoterRequest)
    # Each node picks the endpoint that matches its own listener name.
    other.core.listener = "SECURE"
    assert other.core.pick_endpoint(MOVED) == MOVED[1]


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"key": key_of(2)}, ErrorCode.NONE),
        ({"key": ReplicaKey(2, b"another directory"[:16])}, ErrorCode.VOTER_NOT_FOUND),
        ({"key": key_of(9)}, ErrorCode.VOTER_NOT_FOUND),
        ({"key": ReplicaKey(2)}, ErrorCode.INVALID_REQUEST),
        ({"key": ReplicaKey(-1, key_of(2).directory_id)}, ErrorCode.INVALID_REQUEST),
        ({"endpoints": MOVED[::-1]}, ErrorCode.NONE),
        ({"endpoints": ()}, ErrorCode.INVALID_REQUEST),
        ({"endpoints": (Endpoint(f"NOT {LISTENER}", "host-2", 1),)}, ErrorCode.INVALID_REQUEST),
        ({"min_version": 2, "max_version": 3}, ErrorCode.INVALID_REQUEST),
        ({"min_version": 0, "max_version": 0}, ErrorCode.INVALID_REQUEST),
    ],
)
def test_leader_validates_update_voter_requests(quorum: Quorum, changes: dict[str, Any], error: ErrorCode) -> None:
    leader, _, _ = quorum.of(3).with_leader(1)
    voter = Voter(key_of(2), MOVED)._replace(**changes)
    end = leader.core.log.end_offset
    response = leader.receive(UpdateVoterRequest(leader.core.epoch, voter))
    assert response == UpdateVoterResponse(error, leader.core.epoch, 1, (endpoint_of(1),))
    assert leader.core.log.end_offset == end + (error == ErrorCode.NONE)


def test_only_the_leader_updates_voters_and_one_at_a_time(quorum: Quorum) -> None:
    leader, follower, _ = quorum.of(3).with_leader(1)
    epoch = leader.core.epoch
    moved = UpdateVoterRequest(epoch, Voter(key_of(2), MOVED))
    assert leader.receive(moved).error == ErrorCode.NONE
    assert leader.receive(moved).error == ErrorCode.REQUEST_TIMED_OUT, "the last change is not committed"
    quorum.settle(600)
    end = leader.core.log.end_offset
    assert leader.receive(moved).error == ErrorCode.NONE
    assert leader.core.log.end_offset == end, "nothing has changed"
    assert follower.receive(moved).error == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert leader.receive(moved._replace(epoch=epoch - 1)).error == ErrorCode.FENCED_LEADER_EPOCH
    assert leader.receive(moved._replace(epoch=epoch + 1)).error == ErrorCode.UNKNOWN_LEADER_EPOCH
