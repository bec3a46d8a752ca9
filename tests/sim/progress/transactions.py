"""Operations on transactions.

The rules are those of Apache Kafka's `TransactionCoordinator` and `TransactionMarkerChannelManager`.
"""

from __future__ import annotations

import asyncio

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.sim.progress.actor import Rejected
from tests.sim.progress.world import NEVER_MS, OFFSETS, TRANSACTIONS

BUSY = [ErrorCode.CONCURRENT_TRANSACTIONS]
OLD_VERSIONS = {ApiKey.PRODUCE: 11, ApiKey.TXN_OFFSET_COMMIT: 4, ApiKey.END_TXN: 4}
"""The last versions before KIP-890, with which a producer adds its partitions itself."""


class Producer:
    """A transactional producer that runs one transaction."""

    def __init__(self, actor, suffix="", *, timeout_ms=NEVER_MS, is_old=False):
        self.transactional_id = actor.name + suffix
        self.id = self._epoch = None
        self._actor = actor
        self._timeout_ms = timeout_ms
        self._versions = OLD_VERSIONS if is_old else {}

    async def init(self):
        self.id = self._epoch = -1
        response = await self._request(TRANSACTIONS, ApiKey.INIT_PRODUCER_ID, transaction_timeout_ms=self._timeout_ms)
        self.id, self._epoch = response.producer_id, response.producer_epoch

    async def begin(self, *topics, group=None):
        """Write a record to each topic, and an offset for `group`. Return the last record's offset."""
        if self.id is None:
            await self.init()
        while True:
            try:
                offsets = [await self._write(topic) for topic in topics]
                if group:
                    await self._send_offset(group, topics[0])
                return offsets[-1]
            except Rejected as error:
                if ErrorCode.INVALID_PRODUCER_ID_MAPPING not in error.errors:
                    raise
                await self.init()  # The transactional ID has expired while the producer was waiting.

    async def commit(self):
        await self._request(TRANSACTIONS, ApiKey.END_TXN, committed=True)

    async def require_state(self, *states):
        """Wait for one of the states. An expired transactional ID has the state ""."""

        async def is_reached():
            response = await self._actor.request(
                TRANSACTIONS,
                ApiKey.DESCRIBE_TRANSACTIONS,
                transactional_ids=[self.transactional_id],
                accept=[ErrorCode.TRANSACTIONAL_ID_NOT_FOUND],
            )
            return response.transaction_states[0].transaction_state in states

        await self._actor.require(f"the state of {self.transactional_id} is in {states}", is_reached)

    async def _write(self, topic):
        actor = self._actor
        if self._versions:
            fields = {**self._identity(), "topics": [{"name": topic, "partitions": [0]}]}
            fields = {f"v3_and_below_{name}": value for name, value in fields.items()}
            await actor.request(TRANSACTIONS, ApiKey.ADD_PARTITIONS_TO_TXN, max_version=3, retry=BUSY, **fields)
        batch = actor.batch(producer_id=self.id, producer_epoch=self._epoch, base_sequence=0, transactional=True)
        version = self._versions.get(ApiKey.PRODUCE)
        return await actor.produce(
            topic, batch, transactional_id=self.transactional_id, max_version=version, retry=BUSY
        )

    async def _send_offset(self, group, topic):
        if self._versions:
            await self._request(TRANSACTIONS, ApiKey.ADD_OFFSETS_TO_TXN, group_id=group)
        wanted = {"name": topic, "topic_id": topic, "partitions": [{"partition_index": 0, "committed_offset": 1}]}
        await self._request(OFFSETS, ApiKey.TXN_OFFSET_COMMIT, group_id=group, topics=[wanted])

    def _identity(self):
        return {"transactional_id": self.transactional_id, "producer_id": self.id, "producer_epoch": self._epoch}

    async def _request(self, to, key, **fields):
        version = self._versions.get(key)
        return await self._actor.request(to, key, max_version=version, retry=BUSY, **self._identity(), **fields)


async def commit_transaction(actor, *, is_old):
    topic = await actor.create_topic(actor.world.remote_replicas)
    producer = Producer(actor, is_old=is_old)
    await producer.init()
    await actor.fault()
    offset = await producer.begin(topic)
    await producer.commit()
    await actor.require_offset("the record is stable", topic, offset + 1)


async def commit_transaction_with_offsets(actor, *, is_old):
    """The transaction is open when the fault begins, and so is another one in the same partitions that never ends."""
    topic = await actor.create_topic()
    await Producer(actor, "-open").begin(topic, group=f"{actor.name}-open")
    producer = Producer(actor, is_old=is_old)
    await producer.begin(topic, group=actor.name)
    await actor.fault()
    await producer.commit()
    await producer.require_state("CompleteCommit")
    wanted = {"group_id": actor.name, "topics": [{"topic_id": topic, "partition_indexes": [0]}]}

    async def is_committed():
        response = await actor.request(OFFSETS, ApiKey.OFFSET_FETCH, groups=[wanted], require_stable=True)
        return response.groups[0].topics[0].partitions[0].committed_offset == 1

    await actor.require("the offset is committed", is_committed)


async def commit_across_leaders(actor):
    """The marker for a partition whose leader is lost goes to the next leader."""
    world = actor.world
    moving = await actor.create_topic([world.victim, world.second, world.first], suffix="-moving")
    topic = await actor.create_topic(world.remote_replicas)
    producer = Producer(actor)
    await producer.begin(moving, topic)
    await actor.fault()
    await producer.commit()
    for written in (topic, moving):
        await actor.require_offset("the record is stable", written, 1)


async def abort_abandoned_transactions(actor):
    """Each transaction times out by itself, even if an older one has not, or if an earlier abort has failed."""
    await Producer(actor, "-open").begin(await actor.create_topic([actor.world.first], suffix="-open"))
    topic = await actor.create_topic()
    for timeout_ms in (3_000, 5_000):
        offset = await Producer(actor, f"-{timeout_ms}", timeout_ms=timeout_ms).begin(topic)
    await actor.fault()
    await actor.require_offset("both transactions are aborted", topic, offset + 1)


async def fence_producer_with_an_open_transaction(actor):
    topic = await actor.create_topic()
    offset = await Producer(actor).begin(topic)
    await actor.fault()
    await Producer(actor).init()
    await actor.require_offset("the transaction is aborted", topic, offset + 1)


async def commit_beside_an_unavailable_partition(actor, *, is_offline):
    """A marker that cannot be written delays no other marker, and is unnecessary once its topic is deleted."""
    world = actor.world
    replicas = [world.victim] if is_offline else [world.first, world.victim]
    unavailable = await actor.create_topic(replicas, suffix="-unavailable")
    topic = await actor.create_topic()
    stuck, later = Producer(actor, "-stuck"), Producer(actor)
    await stuck.begin(unavailable, topic)
    offset = await later.begin(topic)
    await actor.fault()
    await actor.require("the victim has left the ISR", lambda: world.victim not in world.partition(unavailable).isr)
    await stuck.commit()
    await later.commit()
    await actor.require_offset("the available partition has both markers", topic, offset + 1)
    await later.require_state("CompleteCommit", "")
    await actor.delete_topic(unavailable)
    await stuck.require_state("CompleteCommit", "")


async def commit_to_two_unavailable_partitions(actor):
    """Markers that fail at two leaders are both repeated."""
    world = actor.world
    leaders = (world.second, world.spare)
    topics = [await actor.create_topic([leader, world.victim], suffix=f"-{leader}") for leader in leaders]
    producer = Producer(actor)
    await producer.begin(*topics)
    await actor.fault()
    await actor.require(
        "the victim has left both ISRs", lambda: all(world.victim not in world.partition(topic).isr for topic in topics)
    )
    await producer.commit()
    await asyncio.sleep(1.0)  # Both leaders reject their markers several times.
    for topic in topics:
        await actor.configure(topic, {"min.insync.replicas": 1})
        await actor.require_offset("the record is stable", topic, 1)
    await producer.require_state("CompleteCommit", "")


async def complete_transaction_after_rejected_writes(actor):
    """The coordinator repeats the write that follows the last marker. No request asks for it."""
    world = actor.world
    topic = await actor.create_topic([world.first, world.victim])
    producer = Producer(actor)
    await producer.begin(topic)
    await actor.fault()
    await actor.require("the victim has left the ISR", lambda: world.victim not in world.partition(topic).isr)
    await producer.commit()
    await actor.configure(TRANSACTIONS, {"min.insync.replicas": 3})
    await actor.configure(topic, {"min.insync.replicas": 1})
    await actor.require_offset("the record is stable", topic, 1)
    await asyncio.sleep(0.5)
    await actor.configure(TRANSACTIONS, {"min.insync.replicas": 2})
    await producer.require_state("CompleteCommit", "")


async def expire_transactional_id_beside_an_open_transaction(actor):
    await Producer(actor, "-open").begin(await actor.create_topic([actor.world.first]))
    idle = Producer(actor)
    await idle.init()
    await actor.fault()
    await idle.require_state("")
