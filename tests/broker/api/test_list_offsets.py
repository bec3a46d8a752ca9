"""Tests for ListOffsets by timestamp and by special timestamp."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Iterator
from typing import Any

import pytest

from blumfeld.broker.api.list_offsets import list_offsets
from blumfeld.protocol import records as records_module
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest, ListOffsetsResponse
from blumfeld.protocol.records import Record, build_batch
from tests.cluster.fake_cluster import FakeCluster, context

T0 = 1_700_000_000_000


@pytest.fixture
def world() -> FakeCluster:
    world = FakeCluster(2)
    world.create_topic([1])
    partition = world[1].partition()
    for base in (0, 100, 200):
        records = [Record(i, T0 + base + i, None, b"x", ()) for i in range(3)]
        partition.append_as_leader(build_batch(records), acks=1, now=0.0, now_ms=world.clock.time_ms())
    return world


def list_offset(
    world: FakeCluster,
    timestamp: int,
    *,
    version: int = 11,
    broker: int = 1,
    index: int = 0,
    replica_id: int = -1,
    isolation: int = 0,
    leader_epoch: int = -1,
) -> ListOffsetsResponse.Topic.Partition:
    asked = ListOffsetsRequest.Topic.Partition(
        partition_index=index, timestamp=timestamp, current_leader_epoch=leader_epoch
    )
    request = ListOffsetsRequest(
        replica_id=replica_id,
        isolation_level=isolation,
        topics=[ListOffsetsRequest.Topic(name="t", partitions=[asked])],
    )
    response = list_offsets(world[broker].broker, context(ApiKey.LIST_OFFSETS, version), request)
    assert isinstance(response, ListOffsetsResponse), "expected a synchronous response"
    return response.topics[0].partitions[0]


def test_latest_and_earliest_return_the_log_bounds(world: FakeCluster) -> None:
    latest = list_offset(world, -1)
    assert (latest.error_code, latest.offset, latest.timestamp, latest.leader_epoch) == (0, 9, -1, 0)
    world[1].partition().delete_records(4)
    earliest = list_offset(world, -2)
    assert (earliest.offset, earliest.timestamp, earliest.leader_epoch) == (4, -1, 0)
    assert list_offset(world, -4).offset == 4


def test_timestamp_finds_the_first_record_at_or_after_it(world: FakeCluster) -> None:
    found = list_offset(world, T0 + 50)
    assert (found.offset, found.timestamp) == (3, T0 + 100)
    assert list_offset(world, T0 + 101).offset == 4
    assert list_offset(world, 0).offset == 0
    none = list_offset(world, T0 + 1000)
    assert (none.error_code, none.offset, none.timestamp) == (0, -1, -1)


def test_max_timestamp_finds_the_record_with_the_largest_timestamp(world: FakeCluster) -> None:
    found = list_offset(world, -3)
    assert (found.offset, found.timestamp) == (8, T0 + 202)


def test_tiered_storage_timestamps_return_no_offset(world: FakeCluster) -> None:
    for timestamp in (-5, -6):
        response = list_offset(world, timestamp)
        assert (response.error_code, response.offset) == (0, -1)


@pytest.mark.parametrize(("timestamp", "since"), [(-3, 7), (-4, 8), (-5, 9), (-6, 11)])
def test_special_timestamps_require_a_minimum_version(world: FakeCluster, timestamp: int, since: int) -> None:
    assert list_offset(world, timestamp, version=since - 1).error_code == ErrorCode.UNSUPPORTED_VERSION
    assert list_offset(world, timestamp, version=since).error_code == ErrorCode.NONE
    assert list_offset(world, timestamp, version=since - 1, index=9).error_code == ErrorCode.UNSUPPORTED_VERSION
    assert list_offset(world, -7).error_code == ErrorCode.UNSUPPORTED_VERSION


@pytest.mark.parametrize("timestamp", [T0, -1, -2, -3, -4])
def test_disk_failure_returns_a_storage_error(world: FakeCluster, timestamp: int) -> None:
    world[1].partition().log.log_dir.fail(OSError(5, "Input/output error"), "reading")
    assert list_offset(world, timestamp).error_code == ErrorCode.KAFKA_STORAGE_ERROR


def test_consumers_get_the_high_watermark_and_followers_the_log_end() -> None:
    world = FakeCluster(2)
    world.create_topic([1, 2])
    world[1].produce("a")
    assert list_offset(world, -1).offset == 0
    assert list_offset(world, -1, replica_id=2).offset == 1
    assert list_offset(world, 0).offset == -1, "not committed yet"


def test_new_leader_with_a_stale_high_watermark_returns_offset_not_available() -> None:
    world = FakeCluster(3)
    world.create_topic([1, 2, 3])
    world[1].produce("a")
    for follower in (world[2], world[3]):
        follower.fetch(world[1], times=2)
    world.elect(2, [1, 2, 3])
    assert list_offset(world, -1, broker=2).error_code == ErrorCode.OFFSET_NOT_AVAILABLE
    assert list_offset(world, -1, broker=2, version=4).error_code == ErrorCode.LEADER_NOT_AVAILABLE
    assert list_offset(world, 0, broker=2).error_code == ErrorCode.OFFSET_NOT_AVAILABLE
    assert list_offset(world, -2, broker=2).error_code == ErrorCode.NONE
    assert list_offset(world, -1, broker=2, replica_id=1).error_code == ErrorCode.NONE
    world.replicate()
    assert list_offset(world, -1, broker=2).offset == 1


def test_request_requires_the_leader_and_its_current_epoch(world: FakeCluster) -> None:
    assert list_offset(world, -1, broker=2).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert list_offset(world, -1, index=9).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert list_offset(world, -1, leader_epoch=5).error_code == ErrorCode.UNKNOWN_LEADER_EPOCH
    assert list_offset(world, -1, leader_epoch=-2).error_code == ErrorCode.FENCED_LEADER_EPOCH
    world.elect(1, [1])
    assert list_offset(world, -1, leader_epoch=0).error_code == ErrorCode.FENCED_LEADER_EPOCH


def test_duplicate_partition_is_rejected(world: FakeCluster) -> None:
    asked = ListOffsetsRequest.Topic.Partition(partition_index=0, timestamp=-1)
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsRequest.Topic(name="t", partitions=[asked, asked])])
    response = list_offsets(world[1].broker, context(ApiKey.LIST_OFFSETS, 11), request)
    assert isinstance(response, ListOffsetsResponse)
    assert [data.error_code for data in response.topics[0].partitions] == [ErrorCode.INVALID_REQUEST] * 2


# Lookups that decompress a batch or read from disk
class Gate:
    """A barrier that blocks worker threads in `find_timestamp` until `opened` is set."""

    def __init__(self) -> None:
        self.reached = threading.Event()
        self.opened = threading.Event()
        self.threads: list[threading.Thread] = []

    async def wait_until_reached(self) -> None:
        assert await asyncio.to_thread(self.reached.wait, 30)


@pytest.fixture
def gate(monkeypatch: pytest.MonkeyPatch) -> Iterator[Gate]:
    gate = Gate()
    find_timestamp = records_module.find_timestamp

    def read_later(*args: Any) -> Any:
        gate.threads.append(threading.current_thread())
        gate.reached.set()
        assert gate.threads[-1] is threading.main_thread() or gate.opened.wait(30)
        return find_timestamp(*args)

    monkeypatch.setattr(records_module, "find_timestamp", read_later)
    yield gate
    gate.opened.set()


@pytest.fixture
def packed(world: FakeCluster) -> FakeCluster:
    """Create two partitions with the same three records; those in partition 1 are compressed."""
    world.delete_topic("t")
    world.create_topic([1], partitions=2)
    for index, codec in ((0, Codec.NONE), (1, Codec.GZIP)):
        records = [Record(i, T0 + i, None, b"x" * 100, ()) for i in range(3)]
        world[1].partition(index).append_as_leader(
            build_batch(records, codec=codec), acks=1, now=0.0, now_ms=world.clock.time_ms()
        )
    return world


def list_many(
    world: FakeCluster, *asked: tuple[int, int], version: int = 11, leader_epoch: int = -1
) -> ListOffsetsResponse | Awaitable[ListOffsetsResponse]:
    """Send one ListOffsets request for the given (partition, timestamp) pairs."""
    partitions = [
        ListOffsetsRequest.Topic.Partition(partition_index=index, timestamp=time, current_leader_epoch=leader_epoch)
        for index, time in asked
    ]
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsRequest.Topic(name="t", partitions=partitions)])
    return list_offsets(world[1].broker, context(ApiKey.LIST_OFFSETS, version), request)


def begin(*args: Any, **options: Any) -> asyncio.Future[ListOffsetsResponse]:
    response = list_many(*args, **options)
    assert not isinstance(response, ListOffsetsResponse), "expected an asynchronous response"
    return asyncio.ensure_future(response)


async def finish(task: asyncio.Future[ListOffsetsResponse], gate: Gate) -> list[tuple[int, int, int, int]]:
    """Open the gate and return the index, error code, offset and timestamp of each partition."""
    gate.opened.set()
    response = await asyncio.wait_for(task, 30)
    assert gate.threads
    assert threading.main_thread() not in gate.threads
    return [(p.partition_index, p.error_code, p.offset, p.timestamp) for p in response.topics[0].partitions]


async def test_each_deferred_lookup_fills_in_its_own_partition(packed: FakeCluster, gate: Gate) -> None:
    later = build_batch([Record(i, T0 + 10 + i, None, b"x" * 100, ()) for i in range(3)], codec=Codec.GZIP)
    packed[1].partition(0).append_as_leader(later, acks=1, now=0.0, now_ms=packed.clock.time_ms())
    task = begin(packed, (1, T0 + 1), (0, T0 + 11))
    assert await finish(task, gate) == [(1, ErrorCode.NONE, 1, T0 + 1), (0, ErrorCode.NONE, 4, T0 + 11)]


async def test_timestamp_lookup_does_not_block_the_event_loop(packed: FakeCluster, gate: Gate) -> None:
    task = begin(packed, (1, T0 + 1))
    await gate.wait_until_reached()
    assert list_offset(packed, -1, index=1).offset == 3
    assert packed[1].produce("more", index=1).error is ErrorCode.NONE
    assert not task.done()
    assert await finish(task, gate) == [(1, 0, 1, T0 + 1)]


async def test_results_keep_the_request_order(packed: FakeCluster, gate: Gate) -> None:
    task = begin(packed, (1, -3), (0, -1), (9, 0), (1 << 20, -2))
    assert await finish(task, gate) == [(1, 0, 2, T0 + 2), (0, 0, 3, -1), (9, 3, -1, -1), (1 << 20, 3, -1, -1)]


@pytest.mark.parametrize("version", [1, 3, 4, 11])
async def test_threaded_lookup_works_in_every_version(packed: FakeCluster, gate: Gate, version: int) -> None:
    task = begin(packed, (1, T0 + 2), version=version)
    assert await finish(task, gate) == [(1, 0, 2, T0 + 2)]
    epoch = task.result().topics[0].partitions[0].leader_epoch
    assert epoch == (0 if version >= 4 else -1)


async def test_special_timestamps_are_resolved_synchronously(packed: FakeCluster) -> None:
    for timestamp in (-1, -2, -4, -5, -6):
        assert isinstance(list_many(packed, (0, timestamp), (1, timestamp)), ListOffsetsResponse)


async def test_topic_deleted_during_lookup_is_unknown(packed: FakeCluster, gate: Gate) -> None:
    task = begin(packed, (1, T0))
    await gate.wait_until_reached()
    packed.delete_topic("t")
    assert await finish(task, gate) == [(1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1, -1)]


@pytest.mark.parametrize(
    ("version", "error"), [(4, ErrorCode.LEADER_NOT_AVAILABLE), (5, ErrorCode.OFFSET_NOT_AVAILABLE)]
)
async def test_topic_recreated_during_lookup_returns_a_retriable_error(
    packed: FakeCluster, gate: Gate, version: int, error: ErrorCode
) -> None:
    task = begin(packed, (1, T0), version=version)
    await gate.wait_until_reached()
    packed.delete_topic("t")
    packed.create_topic([1], partitions=2)
    packed[1].produce("another", index=1)
    assert await finish(task, gate) == [(1, error, -1, -1)]


async def test_leader_epoch_change_during_lookup_returns_an_error(packed: FakeCluster, gate: Gate) -> None:
    asked, fenced = begin(packed, (1, T0)), begin(packed, (1, T0), leader_epoch=0)
    await gate.wait_until_reached()
    packed.elect(1, [1], index=1)
    assert await finish(asked, gate) == [(1, ErrorCode.OFFSET_NOT_AVAILABLE, -1, -1)]
    assert await finish(fenced, gate) == [(1, ErrorCode.FENCED_LEADER_EPOCH, -1, -1)]


async def test_truncation_during_lookup_returns_offset_not_available(packed: FakeCluster, gate: Gate) -> None:
    task = begin(packed, (1, T0))
    await gate.wait_until_reached()
    packed[1].partition(1).log.truncate_to(0)
    assert await finish(task, gate) == [(1, ErrorCode.OFFSET_NOT_AVAILABLE, -1, -1)]
