"""The idempotent producer and group consumers in a deterministic simulation with node failures."""

from __future__ import annotations

import asyncio

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.assignors import COOPERATIVE_STICKY
from blumfeld.client.consumer.classic_membership import ClassicMembership
from blumfeld.client.consumer.consumer import EARLIEST, Consumed
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.errors import Rebalanced, RequestFailed
from blumfeld.client.producer.idempotence import DeliveryStatus
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import IdempotentProducer, Message, Outcome, Producer
from blumfeld.testing.simulation import SimulatedCluster, Universe
from tests.helpers.waiting import until

COUNT = 300
TIMEOUT_S = 200.0


class Harness:
    """Three nodes that each fail once while one producer writes and two group members consume."""

    def __init__(self, seed: int) -> None:
        self.universe = Universe(seed)
        self.cluster = SimulatedCluster(self.universe, brokers=3)
        self.outcomes: list[Outcome] = []
        self.read: list[Consumed] = []
        self.events: list[object] = []
        self.is_over = False

    def client(self, name: str) -> ClusterClient:
        env = self.universe.host(name).env()
        return ClusterClient(env, self.cluster.bootstrap_servers, timeout_s=60, request_timeout_ms=5000)

    async def main(self) -> None:
        await self.cluster.start()
        client = self.client("producer")
        await client.create_topic("orders", 4, 3, {"min.insync.replicas": "2"})
        members = [asyncio.create_task(self.consume(f"member{number}")) for number in range(2)]
        breaking = asyncio.create_task(self.break_nodes())
        producer = IdempotentProducer(client)
        waits = []
        for number in range(COUNT):
            waits.append(await producer.post("orders", Message(b"%d" % number, key=b"%d" % (number % 11))))
            await asyncio.sleep(0.05)
        await producer.flush()
        self.outcomes = [wait.result() for wait in waits]
        await breaking
        await until(lambda: len({record.value for record in self.read}) >= COUNT, timeout_s=TIMEOUT_S, interval_s=0.1)
        self.is_over = True
        await asyncio.gather(*members)
        await client.close()
        for node in self.cluster.nodes.values():
            await node.stop()

    async def break_nodes(self) -> None:
        nodes = self.cluster.nodes
        for number, end in enumerate((nodes[1].kill, nodes[2].cut_power, nodes[3].stop), 1):
            await asyncio.sleep(2)
            if (ending := end()) is not None:
                await ending
            await asyncio.sleep(2)
            await nodes[number].start()

    async def consume(self, name: str) -> None:
        client = self.client(name)
        membership = ClassicMembership(
            client, "kitchen", ["orders"], assignors=[COOPERATIVE_STICKY], session_timeout_ms=10_000
        )
        async with GroupConsumer(client, "kitchen", ["orders"], membership=membership, reset=EARLIEST) as consumer:
            while not self.is_over:
                self.read += await consumer.poll(0.5)
                self.events.append((name, sorted(consumer.owned), len(self.read)))
                try:
                    await consumer.commit()
                except Rebalanced:
                    continue
        await client.close()


def run(seed: int) -> Harness:
    world = Harness(seed)
    world.universe.run(world.main(), limit_s=600)
    world.universe.close()
    return world


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_every_record_is_written_once_and_read(seed: int) -> None:
    world = run(seed)
    assert world.universe.failures == []
    assert {outcome.status for outcome in world.outcomes} == {DeliveryStatus.ACKNOWLEDGED}
    topic_partitions = {(record.partition, record.offset): record.value for record in world.read}
    assert sorted(int(value or b"") for value in topic_partitions.values()) == list(range(COUNT))
    assert all(
        topic_partitions[outcome.partition_and_offset()] == b"%d" % number
        for number, outcome in enumerate(world.outcomes)
    )
    in_order = [
        int(value or b"") for topic_partition, value in sorted(topic_partitions.items()) if topic_partition[0] == 0
    ]
    assert in_order == sorted(in_order)


@pytest.mark.slow
def test_same_seed_gives_the_same_run() -> None:
    first, second = run(9), run(9)
    assert first.events == second.events
    assert first.universe.fingerprint == second.universe.fingerprint


@pytest.mark.slow
def test_expired_member_cannot_commit_offsets_in_a_transaction() -> None:
    """Another member may have consumed the same records by then, so they would be processed twice."""
    world = Harness(1)

    async def main() -> None:
        await world.cluster.start()
        client = world.client("world")
        await client.create_topic("orders", 1, 3)
        await Producer(client).send("orders", [Message(b"one")], now_ms=1)
        transactions = TransactionalProducer(client, "cook")
        membership = ClassicMembership(client, "kitchen", ["orders"], session_timeout_ms=10_000)
        async with GroupConsumer(client, "kitchen", ["orders"], membership=membership, reset=EARLIEST) as consumer:
            assert await consumer.poll(60)
            for node in world.cluster.nodes.values():
                world.universe.network.cut("world", node.host.name)
            await asyncio.sleep(15)
            world.universe.network.heal()
            await asyncio.sleep(10)  # the member learns of its removal, but has not polled yet
            with pytest.raises(RequestFailed, match="UNKNOWN_MEMBER_ID"):
                await transactions.commit_offsets("kitchen", consumer.positions, consumer.member)
        await client.close()
        for node in world.cluster.nodes.values():
            await node.stop()

    world.universe.run(main(), limit_s=600)
    world.universe.close()
