"""Epochs of the metadata quorum, in each role of a voter.

Apache Kafka: `KafkaRaftClient`, and `canGrantVote` in the class of each role.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from blumfeld.cluster.raft.core.messages import (
    BeginQuorumEpochRequest,
    EndQuorumEpochRequest,
    FetchRequest,
    FetchSnapshotRequest,
    Request,
    UpdateVoterRequest,
    VoteRequest,
    VoteResponse,
)
from blumfeld.cluster.raft.core.voters import Voter
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from tests.cluster.raft.quorum import Node, Quorum, endpoint_of, key_of
from tests.epochs.table import Probe, relative, table

SENDER = key_of(3)
LOG_EPOCH = 5


def voter(role: str) -> Node:
    """Return a voter whose log has the epochs 1 and 5, both led by node 1. The leader has an uncommitted record.

    A voter that is `unattached`, has `voted` for node 1 or is a `candidate` is in epoch 6.
    """
    quorum = Quorum().of(3).with_leader(1)
    for node in quorum:
        node.receive(VoteRequest(LOG_EPOCH - 1, SENDER, 0, 0, pre_vote=False))
    quorum.with_leader(1)
    node = quorum[1 if role in ("leader", "resigned") else 2]
    if role == "leader":
        node.append("uncommitted")
    elif role in ("unattached", "voted"):
        node.receive(VoteRequest(LOG_EPOCH + 1, key_of(1), 100, LOG_EPOCH if role == "voted" else 0, pre_vote=False))
    elif role != "follower":
        node.time_out()
    if role == "candidate":
        quorum[3].time_out()
        quorum.deliver(node, to=quorum[3])
        quorum.deliver(quorum[3], to=node)
    assert type(node.role).__name__.lower() == role.replace("voted", "unattached")
    return node


def probe(node: Node, current: int, request: Callable[[int], Request]) -> Probe:
    def send(epoch: int) -> Any:
        sent: Any = request(epoch)
        before = node.core.epoch
        response = node.receive(sent)
        assert response.epoch == (before if response.error else max(before, sent.epoch))
        if isinstance(response, VoteResponse) and not response.error:
            return "granted" if response.granted else "denied"
        if diverging := getattr(response, "diverging", None):
            return f"diverges@{relative(diverging.epoch, current)}"
        return response.error

    return Probe(current, send, lambda: (type(node.role), node.persisted, len(node.entries), node.core.high_watermark))


@table(
    """
    kind           role                                            | n-1         n         n+1
    vote,pre_vote  leader,follower                                 | OLD_LEADER  denied    granted*
    vote           prospective,resigned,voted,candidate            | OLD_LEADER  denied    granted*
    vote           unattached                                      | OLD_LEADER  granted*  granted*
    pre_vote       prospective,resigned,voted,candidate,unattached | OLD_LEADER  granted   granted*
    """,
    "Vote.topics.partitions.replica_epoch",
)
def vote(kind: str, role: str) -> Probe:
    """The candidate's log is as recent as its epoch allows."""
    node, pre_vote = voter(role), kind == "pre_vote"
    return probe(
        node, node.core.epoch, lambda epoch: VoteRequest(epoch, SENDER, 100, epoch if pre_vote else epoch - 1, pre_vote)
    )


@table(
    """
    kind      log          | -1       0       n-1     n         n+1       n+2      n+3
    vote      shorter      | INVALID  denied  denied  denied    granted*  INVALID  INVALID
    vote      equal,longer | INVALID  denied  denied  granted*  granted*  INVALID  INVALID
    pre_vote  shorter      | INVALID  denied  denied  denied    granted   granted  INVALID
    pre_vote  equal,longer | INVALID  denied  denied  granted   granted   granted  INVALID
    """,
    "Vote.topics.partitions.last_offset_epoch",
)
def candidate_log(kind: str, log: str) -> Probe:
    """`n` is the last epoch in the voter's log, and the election is in epoch `n+2`."""
    node = voter("unattached")
    node.receive(VoteRequest(LOG_EPOCH + 2, SENDER, 0, 0, pre_vote=False))
    end = node.core.log.end_offset + {"shorter": -1, "equal": 0, "longer": 1}[log]
    return probe(node, LOG_EPOCH, lambda epoch: VoteRequest(LOG_EPOCH + 2, SENDER, end, epoch, kind == "pre_vote"))


@table(
    """
    api        role                       | n-1         n    n+1
    begin      follower                   | OLD_LEADER  ok   ok*
    end        follower                   | OLD_LEADER  ok*  ok*
    begin,end  unattached,voted,candidate | OLD_LEADER  ok*  ok*
    """,
    "BeginQuorumEpoch.topics.partitions.leader_epoch",
    "EndQuorumEpoch.topics.partitions.leader_epoch",
)
def announcement(api: str, role: str) -> Probe:
    return announce(voter(role), api, leader_id=1)


@table(
    """
    api        role                                 | n-1         n+1
    begin,end  leader,resigned,follower,prospective | OLD_LEADER  ok*
    """
)
def announcement_of_another_leader(api: str, role: str) -> Probe:
    """Epoch `n` is omitted, because it cannot have a second leader."""
    return announce(voter(role), api, leader_id=3)


def announce(node: Node, api: str, leader_id: int) -> Probe:
    endpoints = (endpoint_of(leader_id),)
    if api == "begin":
        return probe(node, node.core.epoch, lambda epoch: BeginQuorumEpochRequest(epoch, leader_id, endpoints))
    return probe(node, node.core.epoch, lambda epoch: EndQuorumEpochRequest(epoch, leader_id, endpoints, (node.key,)))


@table(
    """
    api                          role                          | n-1         n+1         n
    fetch,update_voter           leader                        | OLD_LEADER  NEW_LEADER  ok*
    snapshot                     leader                        | OLD_LEADER  NEW_LEADER  ok
    fetch,update_voter,snapshot  follower,prospective,resigned | OLD_LEADER  NEW_LEADER  NOT_LEADER
    fetch,update_voter,snapshot  unattached,voted,candidate    | OLD_LEADER  NEW_LEADER  NOT_LEADER
    """,
    "FetchSnapshot.topics.partitions.current_leader_epoch",
    "UpdateRaftVoter.current_leader_epoch",
)
def request_for_the_leader(api: str, role: str) -> Probe:
    node = voter(role)
    snapshot = node.take_snapshot()
    requests: dict[str, Callable[[int], Request]] = {
        "fetch": lambda epoch: FetchRequest(epoch, SENDER, node.core.log.end_offset, min(epoch, LOG_EPOCH), 0, 1000),
        "snapshot": lambda epoch: FetchSnapshotRequest(epoch, SENDER, snapshot, 0, 1000),
        "update_voter": lambda epoch: UpdateVoterRequest(epoch, Voter(SENDER, (endpoint_of(3)._replace(port=1),))),
    }
    return probe(node, node.core.epoch, requests[api])


@table(
    """
    offset      | -1       n-4           n-1           n           n+1
    first_epoch | INVALID  ok            diverges@n-4  ok          INVALID
    log_end     | INVALID  diverges@n-4  diverges@n-4  ok*         INVALID
    beyond_end  | INVALID  diverges@n-4  diverges@n-4  diverges@n  INVALID
    """,
    "Fetch.topics.partitions.last_fetched_epoch",
)
def last_fetched_epoch(offset: str) -> Probe:
    node = voter("leader")
    end = node.core.log.end_offset
    offsets = {"first_epoch": node.entries[0].batch.last_offset + 1, "log_end": end, "beyond_end": end + 1}
    return probe(node, LOG_EPOCH, lambda epoch: FetchRequest(LOG_EPOCH, SENDER, offsets[offset], epoch, 0, 1000))


@table(
    """
    role   | n-1                 n   n+1
    leader | SNAPSHOT_NOT_FOUND  ok  SNAPSHOT_NOT_FOUND
    """,
    "FetchSnapshot.topics.partitions.snapshot_id.epoch",
)
def snapshot_epoch(role: str) -> Probe:
    node = voter(role)
    end = node.take_snapshot().offset
    return probe(
        node, LOG_EPOCH, lambda epoch: FetchSnapshotRequest(LOG_EPOCH, SENDER, OffsetAndEpoch(end, epoch), 0, 1000)
    )
