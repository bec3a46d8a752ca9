"""Verifying a transaction's partitions with a local or remote transaction coordinator."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from typing import Any

import pytest

from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.coordinator.txn.markers import TopicPartition
from blumfeld.coordinator.txn.partition_verifier import TransactionVerifier
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
)
from tests.cluster.fake_cluster import FakeCluster
from tests.cluster.peers import CUT, Peer, listening
from tests.coordinator.txn.marker_harness import CONFIG, register
from tests.helpers.waiting import until

TOPIC_PARTITIONS = [("t", 0), ("t", 1)]


class FakeCoordinator:
    """A fake local transaction coordinator."""

    def __init__(self, *results: Any) -> None:
        self.results = list(results)
        self.calls: list[tuple[Any, ...]] = []

    def partition_for(self, transactional_id: str) -> int:
        return 0

    def add_partitions(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Collection[TopicPartition],
        *,
        verify_only: bool,
        version: int,
    ) -> Any:
        self.calls.append((transactional_id, producer_id, producer_epoch, verify_only, version))
        answer = self.results.pop(0)
        return dict.fromkeys(partitions, answer) if isinstance(answer, ErrorCode) else answer


def verifier(world: FakeCluster, coordinator: FakeCoordinator) -> TransactionVerifier:
    member = world[1]
    return TransactionVerifier(member.broker.env, CONFIG, member.replicas, coordinator, "PLAINTEXT")


async def verify(
    partition_verifier: TransactionVerifier, name: str = "app", *, add: bool = True
) -> Mapping[Any, ErrorCode]:
    reply = partition_verifier.verify(name, 7, 0, TOPIC_PARTITIONS, add=add)
    return reply if isinstance(reply, Mapping) else await reply


def answer(request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse:
    """Respond that only partition 0 is part of the transaction."""
    result = AddPartitionsToTxnTopicResult
    return AddPartitionsToTxnResponse(
        results_by_transaction=[
            AddPartitionsToTxnResponse.Transaction(
                transactional_id=transaction.transactional_id,
                topic_results=[
                    result(
                        name=topic.name,
                        results_by_partition=[
                            result.Partition(
                                partition_index=index,
                                partition_error_code=ErrorCode.TRANSACTION_ABORTABLE if index else ErrorCode.NONE,
                            )
                            for index in topic.partitions
                        ],
                    )
                    for topic in transaction.topics
                ],
            )
            for transaction in request.transactions
        ]
    )


async def test_local_coordinator_responds_synchronously() -> None:
    world = FakeCluster(1)
    world.create_topic([1], name="__transaction_state")
    coordinator = FakeCoordinator(ErrorCode.NONE, ErrorCode.PRODUCER_FENCED)
    partition_verifier = verifier(world, coordinator)
    assert partition_verifier.verify("app", 7, 0, TOPIC_PARTITIONS, add=True) == dict.fromkeys(
        TOPIC_PARTITIONS, ErrorCode.NONE
    )
    assert partition_verifier.verify("app", 7, 0, TOPIC_PARTITIONS, add=False) == dict.fromkeys(
        TOPIC_PARTITIONS, ErrorCode.INVALID_PRODUCER_EPOCH
    )
    assert coordinator.calls == [("app", 7, 0, False, 5), ("app", 7, 0, True, 5)]


async def test_concurrent_transactions_is_retried_only_when_adding() -> None:
    world = FakeCluster(1)
    world.create_topic([1], name="__transaction_state")
    coordinator = FakeCoordinator(ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.NONE, ErrorCode.CONCURRENT_TRANSACTIONS)
    partition_verifier = verifier(world, coordinator)
    assert await verify(partition_verifier) == dict.fromkeys(TOPIC_PARTITIONS, ErrorCode.NONE)
    assert await verify(partition_verifier, add=False) == dict.fromkeys(
        TOPIC_PARTITIONS, ErrorCode.CONCURRENT_TRANSACTIONS
    )


async def test_remote_verifications_are_batched() -> None:
    world = FakeCluster(2)
    held: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    answers = [lambda _: held, answer, answer]
    peer = Peer({ApiKey.ADD_PARTITIONS_TO_TXN: (0, 5)}, {ApiKey.ADD_PARTITIONS_TO_TXN: lambda r: answers.pop(0)(r)})
    async with listening(peer):
        register(world, 2, peer.port)
        world.create_topic([2], name="__transaction_state")
        partition_verifier = verifier(world, FakeCoordinator())
        first = asyncio.ensure_future(verify(partition_verifier, "first"))
        await until(lambda: peer.requests)
        others = [asyncio.ensure_future(verify(partition_verifier, name)) for name in ("a", "b", "a")]
        await asyncio.sleep(0)
        held.set_result(answer(peer.requests[0]))
        expected = {TOPIC_PARTITIONS[0]: ErrorCode.NONE, TOPIC_PARTITIONS[1]: ErrorCode.TRANSACTION_ABORTABLE}
        assert await asyncio.gather(first, *others) == [expected] * 4
        names = [[t.transactional_id for t in request.transactions] for request in peer.requests]
        assert names == [["first"], ["a", "b"], ["a"]], "a transactional ID appears once per request"
        assert not peer.requests[0].transactions[0].verify_only
        await partition_verifier.stop()


async def test_unavailable_coordinator_gives_an_error() -> None:
    world = FakeCluster(2)
    partition_verifier = verifier(world, FakeCoordinator())
    assert await verify(partition_verifier) == dict.fromkeys(TOPIC_PARTITIONS, ErrorCode.COORDINATOR_NOT_AVAILABLE)
    peer = Peer({ApiKey.ADD_PARTITIONS_TO_TXN: (0, 5)}, {ApiKey.ADD_PARTITIONS_TO_TXN: lambda _: CUT})
    async with listening(peer):
        register(world, 2, peer.port)
        world.create_topic([2], name="__transaction_state")
        assert await verify(partition_verifier) == dict.fromkeys(TOPIC_PARTITIONS, ErrorCode.NETWORK_EXCEPTION)
    assert await verify(partition_verifier) == dict.fromkeys(TOPIC_PARTITIONS, ErrorCode.NETWORK_EXCEPTION)
    await partition_verifier.stop()


async def test_verification_after_stop_leaves_no_task() -> None:
    world = FakeCluster(2)
    world.create_topic([2], name="__transaction_state")
    partition_verifier = verifier(world, FakeCoordinator())
    await partition_verifier.stop()
    assert partition_verifier.verify("app", 7, 0, TOPIC_PARTITIONS, add=True) == dict.fromkeys(
        TOPIC_PARTITIONS, ErrorCode.COORDINATOR_NOT_AVAILABLE
    )
    assert asyncio.all_tasks() == {asyncio.current_task()}


@pytest.mark.parametrize("is_sent", [True, False])
async def test_stop_fails_a_pending_verification_and_waits_for_its_task(monkeypatch, is_sent) -> None:
    async def never_respond(*arguments):
        await asyncio.Event().wait()

    monkeypatch.setattr(BrokerPool, "send", never_respond)
    monkeypatch.setattr(FakeCoordinator, "partition_for", lambda _, name: int(name == "elsewhere"))
    world = FakeCluster(3)
    world.create_topic([2, 3], name="__transaction_state", partitions=2)
    world.change(1, "__transaction_state", leader=3)
    partition_verifier = verifier(world, FakeCoordinator())
    names = ["app", "other", "app", "elsewhere"]
    replies = [partition_verifier.verify(name, 7, 0, TOPIC_PARTITIONS, add=True) for name in names]
    if is_sent:
        await asyncio.sleep(0)
    await partition_verifier.stop()
    assert asyncio.all_tasks() == {asyncio.current_task()}
    for reply in replies:
        assert await asyncio.wait_for(reply, 5) == dict.fromkeys(TOPIC_PARTITIONS, ErrorCode.NETWORK_EXCEPTION)


@pytest.mark.parametrize(
    ("response", "errors"),
    [
        pytest.param(None, [ErrorCode.TRANSACTION_ABORTABLE, ErrorCode.NONE], id="results"),
        pytest.param(
            AddPartitionsToTxnResponse(results_by_transaction=[]), [ErrorCode.NETWORK_EXCEPTION] * 2, id="no results"
        ),
        pytest.param(
            AddPartitionsToTxnResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED),
            [ErrorCode.INVALID_TXN_STATE] * 2,
            id="unauthorized broker",
        ),
    ],
)
async def test_every_topic_of_every_transaction_gets_a_result(monkeypatch, response, errors) -> None:
    async def respond(pool, broker_id, request, timeout_ms):
        return response or answer(request)

    monkeypatch.setattr(BrokerPool, "send", respond)
    world = FakeCluster(2)
    world.create_topic([2], name="__transaction_state")
    partition_verifier, partitions = verifier(world, FakeCoordinator()), [("t", 1), ("u", 0)]
    replies = [partition_verifier.verify(name, 7, 0, partitions, add=False) for name in ("a", "b", "a")]
    for reply in replies:
        assert await asyncio.wait_for(reply, 5) == dict(zip(partitions, errors, strict=True))
    await partition_verifier.stop()
