"""Operations that remove or move the contents of a log.

The rules are those of Apache Kafka's `UnifiedLog`, `LogCleaner` and `Partition.lowWatermarkIfLeader`.
"""

from __future__ import annotations

import itertools

from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.sim.progress.actor import EARLIEST
from tests.sim.progress.faults import Victim
from tests.sim.progress.transactions import Producer
from tests.sim.progress.world import DIRECTORIES

BATCH_BYTES = 600
SEGMENT_PER_BATCH = {"internal.segment.bytes": 1_000}
COMPACTED = SEGMENT_PER_BATCH | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01}
IDLE_PRODUCER, BUSY_PRODUCER = 1_000_001, 1_000_002


async def write_segments(actor, topic, count):
    """Write batches with one key, each to its own segment, and return their offsets."""
    return [await actor.produce(topic, actor.batch(size=BATCH_BYTES)) for _ in range(count)]


async def delete_records(actor):
    """The response waits for every unfenced replica, so an impaired one lets only the leader's start offset move."""
    world = actor.world
    topic = await actor.create_topic()
    await actor.fault()
    end = await actor.produce(topic) + 1
    may_time_out = world.fault.victim in (Victim.IMPAIRED, Victim.LAGGING)
    wanted = {"name": topic, "partitions": [{"partition_index": 0, "offset": end}]}
    accept = [ErrorCode.REQUEST_TIMED_OUT] if may_time_out else []
    await actor.request(
        topic, ApiKey.DELETE_RECORDS, topics=[wanted], accept=accept, retry=[ErrorCode.OFFSET_OUT_OF_RANGE]
    )
    await actor.require_offset("the records are deleted", topic, end, EARLIEST)


async def apply_retention(actor, configs):
    """Retention waits for the high watermark, but neither for other replicas nor for an open transaction."""
    topic = await actor.create_topic(configs=SEGMENT_PER_BATCH | configs)
    await Producer(actor).begin(topic)
    await actor.fault()
    offsets = await write_segments(actor, topic, 3)
    actor.keep_busy(lambda: actor.produce(topic, acks=1))
    await actor.require_offset("old segments are deleted", topic, offsets[1], EARLIEST)


async def compact_up_to_an_open_transaction(actor):
    topic = await actor.create_topic(configs=COMPACTED)
    producer = Producer(actor)
    await producer.init()
    await actor.fault()
    offsets = await write_segments(actor, topic, 3)
    await producer.begin(topic)
    await write_segments(actor, topic, 1)
    actor.keep_busy(lambda: actor.produce(topic, acks=1))

    async def is_compacted():
        wanted = {"topic_id": topic, "partitions": [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1}]}
        response = await actor.request(topic, ApiKey.FETCH, max_wait_ms=0, topics=[wanted])
        batches = iterate_batches(bytes(response.responses[0].partitions[0].records or b""), torn_tail=True)
        return any(batch.base_offset > offsets[0] or not batch.record_count for batch in batches)

    await actor.require("the first record is compacted", is_compacted)


async def expire_producer_beside_an_open_transaction(actor):
    topic = await actor.create_topic()
    transactional = Producer(actor)
    await transactional.begin(topic)

    async def produce(producer_id, sequence):
        await actor.produce(topic, actor.batch(producer_id=producer_id, producer_epoch=0, base_sequence=sequence))

    sequences = itertools.count()
    await produce(IDLE_PRODUCER, 0)
    actor.keep_busy(lambda: produce(BUSY_PRODUCER, next(sequences)))
    await actor.fault()

    async def is_expired():
        wanted = {"name": topic, "partition_indexes": [0]}
        response = await actor.request(topic, ApiKey.DESCRIBE_PRODUCERS, topics=[wanted])
        active = {found.producer_id for found in response.topics[0].partitions[0].active_producers}
        return active - {BUSY_PRODUCER} == {transactional.id}

    await actor.require("only the idle producer has expired", is_expired)


async def move_replica_to_another_directory(actor):
    world = actor.world
    topic = await actor.create_topic()
    disk = world.nodes[world.first].host.disk
    await actor.fault()
    await actor.produce(topic)
    [target] = (path for path in DIRECTORIES if f"{topic}-0" not in disk.list(path))
    wanted = {"path": target, "topics": [{"name": topic, "partitions": [0]}]}
    await actor.request(world.first, ApiKey.ALTER_REPLICA_LOG_DIRS, dirs=[wanted])
    await actor.require("the replica has moved", lambda: f"{topic}-0" in disk.list(target))
    await actor.produce(topic)
