"""The share persister repeats a write that the share coordinator rejects at once or fails later."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from blumfeld.coordinator.share import persister
from blumfeld.coordinator.share.machine import WriteResult, error_result
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest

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


async def write(coordinator, *, partition_exists=True):
    partition = SimpleNamespace(leader=1)
    topics = SimpleNamespace(
        partition_by_name=lambda *_: partition, partition=lambda *_: partition if partition_exists else None
    )
    replicas = SimpleNamespace(membership=SimpleNamespace(node_id=1), image=SimpleNamespace(topics=topics))
    env, config = SimpleNamespace(clock=coordinator), SimpleNamespace(int=lambda _: 30_000)
    reply = persister.SharePersister(env, config, replicas, coordinator, "PLAINTEXT").write(KEY, CHANGE)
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
