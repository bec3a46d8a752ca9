"""A simulated cluster of two brokers and a controller, in which each collection has `size` entries."""

import asyncio
from contextlib import contextmanager, nullcontext
from types import SimpleNamespace

from blumfeld.protocol.internal_topics import OFFSETS_TOPIC, SHARES_TOPIC, TRANSACTIONS_TOPIC
from blumfeld.protocol.keys import ApiKey
from blumfeld.testing.simulation.cluster import SimulatedCluster
from blumfeld.testing.simulation.universe import Universe
from tests.helpers import simulated_broker
from tests.helpers.simulated_broker import SimulatedBroker

WIDE = "wide"
"""A topic with `size` partitions. The other topics have one."""
PERIOD_S = 5
PERIODIC = (
    "delegation.token.expiry.check.interval.ms",
    "log.cleaner.backoff.ms",
    "log.flush.offset.checkpoint.interval.ms",
    "log.retention.check.interval.ms",
    "metadata.max.idle.interval.ms",
    "offsets.retention.check.interval.ms",
    "producer.id.expiration.check.interval.ms",
    "replica.lag.time.max.ms",
    "share.coordinator.cold.partition.snapshot.interval.ms",
    "share.coordinator.state.topic.prune.interval.ms",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms",
    "transaction.remove.expired.transaction.cleanup.interval.ms",
)
PROPERTIES = {
    **simulated_broker.PROPERTIES,
    **dict.fromkeys(PERIODIC, str(PERIOD_S * 1000)),
    "leader.imbalance.check.interval.seconds": str(PERIOD_S),
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": f"User:{simulated_broker.ADMIN};User:ANONYMOUS",
    "delegation.token.secret.key": "secret",
    "group.share.min.record.lock.duration.ms": "1000",
    "group.share.record.lock.duration.ms": "1000",
    "min.insync.replicas": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.min.isr": "1",
}
SHARDS = 2
"""The number of partitions of each internal topic."""


@contextmanager
def running_world(size):
    universe = Universe(0)
    universe.library = SimpleNamespace(applied=nullcontext, patch_aiokafka=lambda: None)
    try:
        cluster = SimulatedCluster(universe, brokers=2, controllers=1, properties=PROPERTIES)
        universe.run(cluster.start())
        world = World(universe, cluster, size)
        world.run(world.create_internal_topics())
        yield world
    finally:
        universe.close()


def new_topic(name, partitions=1, replicas=(1, 2), **configs):
    """Return a CreateTopics entry. By default, broker 1 leads the topic."""
    return {
        "name": name,
        "num_partitions": -1,
        "replication_factor": -1,
        "assignments": [{"partition_index": index, "broker_ids": [*replicas]} for index in range(partitions)],
        "configs": [{"name": key.replace("_", "."), "value": value} for key, value in configs.items()],
    }


class World(SimulatedBroker):
    """The cluster. Requests go to broker 1, which is the coordinator of everything."""

    def __init__(self, universe, cluster, size):
        super().__init__(cluster.nodes[1])
        self.universe = universe
        self.nodes = cluster.nodes
        self.size = size
        self.topics = self.names("topic")
        self.sent = set()
        """The API keys of all requests so far."""

    def names(self, prefix):
        return [f"{prefix}-{number}" for number in range(self.size)]

    def partitions(self):
        """Return the partition indexes by topic, for `size` narrow topics and the wide one."""
        return {name: [0] for name in self.topics} | {WIDE: list(range(self.size))}

    async def send(self, key, fields, **options):
        self.sent.add(key)
        return await super().send(key, fields, **options)

    async def require_each(self, key, requests, **options):
        """Send several requests at once, so that their number does not add to the simulated time."""
        return await asyncio.gather(*(self.require(key, fields, **options) for fields in requests))

    async def create_internal_topics(self):
        topics = [new_topic(name, SHARDS, cleanup_policy="compact") for name in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC)]
        topics.append(new_topic(SHARES_TOPIC, SHARDS, retention_ms="-1"))
        await self.require(ApiKey.CREATE_TOPICS, {"topics": topics})
        await self.load_coordinators()
