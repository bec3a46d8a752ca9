"""Tests that large requests do not block the event loop, by measuring the CPU time of each callback.

CPU time is nearly independent of machine load. The limit is several times the length of a scheduler turn, and far below
the total time that each request needs.
"""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack
from typing import Any
from urllib.request import urlopen

import pytest

from bench.company import GROUP, next_generation
from blumfeld.config.kafka_config import load
from blumfeld.launch import interpreter
from blumfeld.node.plan import Plan
from blumfeld.node.server import Node
from blumfeld.protocol.batch import set_offset_and_epoch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch
from blumfeld.testing import Kafka
from blumfeld.testing.control_client import Control
from tests.raw import Raw
from tests.waiting import wait_until

PARTITIONS, MEMBERS, GROUPS, BATCHES = 4000, 1000, 1000, 20_000
MAX_BLOCKED_MS = 15
TRIES = 4
TIMEOUT_S = 120
TOPIC = "wide"


class CallbackMonitor:
    """A monitor that records the event loop callback with the highest CPU time, in milliseconds."""

    def __init__(self) -> None:
        self.longest = (0.0, "")

    async def slowest_callback(self, ask: Callable[..., Any], *arguments: Any) -> tuple[float, str]:
        """Run the call and return its slowest callback. Retry while over the limit, as noise only adds time."""
        found = []
        for _ in range(TRIES):
            self.longest = (0.0, "")
            await asyncio.to_thread(ask, *arguments)
            found.append(self.longest)
            if found[-1][0] < MAX_BLOCKED_MS:
                break
        return min(found)

    def timed(self, run: Callable[[Any], None]) -> Callable[[Any], None]:
        def run_timed(handle: Any) -> None:
            since = time.thread_time()
            run(handle)
            self.longest = max(self.longest, ((time.thread_time() - since) * 1000, repr(handle)))

        return run_timed


@pytest.fixture
def watch(monkeypatch: pytest.MonkeyPatch) -> Iterator[CallbackMonitor]:
    """A callback monitor, with the broker's GC settings because a full collection of test objects is slow."""
    watch, thresholds = CallbackMonitor(), gc.get_threshold()
    monkeypatch.setattr(asyncio.Handle, "_run", watch.timed(asyncio.Handle._run))
    interpreter.resume()
    yield watch
    gc.set_threshold(*thresholds)
    gc.unfreeze()


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    """An in-memory node, because closing thousands of logs can take minutes on a busy disk."""
    plan = Plan.create(brokers=1, profile="test")
    config = load(profile="test", planned=plan.properties(1), settings=["blumfeld.metrics.port=0"])
    node = Node(plan, 1, config, lambda what: None)
    await node.start()
    yield node
    await node.stop()


def create(raw: Raw, partitions: int) -> None:
    wanted = CreateTopicsRequest.Topic(
        name=TOPIC, num_partitions=partitions, replication_factor=1, assignments=[], configs=[]
    )
    response = raw.ask(CreateTopicsRequest(topics=[wanted], timeout_ms=TIMEOUT_S * 1000), 5)
    assert response.topics[0].error_code == ErrorCode.NONE


def produce(raw: Raw, partitions: int) -> None:
    batch = build_batch([Record(0, int(time.time() * 1000), None, b"value")])
    data = [ProduceRequest.Topic.Partition(index=index, records=batch) for index in range(partitions)]
    wanted = [ProduceRequest.Topic(name=TOPIC, partition_data=data)]

    def is_accepted() -> bool:
        (response,) = raw.ask(ProduceRequest(acks=1, timeout_ms=1000, topic_data=wanted), 9).responses
        return not any(partition.error_code for partition in response.partition_responses)

    wait_until(is_accepted, "every partition has a leader and accepts the record", timeout_s=TIMEOUT_S)


def fetch(raw: Raw, partitions: int) -> None:
    requested = [
        FetchRequest.Topic.Partition(partition=index, fetch_offset=0, partition_max_bytes=1000)
        for index in range(partitions)
    ]
    wanted = FetchRequest.Topic(topic=TOPIC, partitions=requested)
    for epoch in (-1, 0):  # without and with a fetch session
        request = FetchRequest(
            max_wait_ms=0,
            min_bytes=1,
            max_bytes=1 << 30,
            session_epoch=epoch,
            topics=[wanted],
            forgotten_topics_data=[],
        )
        (response,) = raw.ask(request, 11).responses
        assert all(partition.records for partition in response.partitions)


def commit(raw: Raw, partitions: int, group: str = "other") -> None:
    requested = [
        OffsetCommitRequest.Topic.Partition(partition_index=index, committed_offset=1, committed_metadata="")
        for index in range(partitions)
    ]
    request = OffsetCommitRequest(
        group_id=group, member_id="", topics=[OffsetCommitRequest.Topic(name=TOPIC, partitions=requested)]
    )
    (response,) = raw.ask(request, 8).topics
    assert not any(partition.error_code for partition in response.partitions)


def list_offsets(raw: Raw, partitions: int) -> None:
    requested = [ListOffsetsRequest.Topic.Partition(partition_index=index, timestamp=-1) for index in range(partitions)]
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsRequest.Topic(name=TOPIC, partitions=requested)])
    (response,) = raw.ask(request, 5).topics
    assert min(partition.offset for partition in response.partitions) >= 1


def find_coordinator(raw: Raw) -> None:
    wait_until(lambda: not raw.ask(FindCoordinatorRequest(key=GROUP), 2).error_code)


async def test_requests_for_thousands_of_partitions_do_not_block_the_loop(node: Node, watch: CallbackMonitor) -> None:
    with Raw(f"{node.host}:{node.port}", TIMEOUT_S) as raw:
        await asyncio.to_thread(create, raw, PARTITIONS)
        await asyncio.to_thread(produce, raw, PARTITIONS)
        await asyncio.to_thread(find_coordinator, raw)
        for ask in (produce, fetch, commit, list_offsets):
            await asyncio.to_thread(ask, raw, 1)  # warm up lazy imports
            blocked_ms, callback = await watch.slowest_callback(ask, raw, PARTITIONS)
            assert blocked_ms < MAX_BLOCKED_MS, f"{ask.__name__} blocked the loop for {blocked_ms:.1f} ms: {callback}"


async def test_scraping_thousands_of_partitions_and_groups_does_not_block_the_loop(
    node: Node, watch: CallbackMonitor
) -> None:
    def scrape() -> None:
        assert node.metrics is not None
        with urlopen(node.metrics, timeout=TIMEOUT_S) as response:
            text = response.read().decode()
        assert text.count("\nkafka_log_log_size{") >= PARTITIONS
        assert text.count("\nkafka_consumergroup_lag{") == 10 * GROUPS

    with Raw(f"{node.host}:{node.port}", TIMEOUT_S) as raw:
        await asyncio.to_thread(create, raw, PARTITIONS)
        await asyncio.to_thread(produce, raw, 1)
        await asyncio.to_thread(find_coordinator, raw)
        for number in range(GROUPS):
            await asyncio.to_thread(commit, raw, 10, f"group {number}")
    await asyncio.to_thread(scrape)  # warm up lazy imports
    blocked_ms, callback = await watch.slowest_callback(scrape)
    assert blocked_ms < MAX_BLOCKED_MS, f"a scrape blocked the loop for {blocked_ms:.1f} ms: {callback}"


async def test_rebalance_of_a_thousand_members_does_not_block_the_loop(node: Node, watch: CallbackMonitor) -> None:
    with ExitStack() as stack:
        connections = [
            stack.enter_context(await asyncio.to_thread(Raw, f"{node.host}:{node.port}", TIMEOUT_S))
            for _ in range(MEMBERS)
        ]
        await asyncio.to_thread(find_coordinator, connections[0])
        ids = await asyncio.to_thread(next_generation, connections, [""] * MEMBERS)
        blocked_ms, callback = await watch.slowest_callback(next_generation, connections, ids)
        assert blocked_ms < MAX_BLOCKED_MS, f"a rebalance blocked the loop for {blocked_ms:.1f} ms: {callback}"
        request = DescribeGroupsRequest(groups=[GROUP] * 10)
        described = await asyncio.to_thread(connections[0].ask, request, 5)
        assert [len(group.members) for group in described.groups] == [len(ids)] * 10
        blocked_ms, callback = await watch.slowest_callback(connections[0].ask, request, 5)
        assert blocked_ms < MAX_BLOCKED_MS, f"describing groups blocked the loop for {blocked_ms:.1f} ms: {callback}"


async def test_snapshot_of_many_batches_does_not_block_the_loop(node: Node, watch: CallbackMonitor) -> None:
    with Kafka(f"{node.host}:{node.port}") as kafka:
        await kafka.aio.topic(TOPIC)
        batch = build_batch([Record(0, int(time.time() * 1000), None, b"value")])
        batches = bytearray(batch * BATCHES)
        for offset in range(BATCHES):
            set_offset_and_epoch(batches, offset, 0, offset * len(batch))
        log = node._logs.get(TOPIC, 0)
        assert log is not None
        log.append_as_follower(batches)
        log.update_high_watermark(BATCHES)
        control = Control(node.control)
        for verb in ("snapshots/save", "snapshots/restore"):
            blocked_ms, callback = await watch.slowest_callback(lambda verb=verb: control.ask(verb, name="full"))
            assert blocked_ms < MAX_BLOCKED_MS, f"{verb} blocked the loop for {blocked_ms:.1f} ms: {callback}"
        assert await kafka.aio.offsets(TOPIC) == {0: BATCHES}
