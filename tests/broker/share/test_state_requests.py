"""A share group state request gets one result for each partition, whichever of them wait for a commit."""

import asyncio
from types import SimpleNamespace

import pytest

from blumfeld.broker.share.state_requests import handle_each_partition
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.concurrency.time_slicing import TimeSlicer
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.env.clock import ManualClock
from blumfeld.protocol.messages.delete_share_group_state import DeleteShareGroupStateRequest as Request

KEYS = {topic_id: [ShareKey("g", topic_id, index) for index in (0, 1)] for topic_id in (b"a" * 16, b"b" * 16)}
ALL = [key for keys in KEYS.values() for key in keys]


@pytest.mark.parametrize("waiting", [[], ALL[:1], ALL[-1:], ALL], ids=["none", "first", "last", "all"])
async def test_each_partition_gets_its_own_result(waiting):
    def echo_key(coordinator, key, partition):
        return asyncio.ensure_future(asyncio.sleep(0, key)) if key in waiting else key

    broker = SimpleNamespace(shares=SimpleNamespace(coordinator=None), time_slicer=TimeSlicer(ManualClock().monotonic))
    partitions = [Request.Topic.Partition(partition=index) for index in (0, 1)]
    request = Request(group_id="g", topics=[Request.Topic(topic_id=each, partitions=partitions) for each in KEYS])
    response = await maybe_await(handle_each_partition(broker, request, Request.RESPONSE, echo_key))
    assert {topic.topic_id: topic.partitions for topic in response.results} == KEYS
