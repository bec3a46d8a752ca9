"""Verifying a transaction's partitions with a local or remote transaction coordinator."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from typing import Any

from blumfeld.coordinator.txn.markers import TopicPartition
from blumfeld.coordinator.txn.partition_verifier import TransactionVerifier
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
)
from tests.cluster.peers import CUT, Peer, listening
from tests.cluster.world import World
from tests.coordinator.marking_scene import CONFIG, register

PLACES = [("t", 0), ("t", 1)]


class Here:
    """A fake local transaction coordinator."""

    def __init__(self, *answers: Any) -> None:
        self.answers = list(answers)
        self.asked: list[tuple[Any, ...]] = []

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
        self.asked.append((transactional_id, producer_id, producer_epoch, verify_only, version))
        answer = self.answers.pop(0)
        return dict.fromkeys(partitions, answer) if isinstance(answer, ErrorCode) else answer


def verifier(world: World, here: Here) -> TransactionVerifier:
    member = world[1]
    return TransactionVerifier(member.broker.env, CONFIG, member.replicas, here, "PLAINTEXT")


async def ask(asked: TransactionVerifier, name: str = "app", *, add: bool = True) -> Mapping[Any, ErrorCode]:
    reply = asked.confirm(name, 7, 0, PLACES, add=add)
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
    world = World(1)
    world.create_topic([1], name="__transaction_state")
    here = Here(ErrorCode.NONE, ErrorCode.PRODUCER_FENCED)
    asked = verifier(world, here)
    assert asked.confirm("app", 7, 0, PLACES, add=True) == dict.fromkeys(PLACES, ErrorCode.NONE)
    assert asked.confirm("app", 7, 0, PLACES, add=False) == dict.fromkeys(PLACES, ErrorCode.INVALID_PRODUCER_EPOCH)
    assert here.asked == [("app", 7, 0, False, 5), ("app", 7, 0, True, 5)]


async def test_concurrent_transactions_is_retried_only_when_adding() -> None:
    world = World(1)
    world.create_topic([1], name="__transaction_state")
    here = Here(ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.NONE, ErrorCode.CONCURRENT_TRANSACTIONS)
    asked = verifier(world, here)
    assert await ask(asked) == dict.fromkeys(PLACES, ErrorCode.NONE)
    assert await ask(asked, add=False) == dict.fromkeys(PLACES, ErrorCode.CONCURRENT_TRANSACTIONS)


async def test_remote_verifications_are_batched() -> None:
    world = World(2)
    held: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    answers = [lambda _: held, answer, answer]
    peer = Peer({ApiKey.ADD_PARTITIONS_TO_TXN: (0, 5)}, {ApiKey.ADD_PARTITIONS_TO_TXN: lambda r: answers.pop(0)(r)})
    async with listening(peer):
        register(world, 2, peer.port)
        world.create_topic([2], name="__transaction_state")
        asked = verifier(world, Here())
        first = asyncio.ensure_future(ask(asked, "first"))
        async with asyncio.timeout(60):
            while not peer.requests:
                await asyncio.sleep(0.002)
        others = [asyncio.ensure_future(ask(asked, name)) for name in ("a", "b", "a")]
        await asyncio.sleep(0)
        held.set_result(answer(peer.requests[0]))
        expected = {PLACES[0]: ErrorCode.NONE, PLACES[1]: ErrorCode.TRANSACTION_ABORTABLE}
        assert await asyncio.gather(first, *others) == [expected] * 4
        names = [[t.transactional_id for t in request.transactions] for request in peer.requests]
        assert names == [["first"], ["a", "b"], ["a"]], "a transactional ID appears once per request"
        assert not peer.requests[0].transactions[0].verify_only
        await asked.stop()


async def test_unavailable_coordinator_gives_an_error() -> None:
    world = World(2)
    asked = verifier(world, Here())
    assert await ask(asked) == dict.fromkeys(PLACES, ErrorCode.COORDINATOR_NOT_AVAILABLE)
    peer = Peer({ApiKey.ADD_PARTITIONS_TO_TXN: (0, 5)}, {ApiKey.ADD_PARTITIONS_TO_TXN: lambda _: CUT})
    async with listening(peer):
        register(world, 2, peer.port)
        world.create_topic([2], name="__transaction_state")
        assert await ask(asked) == dict.fromkeys(PLACES, ErrorCode.NETWORK_EXCEPTION)
    assert await ask(asked) == dict.fromkeys(PLACES, ErrorCode.NETWORK_EXCEPTION)
    await asked.stop()


async def test_verification_after_stop_leaves_no_task() -> None:
    world = World(2)
    world.create_topic([2], name="__transaction_state")
    asked = verifier(world, Here())
    await asked.stop()
    assert asked.confirm("app", 7, 0, PLACES, add=True) == dict.fromkeys(PLACES, ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert asyncio.all_tasks() == {asyncio.current_task()}
