"""Tests for DescribeLogDirs."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from blumfeld.broker.api.describe_log_dirs import describe_log_dirs
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from tests.cluster.fake_cluster import FakeCluster, context
from tests.helpers.simulated_broker import simulated_broker


@pytest.fixture
def world() -> FakeCluster:
    return FakeCluster(2)


class Directory:
    """A fake log directory with the attributes that the handler reads."""

    path = absolute_path = "/data"
    offline = False
    memory = None

    def __init__(self, disk: Any) -> None:
        self.disk = disk


def test_partition_sizes_are_reported_per_directory(world: FakeCluster) -> None:
    world.create_topic([1], partitions=2)
    world[1].produce("a" * 100, index=1)
    logs = cast(Any, world[1].logs)
    directory = Directory(world[1].disk)
    failed = Directory(world[1].disk)
    failed.absolute_path, failed.offline = "/broken", True
    logs.directories = [directory, failed]
    logs.placement = SimpleNamespace(is_cordoned=lambda each: each is directory)
    for log in world[1].logs.logs():
        log.log_dir = cast(Any, directory)
    broker = world[1].broker
    response = describe_log_dirs(broker, context(ApiKey.DESCRIBE_LOG_DIRS, 4), DescribeLogDirsRequest(topics=None))
    first, second = response.results
    assert (first.log_dir, second.log_dir) == ("/data", "/broken")
    assert (first.is_cordoned, second.is_cordoned) == (True, False)
    assert second.error_code == ErrorCode.KAFKA_STORAGE_ERROR
    sizes = {data.partition_index: data.partition_size for data in first.topics[0].partitions}
    assert sizes[0] == 0
    assert sizes[1] == world[1].partition(1).log.size > 100
    disk = directory.disk
    assert (first.total_bytes, first.usable_bytes) == (disk.total_bytes("/data"), disk.free_bytes("/data"))
    asked = DescribeLogDirsRequest(topics=[DescribeLogDirsRequest.Topic(topic="t", partitions=[1])])
    response = describe_log_dirs(broker, context(ApiKey.DESCRIBE_LOG_DIRS, 4), asked)
    assert [data.partition_index for data in response.results[0].topics[0].partitions] == [1]


def test_each_requested_replica_that_is_moving_is_listed_in_both_directories() -> None:
    async def locations(topics):
        response = await broker.require(ApiKey.DESCRIBE_LOG_DIRS, {"topics": topics})
        return {
            (topic.name, partition.partition_index, partition.is_future_key): result.log_dir
            for result in response.results
            for topic in result.topics
            for partition in topic.partitions
        }

    async def check():
        await broker.create_topics("a", "b", partitions=2)
        topics = [{"topic": "a", "partitions": [0, 1]}, {"topic": "b", "partitions": [1]}]
        current = await locations(topics)
        assert set(current) == {("a", 0, False), ("a", 1, False), ("b", 1, False)}
        future = {(name, index, True): other[path] for (name, index, _), path in current.items()}
        moves = [{"path": to, "topics": [{"name": name, "partitions": [i]}]} for (name, i, _), to in future.items()]
        await broker.require(ApiKey.ALTER_REPLICA_LOG_DIRS, {"dirs": moves})
        assert await locations(topics) == current | future

    other = {"/data/1": "/data/2", "/data/2": "/data/1"}
    with simulated_broker({"log.dirs": ",".join(other)}) as broker:
        broker.run(check())
