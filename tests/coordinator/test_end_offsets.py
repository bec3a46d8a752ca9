"""The lookup of partition offsets asks each leader, and omits only the partitions that fail."""

from types import SimpleNamespace

import pytest

from blumfeld.concurrency import budgets
from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.coordinator.end_offsets import PartitionOffsets
from blumfeld.protocol.errors import ErrorCode
from blumfeld.rpc.errors import Unreachable
from tests.cluster.fake_cluster import FakeCluster

LOCAL, DOWN = 1, 2
LEADERS = {"local": LOCAL, "down": DOWN, "orders": 3, "jobs": 3, "mail": 4}
REMOTE_OFFSETS = {("orders", 1): 11, ("jobs", 0): 20, ("jobs", 1): 21, ("mail", 0): 30, ("mail", 1): 31}
"""The leader of orders-0 answers with an error."""


async def list_offsets(pool, broker, request, timeout_ms):
    def result(name, index):
        assert LEADERS[name] == broker
        offset = REMOTE_OFFSETS.get((name, index), -1)
        error = ErrorCode.NOT_LEADER_OR_FOLLOWER if offset < 0 else ErrorCode.NONE
        return SimpleNamespace(partition_index=index, error_code=error, offset=offset)

    if broker == DOWN:
        raise Unreachable("the broker is down")
    topics = [
        SimpleNamespace(name=topic.name, partitions=[result(topic.name, p.partition_index) for p in topic.partitions])
        for topic in request.topics
    ]
    return SimpleNamespace(topics=topics)


@pytest.mark.parametrize("partitions_per_request", [1, 3, 100])
async def test_failed_leader_or_partition_hides_no_other_offset(monkeypatch, partitions_per_request):
    monkeypatch.setattr(budgets, "END_OFFSET_PARTITIONS", partitions_per_request)
    monkeypatch.setattr(BrokerPool, "send", list_offsets)
    world = FakeCluster(4)
    names = {world.create_topic([leader], partitions=2, name=name): name for name, leader in LEADERS.items()}
    broker = world[LOCAL].broker
    offsets = PartitionOffsets(broker.env, broker.static_config, broker.replicas, "PLAINTEXT")
    found = await offsets.high_watermarks([(topic_id, index) for topic_id in names for index in (0, 1)])
    by_name = {(names[topic_id], index): offset for (topic_id, index), offset in found.items()}
    assert by_name == {("local", 0): 0, ("local", 1): 0, **REMOTE_OFFSETS}
