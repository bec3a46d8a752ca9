"""What readers ask the leaders, and where they continue, when only some partitions of a topic have changed."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, nullcontext
from functools import partial
from types import SimpleNamespace

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer, FetchResult
from blumfeld.client.consumer.fetcher import Fetcher
from blumfeld.client.consumer.position import Cause, Position, reconcile_all
from blumfeld.client.consumer.reader import Reader
from blumfeld.client.errors import LoginFailed, NoBroker, RequestFailed
from blumfeld.client.generation import Generation
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.metadata import MetadataRequest, MetadataResponse
from blumfeld.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest
from blumfeld.testing.simulation import Universe

TOPIC_ID, OLD_ID = b"n" * 16, b"o" * 16
START = 10


class Cluster:
    """A client of one topic whose partitions have these leaders. All logs have the same start and finished epochs."""

    def __init__(self, *leaders, epoch=0, epoch_ends=()):
        self.leaders, self.epoch, self.epoch_ends = list(leaders), epoch, epoch_ends
        self.generation = Generation()
        self.requests, self.jumps = [], []

    def described(self):
        partitions = [
            MetadataResponse.Topic.Partition(
                partition_index=index, leader_id=leader, leader_epoch=self.epoch, isr_nodes=[leader]
            )
            for index, leader in enumerate(self.leaders)
        ]
        return MetadataResponse.Topic(name="t", topic_id=TOPIC_ID, partitions=partitions)

    async def topic(self, name, **_):
        return self.described()

    async def metadata(self, _):
        return MetadataResponse(topics=[self.described()])

    async def retry(self, attempt):
        return await attempt()

    def connection_to(self, _):
        return SimpleNamespace(close=lambda: None)

    async def broker(self, node, request):
        self.requests.append(request)
        if isinstance(request, MetadataRequest):
            return await self.metadata(None)
        answers = []
        for asked in request.topics[0].partitions:
            if isinstance(request, OffsetForLeaderEpochRequest):
                epoch, end = next((pair for pair in self.epoch_ends if pair[0] <= asked.leader_epoch), (-1, -1))
                index, fields = asked.partition, {"leader_epoch": epoch, "end_offset": end}
            else:
                index, fields = asked.partition_index, {"offset": START}
            assert node == self.leaders[index]
            answers.append(SimpleNamespace(partition=index, partition_index=index, error_code=0, **fields))
        return SimpleNamespace(topics=[SimpleNamespace(partitions=answers)])

    async def on_jump(self, jump):
        assert self.generation.number > len(self.jumps), "schemas must be loaded again after each jump"
        self.jumps.append((jump.partition, jump.cause))
        return jump.position.offset


@pytest.mark.parametrize("leaders", [(1, 1, 1), (1, 2, 1)])
@pytest.mark.parametrize(
    ("index", "position", "is_out_of_range", "offset", "cause"),
    [
        pytest.param(1, Position(5, TOPIC_ID, 2), False, 5, None, id="current"),
        pytest.param(1, Position(0), False, 0, None, id="new"),
        pytest.param(1, Position(5), True, START, Cause.DELETED, id="new and rejected"),
        pytest.param(1, Position(5, TOPIC_ID, 2), True, START, Cause.DELETED, id="current and rejected"),
        pytest.param(1, Position(START, TOPIC_ID, 2), True, START, Cause.BEYOND_END, id="rejected but not deleted"),
        pytest.param(1, Position(25, TOPIC_ID, -1), False, 25, None, id="from a broker without epochs"),
        pytest.param(1, Position(20, TOPIC_ID, 1), False, 20, None, id="leader change"),
        pytest.param(1, Position(21, TOPIC_ID, 1), False, 20, Cause.TRUNCATED, id="truncated"),
        pytest.param(1, Position(15, OLD_ID), False, START, Cause.REPLACED, id="replaced"),
        pytest.param(3, Position(15, TOPIC_ID, 2), False, None, Cause.VANISHED, id="vanished"),
        pytest.param(3, Position(15, OLD_ID, 2), False, None, Cause.REPLACED, id="vanished with its topic"),
    ],
)
async def test_only_the_changed_partition_jumps(leaders, index, position, is_out_of_range, offset, cause):
    cluster = Cluster(*leaders, epoch=2, epoch_ends=((1, 20),))
    positions = {0: Position(30, TOPIC_ID, 2), index: position}
    result = await reconcile_all(cluster, cluster.described(), positions, cluster.on_jump, [index] * is_out_of_range)
    expected = {0: 30} if offset is None else {0: 30, index: offset}
    assert {index: (at.offset, at.log) for index, at in result.items()} == {
        index: (at, (TOPIC_ID, 2)) for index, at in expected.items()
    }
    assert cluster.jumps == ([(index, cause)] if cause else [])


@pytest.mark.parametrize(
    ("epoch_ends", "kept", "requests"),
    [
        ((), 0, 1),
        (((0, 7),), 1, 1),
        (((4, 7), (2, 1)), 2, 3),
        (((4, 7), (2, 0), (1, 0)), 2, 2),
        (((4, 9), (3, 8), (2, 7), (1, 6)), 3, 3),
    ],
)
async def test_a_new_position_collects_three_epochs_or_those_back_to_offset_0(epoch_ends, kept, requests):
    cluster = Cluster(1, epoch=5, epoch_ends=epoch_ends)
    result = await reconcile_all(cluster, cluster.described(), {0: Position(9)}, cluster.on_jump)
    assert (result, len(cluster.requests)) == ({0: Position(9, TOPIC_ID, 5, epoch_ends[:kept])}, requests)


@pytest.mark.parametrize(("unshared", "offset"), [((8,), 15), ((8, 6, 4), 15), ((6, 4, 2), START)])
async def test_three_epochs_are_compared_from_the_readers_own_backwards(unshared, offset):
    cluster = Cluster(1, epoch=9, epoch_ends=(*((epoch, 40 + epoch) for epoch in unshared), (0, 15)))
    positions = {0: Position(30, TOPIC_ID, 7, ((5, 20), (0, 15)))}
    result = await reconcile_all(cluster, cluster.described(), positions, cluster.on_jump)
    assert (result[0].offset, cluster.jumps) == (offset, [(0, Cause.TRUNCATED)])


@pytest.mark.parametrize(
    ("follows", "selected", "expected"),
    [(True, None, {0: 4, 1: 0, 3: 0}), (True, [0, 1, 2, 9], {0: 4, 1: 0}), (False, None, {0: 4})],
)
async def test_a_reader_that_follows_adds_the_partitions_that_have_a_leader(follows, selected, expected):
    cluster, offsets = Cluster(1, 0, -1, 2), {0: 4}
    reader = Reader(cluster, None, {"t": offsets}, on_jump=cluster.on_jump if follows else None, selected=selected)
    await reader.check_positions()
    assert offsets == expected


@pytest.mark.parametrize(
    ("has_started", "selected", "is_error"),
    [(False, None, True), (False, [0, 1], True), (True, None, False), (True, [0, 1], False), (True, [1], True)],
)
async def test_a_missing_partition_is_an_error_at_the_start_or_if_no_other_is_selected(has_started, selected, is_error):
    cluster, offsets = Cluster(1, 1), dict.fromkeys(selected or (0, 1), START)
    reader = Reader(cluster, None, {"t": offsets}, on_jump=cluster.on_jump, selected=selected)
    if has_started:
        await reader.check_positions()
    cluster.leaders = [1]
    with pytest.raises(ValueError, match="partition 1") if is_error else nullcontext():
        await reader.check_positions()
    assert cluster.jumps == ([] if is_error else [(1, Cause.VANISHED)])


@pytest.mark.parametrize(
    ("code", "follows", "is_repeated"),
    [
        *((ErrorCode.NOT_LEADER_OR_FOLLOWER, follows, True) for follows in (False, True)),
        *((ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, follows, follows) for follows in (False, True)),
        *((ErrorCode.OFFSET_OUT_OF_RANGE, follows, follows) for follows in (False, True)),
        *((ErrorCode.TOPIC_AUTHORIZATION_FAILED, follows, False) for follows in (False, True)),
    ],
)
async def test_the_errors_after_which_a_reader_fetches_again(monkeypatch, code, follows, is_repeated):
    cluster, records = Cluster(1), [Consumed("t", 0, 0, 0, None, b"v", ())]
    results = [FetchResult("t", 0, code, [], 0), FetchResult("t", 0, ErrorCode.NONE, records, START + 1)]

    async def fetch_at(*_):
        return [results.pop(0)]

    monkeypatch.setattr("blumfeld.client.consumer.reader.RETRY_S", 0)
    on_jump = cluster.on_jump if follows else None
    reader = Reader(cluster, SimpleNamespace(fetch_at=fetch_at), {"t": {0: 0}}, on_jump=on_jump)
    async with aclosing(reader.batches()) as batches:
        with nullcontext() if is_repeated else pytest.raises(RequestFailed, match=code.name):
            assert await anext(batches) == records


@pytest.mark.parametrize("skips_offline", [False, True])
@pytest.mark.parametrize("failing", [{1}, {2}, {1, 2}], ids=str)
@pytest.mark.parametrize(
    ("error", "is_outage"),
    [
        (NoBroker("the broker is down"), True),
        (RequestFailed(ErrorCode.LEADER_NOT_AVAILABLE, "t"), True),
        (RequestFailed(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "t"), False),
        (LoginFailed("the password is wrong"), False),
    ],
)
async def test_a_reader_skips_a_leader_only_on_request_and_in_an_outage(error, is_outage, failing, skips_offline):
    async def fetch_at(leader, positions):
        if leader in down:
            raise error
        return [
            FetchResult("t", index, ErrorCode.NONE, [Consumed("t", index, at.offset, 0, None, b"v", ())], at.offset + 1)
            for (_, index), at in positions.items()
        ]

    async def read(count):
        return [(record.partition, record.offset - START) for _ in range(count) for record in await anext(batches)]

    cluster, offsets, down = Cluster(1, 2), {"t": {0: START, 1: START}}, set(failing)
    cluster.retry_timeout_s = partial(ClusterClient.retry_timeout_s, SimpleNamespace(timeout_s=60))
    consumer = SimpleNamespace(fetch_at=fetch_at)
    options = {"skips_offline": True} if skips_offline else {}
    reader = Reader(cluster, consumer, offsets, on_jump=cluster.on_jump, **options)
    async with aclosing(reader.batches()) as batches:
        if skips_offline and is_outage and len(failing) == 1:
            available, skipped = (1, 0) if failing == {1} else (0, 1)
            assert await read(2) == [(available, 0), (available, 1)]
            down.clear()
            assert set(await read(2)) == {(available, 2), (skipped, 0)}
        else:
            with pytest.raises(type(error)):
                await read(1)
            assert offsets == {"t": {0: START, 1: START}}


async def test_a_reader_looks_up_only_the_symbolic_offsets_and_each_when_it_has_a_leader():
    async def offsets_now(topic, partitions, time):
        return dict.fromkeys(partitions, {EARLIEST: START, LATEST: 30}[time])

    cluster, offsets = Cluster(1, 1, 1, 1, -1), dict(enumerate((0, 1, EARLIEST, LATEST, LATEST)))
    cluster.retry_timeout_s = lambda _: 60
    consumer = SimpleNamespace(offsets_now=offsets_now)
    reader = Reader(cluster, consumer, {"t": offsets}, on_jump=cluster.on_jump, skips_offline=True)
    for last_leader, last_offset in ((-1, LATEST), (2, 30)):
        cluster.leaders[-1] = last_leader
        await reader.check_positions()
        assert offsets == dict(enumerate((0, 1, START, 30, last_offset)))


def test_a_fetcher_leaves_a_vanished_partition_to_the_rebalance(monkeypatch):
    cluster, fetched = Cluster(1, 1), []

    async def locate(partitions):
        return dict.fromkeys(partitions, Position(START, TOPIC_ID, 0))

    async def fetch_at(consumer, leader, positions, connection):
        """Lose partition 1 during the first fetch. Only the error of partition 0 makes the fetcher notice that."""
        await asyncio.sleep(0.1)
        codes = [ErrorCode.NONE if fetched else ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NONE]
        fetched.append([index for _, index in positions])
        cluster.leaders = [1]
        return [FetchResult("t", index, codes[index], [], START) for _, index in positions]

    async def read():
        fetcher = Fetcher(cluster, locate, cluster.on_jump, lambda: fetcher.fetch(), read_committed=False)
        fetcher.add([("t", 0), ("t", 1)])
        fetcher.fetch()
        await asyncio.sleep(1)
        await fetcher.close()
        return fetcher.take(1), fetcher.remove([("t", 1), ("t", 2)]), fetcher.partitions

    monkeypatch.setattr(Consumer, "fetch_at", fetch_at)
    universe = Universe(0)
    assert universe.run(read()) == ([], {("t", 1): Position(START, TOPIC_ID, 0)}, {("t", 0)})
    universe.close()
    assert (cluster.jumps, fetched[-1], universe.failures) == ([], [0], [])
