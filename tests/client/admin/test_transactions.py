"""Client-side transactions: both protocol versions, blocked consumers and hanging transactions."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.transaction_report import TransactionReport
from blumfeld.client.admin.transactions import HANGING, BlockedPartition, Transaction, Transactions
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer
from blumfeld.client.errors import ClientError, RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message, Producer
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.list_groups import ListGroupsResponse
from blumfeld.testing import Cluster, unique_name
from tests.helpers.simulated_kafka import simulated_kafka


class Harness:
    """One topic with two partitions, read by one group."""

    def __init__(self, servers: str, env: Env | None = None) -> None:
        self.cluster = ClusterClient(env or Env.real(), servers, timeout_s=30)
        self.transactions = Transactions(self.cluster)
        self.topic, self.group = unique_name("topic"), unique_name("group")
        self.names: set[str] = set()

    def producer(self, *, old: bool = False, name: str | None = None) -> TransactionalProducer:
        producer = TransactionalProducer(self.cluster, name or unique_name("transaction"), old_protocol=old)
        self.names.add(producer.transactional_id)
        return producer

    async def send(self, producer: TransactionalProducer, *values: str, partition: int = 0) -> None:
        messages = [Message(value.encode(), partition=partition) for value in values]
        await producer.send(self.topic, messages, now_ms=self.cluster.env.clock.time_ms())

    async def blocked_partitions(self, transaction: Transaction) -> list[BlockedPartition]:
        gaps = Gaps(self.cluster)
        blocked = await TransactionReport(gaps).blocked_partitions(transaction)
        assert gaps.lines() == []
        return blocked

    async def committed(self) -> list[str]:
        """Return the values that a read_committed consumer sees after all transactions have ended."""
        for name in self.names:
            await self.transactions.wait_until_complete(name)
        consumer = Consumer(self.cluster, read_committed=True)
        positions = await consumer.offsets(self.topic, None, EARLIEST)
        ends = await consumer.offsets(self.topic, None, LATEST)
        return sorted([str(r.value, "ascii") async for r in consumer.records(self.topic, positions, stop_at=ends)])


@pytest.fixture
async def world(kafka_bootstrap_servers: str) -> AsyncIterator[Harness]:
    world = Harness(kafka_bootstrap_servers)
    await world.cluster.create_topic(world.topic, 2)
    yield world
    await world.cluster.delete_topic(world.topic)
    await world.cluster.close()


@pytest.mark.parametrize("old", [False, True], ids=["KIP-890", "before KIP-890"])
async def test_records_and_offsets_commit_atomically(world: Harness, old: bool) -> None:
    producer = world.producer(old=old)
    for number in range(5):
        await world.send(producer, f"a{number}", f"b{number}")
        await world.send(producer, f"c{number}", partition=1)
        await producer.commit_offsets(world.group, {(world.topic, 0): number, (world.topic, 1): number})
        await producer.end(committed=number in (0, 3))
    assert await world.committed() == ["a0", "a3", "b0", "b3", "c0", "c3"]
    assert await Groups(world.cluster).committed(world.group) == {(world.topic, 0): 3, (world.topic, 1): 3}


async def test_old_and_new_protocols_alternate_on_one_transactional_id(world: Harness) -> None:
    name = unique_name("transaction")
    for number in range(4):
        producer = world.producer(old=bool(number % 2), name=name)
        await world.send(producer, str(number))
        await producer.end(committed=True)
    assert await world.committed() == ["0", "1", "2", "3"]


async def test_failed_transaction_can_only_be_aborted(world: Harness) -> None:
    producer = world.producer()
    await world.send(producer, "before")
    with pytest.raises(ValueError, match="has no partition 7"):
        await world.send(producer, "nowhere", partition=7)
    with pytest.raises(ClientError, match="abort the transaction"):
        await world.send(producer, "after")
    await producer.end(committed=False)
    await world.send(producer, "next")
    await producer.end(committed=True)
    assert await world.committed() == ["next"]


async def test_groups_blocked_by_an_open_transaction_are_listed_until_it_aborts(world: Harness) -> None:
    producer = world.producer()
    await world.send(producer, "first")
    await producer.commit_offsets(world.group, {(world.topic, 0): 2})
    await producer.end(committed=True)
    await world.send(producer, "open")
    await producer.commit_offsets(world.group, {(world.topic, 0): 4})

    found = await world.transactions.find(producer.transactional_id)
    assert found is not None
    assert found.state == "Ongoing"
    held = {(h.topic, h.partition): h for h in await world.blocked_partitions(found)}
    assert held[world.topic, 0].first_offset == 2
    assert held[world.topic, 0].groups == (world.group,)
    assert [h.groups for (topic, _), h in held.items() if topic != world.topic] == [(world.group,)]

    await world.transactions.abort(found)
    found = await world.transactions.find(producer.transactional_id)
    assert found is not None
    assert not found.is_open
    assert await world.blocked_partitions(found) == []
    with pytest.raises(RequestFailed, match=r"EPOCH|FENCED"):
        await world.send(producer, "fenced")
    assert await world.committed() == ["first"]


@pytest.mark.slow
def test_a_transaction_blocks_only_where_it_has_open_records_of_its_own() -> None:
    async def check(world: Harness) -> None:
        await world.cluster.create_topic(world.topic, 2)
        first, second = world.producer(old=True), world.producer()
        await world.send(first, "ended", partition=1)
        await first.end(committed=True)
        await world.send(first, "open")
        await first._add_partitions(world.topic, [1])  # as before its first record arrives there
        for partition in (0, 1):
            await world.send(second, "open", partition=partition)
        for producer, expected in ((first, [(0, 0)]), (second, [(0, 1), (1, 2)])):
            found = await world.transactions.find(producer.transactional_id)
            assert found is not None
            assert len(found.partitions) == 2
            assert [(held.partition, held.first_offset) for held in await world.blocked_partitions(found)] == expected
            await producer.end(committed=False)

    with simulated_kafka() as kafka:
        kafka.universe.run(check(Harness(kafka.bootstrap_servers, kafka._env)))


async def test_groups_without_committed_offsets_are_not_listed_as_blocked(
    world: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Share groups have no committed offsets, and other groups may be deleted during the query."""
    await Groups(world.cluster).committed("gone")  # A broker lists a group only after it has loaded the offsets topic.
    listed = Groups.listed_by

    async def with_others(self: Groups, node: int) -> list[ListGroupsResponse.Group]:
        sharers = ListGroupsResponse.Group(group_id="sharers", protocol_type="share", group_type="share")
        gone = ListGroupsResponse.Group(group_id="gone", protocol_type="consumer", group_type="classic")
        return [*await listed(self, node), sharers, gone]

    monkeypatch.setattr(Groups, "listed_by", with_others)
    producer = world.producer()
    await world.send(producer, "open")
    found = await world.transactions.find(producer.transactional_id)
    assert found is not None
    assert [held.groups for held in await world.blocked_partitions(found)] == [()]
    await producer.commit_offsets(world.group, {(world.topic, 0): 1})
    assert {who for held in await world.blocked_partitions(found) for who in held.groups} <= {world.group}
    await world.transactions.abort(found)


@pytest.mark.slow
async def test_hanging_transaction_is_found_and_aborted() -> None:
    """Faulty clients leave such transactions on brokers that do not verify partitions."""
    with Cluster(config={"transaction.partition.verification.enable": False}) as cluster:
        world = Harness(cluster.bootstrap_servers)
        await world.cluster.create_topic(world.topic, 1)
        careless = world.producer(old=True)
        await careless.begin()
        careless._added.add((world.topic, 0))  # skip AddPartitionsToTxn
        await world.send(careless, "hangs")
        message = Message(b"waits behind it")
        await Producer(world.cluster).send(world.topic, [message], now_ms=world.cluster.env.clock.time_ms())
        assert await world.committed() == []
        (found,) = await world.transactions.hanging()
        assert (found.state, found.partitions) == (HANGING, ((world.topic, 0),))
        assert await world.transactions.find(found.name) == found
        await world.transactions.abort(found)
        assert await world.transactions.hanging() == []
        assert await world.committed() == ["waits behind it"]
        await world.cluster.close()
