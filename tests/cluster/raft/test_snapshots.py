"""Raft snapshots: log cleaning, FetchSnapshot and installation."""

from __future__ import annotations

from blumfeld.cluster.raft.core.events import (
    AbandonSnapshot,
    AdvanceLogStart,
    CleanLog,
    InstallSnapshot,
    LogWarning,
    ResetLog,
    ResponseReceived,
    SnapshotInstalled,
    SnapshotRejected,
    WriteSnapshotPart,
)
from blumfeld.cluster.raft.core.messages import (
    FetchRequest,
    FetchResponse,
    FetchSnapshotRequest,
    FetchSnapshotResponse,
)
from blumfeld.cluster.raft.core.roles import Follower
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.errors import ErrorCode
from tests.cluster.raft.quorum import Node, Quorum, key_of


def cleaned(quorum: Quorum) -> tuple[Node, Node, Node, OffsetAndEpoch]:
    """Return three nodes and a snapshot ID. The last node is behind the leader's log start offset."""
    leader, follower, late = quorum.of(3).with_leader(1)
    quorum.kill(late)
    leader.append("a")
    leader.append("b")
    quorum.deliver_between(leader, follower)
    id_ = leader.take_snapshot()
    leader.step(CleanLog(id_))
    leader.append("c")
    quorum.deliver_between(leader, follower)
    return leader, follower, late, id_


def test_snapshot_advances_the_log_start_offset(quorum: Quorum) -> None:
    leader, _, _, id_ = cleaned(quorum)
    assert id_ == OffsetAndEpoch(5, 1)
    assert leader.effects_of(AdvanceLogStart) == [AdvanceLogStart(5, (OffsetAndEpoch(0, 0),))]
    assert leader.core.log.start_offset == 5
    assert leader.values == ["c"]


def test_fetch_below_the_log_start_returns_the_snapshot_id(quorum: Quorum) -> None:
    leader, _, late, id_ = cleaned(quorum)
    response = leader.receive(FetchRequest(1, late.key, 3, 1, 0, 100))
    assert response == FetchResponse(
        ErrorCode.NONE, 1, 1, leader.core.endpoints, high_watermark=6, log_start_offset=5, snapshot=id_
    )


def test_follower_fetches_the_snapshot_in_chunks_and_then_the_log(quorum: Quorum) -> None:
    leader, _, late, id_ = cleaned(quorum)
    late.clear_history()
    quorum.revive(late)
    quorum.deliver()
    assert [part.position for part in late.effects_of(WriteSnapshotPart)] == [0, 4, 8]
    assert late.effects_of(InstallSnapshot) == [InstallSnapshot(id_)]
    assert late.effects_of(ResetLog) == [ResetLog(id_)]
    assert late.core.log.start_offset == 5
    assert late.core.high_watermark == leader.core.high_watermark
    assert late.values == ["c"]
    assert late.core.log.voters == leader.core.log.voters


def test_empty_replica_gets_the_snapshot_first(quorum: Quorum) -> None:
    leader, _, _ = quorum.of(3).with_leader(1)
    leader.append("a")
    quorum.deliver()
    id_ = leader.take_snapshot()
    assert leader.receive(FetchRequest(1, key_of(9), 0, 0, 0, 100)).snapshot == id_


def test_bootstrap_checkpoint_is_never_sent(quorum: Quorum) -> None:
    leader, *_ = quorum.of(3).with_leader(1)
    assert leader.receive(FetchRequest(1, key_of(9), 0, 0, 0, 100)).batches
    request = FetchSnapshotRequest(1, key_of(9), OffsetAndEpoch(0, 0), 0, 100)
    assert leader.receive(request).error == ErrorCode.SNAPSHOT_NOT_FOUND


def test_invalid_fetch_snapshot_requests_are_rejected(quorum: Quorum) -> None:
    leader, follower, late, id_ = cleaned(quorum)
    request = FetchSnapshotRequest(1, late.key, id_, 0, 100)
    assert leader.receive(request).error == ErrorCode.NONE
    assert len(leader.receive(request._replace(max_bytes=-5)).data) == 1
    assert leader.receive(request._replace(position=-1)).error == ErrorCode.POSITION_OUT_OF_RANGE
    assert leader.receive(request._replace(id=OffsetAndEpoch(4, 1))).error == ErrorCode.SNAPSHOT_NOT_FOUND
    assert leader.receive(request._replace(epoch=0)).error == ErrorCode.FENCED_LEADER_EPOCH
    assert leader.receive(request._replace(epoch=2)).error == ErrorCode.UNKNOWN_LEADER_EPOCH
    assert follower.receive(request).error == ErrorCode.NOT_LEADER_OR_FOLLOWER


def downloading(quorum: Quorum) -> tuple[Node, Node, int]:
    """Return the leader, a node in the middle of a snapshot download, and the correlation ID of its request."""
    leader, _, late, _ = cleaned(quorum)
    quorum.revive(late)
    quorum.deliver(late, to=leader)
    quorum.deliver(leader, to=late)
    quorum.deliver(late, to=leader)
    quorum.deliver(leader, to=late)
    assert late.as_a(Follower).download is not None
    (envelope,) = [p for p in quorum.in_flight_messages if p.source == late.id]
    assert isinstance(envelope.content, FetchSnapshotRequest)
    return leader, late, envelope.correlation_id


def test_snapshot_not_found_restarts_the_fetch(quorum: Quorum) -> None:
    _, late, correlation_id = downloading(quorum)
    late.clear_history().step(
        ResponseReceived(correlation_id, FetchSnapshotResponse(ErrorCode.SNAPSHOT_NOT_FOUND, 1, 1))
    )
    assert late.as_a(Follower).download is None
    assert late.effects_of(AbandonSnapshot)
    late.assert_sent(FetchRequest, offset=3)


def test_unexpected_chunk_aborts_the_download(quorum: Quorum) -> None:
    _, late, correlation_id = downloading(quorum)
    invalid = FetchSnapshotResponse(ErrorCode.NONE, 1, 1, (), OffsetAndEpoch(5, 1), size=10, position=0, data=b"x")
    late.clear_history().step(ResponseReceived(correlation_id, invalid))
    assert late.effects_of(LogWarning)
    assert late.as_a(Follower).download is None


def test_a_new_leader_ends_the_download(quorum: Quorum) -> None:
    _, late, _ = downloading(quorum)
    late.clear_history().core.become_unattached(2)
    late.tick()
    assert late.effects_of(AbandonSnapshot) == [AbandonSnapshot(OffsetAndEpoch(5, 1))]


def test_corrupt_download_is_retried(quorum: Quorum) -> None:
    leader, late, _ = downloading(quorum)
    late.core.installing = OffsetAndEpoch(5, 1)
    late.as_a(Follower).download = None
    late.clear_history().step(SnapshotRejected(OffsetAndEpoch(5, 1)))
    assert late.effects_of(LogWarning)
    quorum.lose(late)
    late.core.peers.reset()
    quorum.settle(200)
    assert late.values == leader.values


def test_nothing_is_fetched_while_a_snapshot_is_being_installed(quorum: Quorum) -> None:
    _, late, _ = downloading(quorum)
    quorum.lose(late)
    late.core.peers.reset()
    late.core.installing = OffsetAndEpoch(5, 1)
    late.clear_history().tick()
    late.assert_not_sent(FetchRequest)
    late.assert_not_sent(FetchSnapshotRequest)


def test_snapshot_behind_the_log_end_is_not_installed(quorum: Quorum) -> None:
    _, follower, _ = quorum.of(3).with_leader(1)
    follower.clear_history().step(SnapshotInstalled(OffsetAndEpoch(2, 1), None, 1))
    assert follower.effects_of(ResetLog) == []


def test_snapshot_below_the_high_watermark_is_not_downloaded(quorum: Quorum) -> None:
    leader, follower, _ = quorum.of(3).with_leader(1)
    follower.restart()
    follower.core.high_watermark = 3
    (envelope,) = [p for p in quorum.in_flight_messages if p.source == follower.id]
    invalid = FetchResponse(ErrorCode.NONE, 1, leader.id, snapshot=OffsetAndEpoch(2, 1))
    follower.clear_history().step(ResponseReceived(envelope.correlation_id, invalid))
    assert follower.effects_of(LogWarning)
    assert follower.as_a(Follower).download is None


def test_a_restart_begins_at_the_snapshot(quorum: Quorum) -> None:
    leader, _, _, id_ = cleaned(quorum)
    leader.restart()
    assert leader.core.log.start_offset == 5
    assert leader.core.high_watermark == id_.offset
    assert leader.core.log.voters.ids == {1, 2, 3}
