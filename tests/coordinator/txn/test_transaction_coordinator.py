"""The transaction coordinator across leader changes of `__transaction_state`."""

from __future__ import annotations

from collections.abc import Callable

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
