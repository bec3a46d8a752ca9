"""The comparison of a replica's metadata log with the quorum's before a start."""

import asyncio
from types import SimpleNamespace

import pytest

from blumfeld.cluster.raft import history
from blumfeld.cluster.raft.core.log_outline import LogOutline
from blumfeld.cluster.raft.core.messages import BatchInfo, FetchResponse
from blumfeld.cluster.raft.core.voters import VoterSet
from blumfeld.cluster.raft.history import HistoryChecker, Verdict
from blumfeld.cluster.raft.io.batches import data_batch, iter_batch_infos
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from tests.cluster.raft.quorum import endpoint_of, voters_of


@pytest.fixture(autouse=True)
def _no_timeout(monkeypatch):
    monkeypatch.setattr(history, "_START_TIMEOUT_S", None)


async def test_a_log_whose_voters_are_unknown_has_not_diverged():
    checker = HistoryChecker(SimpleNamespace(voters=VoterSet(())), read_batch=None, fetch=None)
    assert await checker.check_quorum([], []) is None


@pytest.mark.parametrize(("leader_epoch", "offset"), [(3, 7), (2, 6), (1, 5)])
async def test_logs_are_compared_at_the_newest_snapshot_that_the_leader_can_know(leader_epoch, offset):
    snapshots = [OffsetAndEpoch(5, 1), OffsetAndEpoch(6, 2), OffsetAndEpoch(7, 3)]
    log = LogOutline(start_offset=5, end_offset=7, epochs=[(2, 5), (3, 6)], snapshots=snapshots)
    requests = []

    async def fetch(endpoint, request):
        requests.append(request)
        return FetchResponse(ErrorCode.NONE, leader_epoch, 2)

    checker = HistoryChecker(log, lambda offset: SimpleNamespace(last_offset=offset), fetch)
    assert await checker.check_quorum([endpoint_of(2)], []) is Verdict.COMPATIBLE
    assert requests[-1].offset == offset


@pytest.mark.parametrize(
    ("diverged", "verdict"), [({2}, Verdict.COMPATIBLE), ({3}, Verdict.COMPATIBLE), ({2, 3}, Verdict.DIVERGED)]
)
async def test_a_log_has_diverged_only_if_a_majority_conflicts_with_it(diverged, verdict):
    log = LogOutline(start_offset=5, end_offset=5, snapshots=[OffsetAndEpoch(5, 1)], voters=voters_of(1, 2, 3))
    peers = {endpoint_of(node_id): node_id for node_id in (2, 3)}

    async def fetch(endpoint, request):
        diverging = OffsetAndEpoch(1, 1) if peers[endpoint] in diverged else None
        return FetchResponse(ErrorCode.NONE, 2, peers[endpoint], diverging=diverging)

    assert await HistoryChecker(log, read_batch=None, fetch=fetch).check_quorum(peers, []) is verdict


async def test_the_check_waits_for_the_first_verdict_and_cancels_the_other_requests():
    log = LogOutline(start_offset=5, end_offset=5, snapshots=[OffsetAndEpoch(5, 1)])
    responses = {endpoint_of(node_id): asyncio.Future() for node_id in (2, 3, 4)}
    without_leader, with_leader, silent = responses.values()
    checker = HistoryChecker(log, read_batch=None, fetch=lambda endpoint, request: responses[endpoint])
    without_leader.set_result(FetchResponse(ErrorCode.NONE, 2, None))
    checking = asyncio.ensure_future(checker.check_quorum(responses, []))
    for _ in range(10):  # Let the check process the first response.
        await asyncio.sleep(0)
    with_leader.set_result(FetchResponse(ErrorCode.NONE, 2, 3))
    assert await checking is Verdict.COMPATIBLE
    assert silent.cancelled()


@pytest.mark.parametrize(("epochs", "compared"), [([(1, 0), (2, 1), (3, 2)], [0]), ([(1, 0), (3, 2)], [1, 0])])
async def test_the_first_batch_decides_if_no_committed_batch_can_be_compared(epochs, compared):
    offsets = []

    def batch(offset, value):
        return data_batch(BatchInfo(offset, offset, 1), [value], timestamp_ms=1)

    async def fetch(endpoint, request):
        offsets.append(request.offset)
        records = batch(0, b"other") if request.offset == 0 else b""
        return FetchResponse(ErrorCode.NONE, 3, 2, batches=tuple(iter_batch_infos(records)), records=records)

    checker = HistoryChecker(LogOutline(end_offset=3, epochs=epochs), lambda at: RecordBatch(batch(at, b"own")), fetch)
    assert await checker.check_response(endpoint_of(2), FetchResponse(ErrorCode.NONE, 3, 2), 0) is Verdict.DIVERGED
    assert offsets == compared
