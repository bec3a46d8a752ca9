"""The share persister routes each partition to its coordinator, and repeats the requests that fail."""

from __future__ import annotations

import asyncio
from itertools import product
from types import SimpleNamespace

import pytest

from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.coordinator.share import persister
from blumfeld.coordinator.share.machine import DeleteResult, WriteResult, error_result
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest
from blumfeld.rpc.errors import Unreachable

KEY = ShareKey("g", b"t" * 16, 0)
CHANGE = WriteShareGroupStateRequest.Topic.Partition(
    partition=0, state_epoch=1, leader_epoch=0, start_offset=0, state_batches=[]
)


class LocalCoordinator:
    """A share coordinator on this broker that answers writes with the given errors, each after one second."""

    topic = SimpleNamespace(exists=True)

    def __init__(self, errors, *, is_replicated):
        self.errors, self.is_replicated, self.writes = errors, is_replicated, 0

    def monotonic(self):
        return float(self.writes)

    def partition_for(self, key):
        return 0

    def _submit(self, key, *_):
        result = error_result(WriteResult, key.partition, self.errors[self.writes])
        self.writes += 1
        if not self.is_replicated:
            return result
        reply = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().call_soon(reply.set_result, result)
        return reply


def persister_of(coordinator, topics):
    replicas = SimpleNamespace(membership=SimpleNamespace(node_id=1), image=SimpleNamespace(topics=topics))
    env, config = SimpleNamespace(clock=coordinator), SimpleNamespace(int=lambda _: 30_000)
    return persister.SharePersister(env, config, replicas, coordinator, "PLAINTEXT")


async def write(coordinator, *, partition_exists=True):
    partition = SimpleNamespace(leader=1)
    topics = SimpleNamespace(
        partition_by_name=lambda *_: partition, partition=lambda *_: partition if partition_exists else None
    )
    reply = persister_of(coordinator, topics).write(KEY, CHANGE)
    return (await reply if isinstance(reply, asyncio.Future) else reply).error_code


@pytest.fixture(autouse=True)
def no_backoff(monkeypatch):
    monkeypatch.setattr(persister, "Backoff", lambda *_: SimpleNamespace(next_delay_s=lambda: 0))


@pytest.mark.parametrize("is_replicated", [False, True])
@pytest.mark.parametrize("last", [ErrorCode.NONE, ErrorCode.FENCED_LEADER_EPOCH])
@pytest.mark.parametrize(
    "error",
    [
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ],
)
async def test_write_is_repeated_until_its_result_is_final(error, last, is_replicated):
    coordinator = LocalCoordinator([error, error, error, last], is_replicated=is_replicated)
    assert await write(coordinator) == last
    assert coordinator.writes == 4


async def test_write_fails_after_the_retry_timeout():
    coordinator = LocalCoordinator([ErrorCode.COORDINATOR_NOT_AVAILABLE] * 100, is_replicated=False)
    assert await write(coordinator) == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert coordinator.writes == 1 + persister.RETRY_TIMEOUT_S


@pytest.mark.parametrize("is_replicated", [False, True])
async def test_write_for_a_deleted_partition_is_not_repeated(is_replicated):
    coordinator = LocalCoordinator([ErrorCode.UNKNOWN_TOPIC_OR_PARTITION], is_replicated=is_replicated)
    assert await write(coordinator, partition_exists=False) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert coordinator.writes == 1


class Coordinators:
    """Brokers 1 to 3, each of which coordinates two partitions of every topic. Broker 1 is the local one.

    Remote requests for the group `unlucky` fail. Each result has its share-partition's key as its message.
    """

    topic = SimpleNamespace(exists=True)

    def __init__(self):
        self.answered, self.failures = [], 0

    def monotonic(self):
        return float(self.failures)

    def partition_for(self, key):
        return 1 + key.partition // 2

    def _submit(self, key, *_, broker=1):
        assert broker == self.partition_for(key)
        self.answered.append(key)
        return error_result(DeleteResult, key.partition, ErrorCode.NONE, key.text)

    async def send(self, broker, request, timeout_ms):
        if request.group_id == "unlucky":
            self.failures += 1
            raise Unreachable("the connection is lost")
        assert len(request.topics) == 2, "one request has all topics of a group"
        results = []
        for topic in request.topics:
            keys = [ShareKey(request.group_id, topic.topic_id, each.partition) for each in topic.partitions]
            partitions = [self._submit(key, broker=broker) for key in keys]
            results.append(SimpleNamespace(topic_id=topic.topic_id, partitions=partitions))
        return SimpleNamespace(results=results)


async def test_each_partition_gets_the_result_of_its_coordinator_although_other_requests_fail(monkeypatch):
    coordinators = Coordinators()
    monkeypatch.setattr(BrokerPool, "send", coordinators.send)
    topics = SimpleNamespace(partition_by_name=lambda _, index: SimpleNamespace(leader=index))
    keys = [ShareKey(*each) for each in product(("unlucky", "g", "h"), (b"a" * 16, b"b" * 16), range(6))]
    lost = [key for key in keys if key.group_id == "unlucky" and coordinators.partition_for(key) != 1]
    answered = [key for key in keys if key not in lost]

    results = await persister_of(coordinators, topics).delete(keys)

    assert {results[key].error_code for key in lost} == {ErrorCode.COORDINATOR_NOT_AVAILABLE}
    assert [results[key].error_message for key in answered] == [key.text for key in answered]
    assert sorted(coordinators.answered) == sorted(answered), "a retry repeats only what has failed"
    assert coordinators.failures >= persister.RETRY_TIMEOUT_S, "the failed requests are repeated until the timeout"
