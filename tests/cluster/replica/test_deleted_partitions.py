"""A deleted partition is freed by reference counting, because a broker rarely runs a full garbage collection."""

import asyncio
import gc
import weakref

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from blumfeld.client.cluster import ClusterClient
from blumfeld.testing.simulation import simulated

OWNERS = ("blumfeld.cluster.", "blumfeld.coordinator.", "blumfeld.storage.", "blumfeld.broker.fetch.")


async def use(world, topic):
    """Write to four of a topic's five partitions in a transaction, and read them in a group."""
    producer = AIOKafkaProducer(bootstrap_servers=world.bootstrap_servers, transactional_id="writer")
    async with producer, producer.transaction():
        for partition in range(4):
            await producer.send(topic, b"value", key=b"key", partition=partition)
    options = {"bootstrap_servers": world.bootstrap_servers, "group_id": "readers", "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer(topic, **options) as consumer:
        await consumer.getone()


def cyclic_garbage():
    """Return the names of the broker's classes and functions that only the garbage collector can free."""
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        gc.collect()
        found = [each if hasattr(each, "__code__") else type(each) for each in gc.garbage]
        return {each.__qualname__ for each in found if str(each.__module__).startswith(OWNERS)}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()


@pytest.mark.slow
@pytest.mark.parametrize("brokers", [1, 3])
def test_deleted_topic_leaves_nothing_for_the_garbage_collector(brokers):
    @simulated(brokers=brokers)  # The collector is disabled during a simulation.
    async def run(world):
        await world.topic("orders", partitions=5, replication_factor=brokers, config={"flush.ms": 100})
        gc.collect()
        await use(world, "orders")
        logs = [
            weakref.ref(partition.log)
            for broker in world.brokers.values()
            for partition in broker.node.broker.data_plane.replicas.partitions_of("orders").values()
        ]
        assert len(logs) == 5 * brokers
        client = ClusterClient(world.universe.host("world").env(), world.bootstrap_servers)
        await client.delete_topic("orders")
        await client.close()
        await asyncio.sleep(6)  # The brokers apply the deletion and write their checkpoints.
        assert [log() for log in logs] == [None] * len(logs)
        assert cyclic_garbage() == set()

    run(seed=0)
