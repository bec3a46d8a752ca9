"""The transaction coordinator across leader changes of `__transaction_state`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from blumfeld.coordinator.txn import transaction_coordinator
from blumfeld.coordinator.txn.markers import Markers
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import TRANSACTIONS_TOPIC
from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from blumfeld.protocol.messages.end_txn import EndTxnRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from tests.coordinator.brokers import PARTITIONS, Brokers
from tests.helpers.waiting import until

TOPIC_PARTITION = "orders", 0


async def test_coordinator_that_missed_a_leader_epoch_completes_prepared_transactions(
    make_brokers: Callable[..., Brokers],
) -> None:
    brokers = make_brokers()
    world = brokers.world
    world.create_topic([1], name="orders")
    world.create_topic([1], name=TRANSACTIONS_TOPIC, partitions=PARTITIONS)
    begun = await brokers.call(1, InitProducerIdRequest(transactional_id="ada", transaction_timeout_ms=60_000), 4)
    ada = {"transactional_id": "ada", "producer_id": begun.producer_id, "producer_epoch": begun.producer_epoch}
    added = AddPartitionsToTxnRequest(
        v3_and_below_transactional_id="ada",
        v3_and_below_producer_id=begun.producer_id,
        v3_and_below_producer_epoch=begun.producer_epoch,
        v3_and_below_topics=[AddPartitionsToTxnTopic(name="orders", partitions=[0])],
    )
    await brokers.call(1, added, 3)
    coordinator = brokers.transactions[1]
    in_between = Markers(
        **ada, coordinator_epoch=1, committed=True, transaction_version=0, partitions=frozenset([TOPIC_PARTITION])
    )
    coordinator.marker_writer.write(in_between)

    ended = await brokers.call(1, EndTxnRequest(**ada, committed=True), 3)
    assert ended.error_code == ErrorCode.NONE
    await until(lambda: len(coordinator._sender) == 0)
    assert coordinator.describe("ada").transaction_state == "PrepareCommit"

    world.metadata_blocked.add(1)
    for leader in (2, 1):
        world.change(coordinator.partition_for("ada"), TRANSACTIONS_TOPIC, leader=leader)
    world.metadata_blocked.clear()
    world.publish(1)
    await until(lambda: coordinator.describe("ada").transaction_state == "CompleteCommit")


async def test_resignation_ends_the_wait_for_markers_only_in_its_partition(make_brokers, monkeypatch) -> None:
    def initialize(name):
        return brokers.call(1, InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=60_000), 4)

    monkeypatch.setattr(transaction_coordinator, "MARKER_WAIT_S", 3600)
    brokers, waiting = make_brokers(), {}
    world = brokers.world
    world.create_topic([1], name="orders")
    world.change(topic="orders", leader=-1)  # No marker can be written.
    world.create_topic([1], name=TRANSACTIONS_TOPIC, partitions=PARTITIONS)
    for name in ("b", "a", "d"):  # Only "a" and "d" share a partition.
        begun = await initialize(name)
        producer = {"transactional_id": name, "producer_id": begun.producer_id, "producer_epoch": begun.producer_epoch}
        coordinator = brokers.transactions[1]
        coordinator.add_partitions(**producer, partitions=[TOPIC_PARTITION], verify_only=False, version=3)
        await brokers.call(1, EndTxnRequest(**producer, committed=True), 3)
        waiting[name] = asyncio.ensure_future(initialize(name))
    await until(lambda: len(coordinator._marker_waiters) == 3)

    world.change(coordinator.partition_for("a"), TRANSACTIONS_TOPIC, leader=-1)
    await until(lambda: waiting["a"].done() and waiting["d"].done())
    assert [waiting[name].result().error_code for name in "ad"] == [ErrorCode.NOT_COORDINATOR] * 2
    world.change(topic="orders", leader=1)
    assert (await waiting["b"]).error_code == ErrorCode.NONE
