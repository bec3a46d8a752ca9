"""Describing and listing the transactions of a coordinator."""

import pytest

from blumfeld.coordinator.txn.overview import Filters, describe, list_transactions
from blumfeld.coordinator.txn.state import TransactionState
from blumfeld.protocol.internal_topics import TRANSACTIONS_TOPIC
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from blumfeld.protocol.messages.list_transactions import ListTransactionsRequest
from tests.coordinator.brokers import PARTITIONS
from tests.coordinator.txn.harness import TransactionHarness


def test_partitions_are_described_and_stored_in_order():
    world, expected = TransactionHarness(), [("orders", [0, 1, 2, 10]), ("users", [3, 4, 5])]
    world.producer().ready().add(*(f"{topic}-{index}" for topic, indexes in expected for index in indexes)).ok()
    assert [(topic.topic, topic.partitions) for topic in describe("ada", world.transaction()).topics] == expected
    assert [(topic.topic, topic.partition_ids) for topic in world.log[-1].value.transaction_partitions] == expected


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        (Filters(), ["committed", "recent", "old"]),
        (Filters(states={TransactionState.ONGOING}), ["recent", "old"]),
        (Filters(producer_ids={1001}), ["recent"]),
        (Filters(longer_than_ms=500), ["old"]),
    ],
)
def test_filter_skips_only_the_transactions_that_do_not_match(filters, expected):
    world = TransactionHarness()
    committed, recent, old = (world.producer(name).ready() for name in ("committed", "recent", "old"))
    old.add("orders-0").ok()
    world.advance(1000)
    recent.add("orders-0").ok()
    committed.add("orders-0").ok()
    committed.commit().ok()
    listed = list_transactions(world.machine.transactions, filters, world.now_ms)
    assert [state.transactional_id for state in listed] == expected


async def test_list_applies_every_state_filter_to_every_transaction(make_brokers):
    brokers = make_brokers()
    brokers.world.create_topic([1], name=TRANSACTIONS_TOPIC, partitions=PARTITIONS)
    for name in "abcd":
        await brokers.call(1, InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=60_000), 4)
    request = ListTransactionsRequest(state_filters=["Ongoing", "Open", "Empty", "Closed"], producer_id_filters=[])
    response = brokers.transactions[1].list(request)
    assert sorted(state.transactional_id for state in response.transaction_states) == list("abcd")
    assert response.unknown_state_filters == ["Open", "Closed"]
