"""Operations on replicas, leaders and topics.

The rules are those of Apache Kafka's `Partition`, `ReplicationControlManager` and `PartitionReassignmentReplicas`.
"""

from __future__ import annotations

import asyncio

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.sim.progress.actor import BROKER_RESOURCE

PREFERRED, UNCLEAN = 0, 1


async def produce_with_acks_all(actor):
    """Writes succeed early in the fault, and also after the timeouts that it triggers have expired."""
    topic = await actor.create_topic()
    await actor.fault()
    await actor.produce(topic)
    await actor.detected_fault()
    await actor.require_offset("consumers can read the records", topic, await actor.produce(topic) + 1)


async def produce_to_the_last_replica(actor):
    world = actor.world
    topic = await actor.create_topic(world.replicas[:2], configs={"min.insync.replicas": 1})
    await actor.fault()
    await actor.require_offset("consumers can read the record", topic, await actor.produce(topic) + 1)


async def produce_below_min_isr(actor):
    """A partition below its minimum ISR accepts acks=1, and commits those records once it has another replica."""
    world = actor.world
    topic = await actor.create_topic(world.replicas[:2])
    await actor.fault()
    await actor.require("the victim has left the ISR", lambda: world.partition(topic).isr == (world.first,))
    offset = await actor.produce(topic, acks=1)
    await reassign(actor, topic, world.replicas)
    await actor.require_offset("consumers can read the record", topic, offset + 1)


async def produce_beside_a_partition_below_min_isr(actor):
    """The partitions of one request succeed or fail independently."""
    world = actor.world
    topics = [await actor.create_topic([world.first, world.victim], suffix="-failing"), await actor.create_topic()]
    await actor.fault()
    await actor.require("the victim has left the ISR", lambda: world.partition(topics[0]).isr == (world.first,))

    async def is_written():
        data = [{"topic_id": topic, "partition_data": [{"index": 0, "records": actor.batch()}]} for topic in topics]
        response = await actor.send(world.first, ApiKey.PRODUCE, acks=-1, topic_data=data)
        errors = [topic.partition_responses[0].error_code for topic in response.responses] if response else []
        return errors == [ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.NONE]

    await actor.require("only the available partition is written", is_written)


async def shrink_isr_under_load(actor):
    """A follower leaves the ISR if it has not reached the log end for a while, however often it fetches.

    It does so even if the ISR then falls below its minimum. That stops the high watermark, so the follower may rejoin.
    """
    world = actor.world
    topic = await actor.create_topic()
    strict = await actor.create_topic(suffix="-strict", configs={"min.insync.replicas": 3})

    async def write(topic):
        while True:
            await actor.produce(topic, actor.batch(size=1_000), acks=1)
            await asyncio.sleep(0.25)

    def has_left_strict():
        partition = world.partition(strict)
        return world.victim not in partition.isr or partition.partition_epoch > strict_epoch

    await actor.fault()
    strict_epoch = world.partition(strict).partition_epoch
    actor.in_background(write(topic))
    actor.in_background(write(strict))
    healthy = {world.first, world.second}
    await actor.require("only the victim has left the ISR", lambda: set(world.partition(topic).isr) == healthy)
    await actor.require("the ISR has fallen below its minimum", has_left_strict)
    await actor.produce(topic)


async def start_reassignment(actor, topic, target):
    wanted = {"name": topic, "partitions": [{"partition_index": 0, "replicas": target}]}
    is_cancelled = [ErrorCode.NO_REASSIGNMENT_IN_PROGRESS]
    await actor.request(actor.world.first, ApiKey.ALTER_PARTITION_REASSIGNMENTS, topics=[wanted], accept=is_cancelled)


async def reassign(actor, topic, target):
    def is_complete():
        partition = actor.world.partition(topic)
        return list(partition.replicas) == target and not partition.is_reassigning

    await start_reassignment(actor, topic, target)
    await actor.require(f"the replicas are {target}", is_complete)


async def reassign_to(actor, roles):
    """A reassignment waits for the replicas that it adds, and for the others only if it lowers the factor."""
    world = actor.world
    topic = await actor.create_topic()
    await actor.fault()
    await actor.produce(topic)  # A victim that cannot replicate has now left the ISR.
    await reassign(actor, topic, [getattr(world, role) for role in roles])
    await actor.produce(topic)


async def end_a_stuck_reassignment(actor, *, is_cancelled):
    """A reassignment to a fenced broker blocks no write, and can be cancelled or replaced."""
    world = actor.world
    topic = await actor.create_topic([world.first, world.second])
    await actor.detected_fault()
    await start_reassignment(actor, topic, [world.first, world.victim])
    await actor.require("the reassignment has begun", lambda: world.partition(topic).is_reassigning)
    await actor.produce(topic)
    if is_cancelled:
        await start_reassignment(actor, topic, None)
        await actor.require("the reassignment has ended", lambda: not world.partition(topic).is_reassigning)
    else:
        await reassign(actor, topic, [world.first, world.spare])
    await actor.produce(topic)


async def produce_during_a_throttled_reassignment(actor):
    """The leader's throttle holds back only the replicas that are out of sync."""
    world = actor.world
    configs = {"leader.replication.throttled.replicas": "*"}
    topic = await actor.create_topic([world.first, world.second], configs=configs)
    await actor.configure(str(world.first), {"leader.replication.throttled.rate": 1}, BROKER_RESOURCE)
    await actor.produce(topic, actor.batch(size=1_000))
    await actor.fault()
    await start_reassignment(actor, topic, [world.first, world.spare])
    await actor.require("the reassignment has begun", lambda: world.spare in world.partition(topic).replicas)
    await actor.produce(topic)
    await actor.configure(topic, {"leader.replication.throttled.replicas": ""})
    await reassign(actor, topic, [world.first, world.spare])


async def elect(actor, election_type, topics):
    """Request elections. The one for the last topic must succeed or be unnecessary, and the others may fail."""
    wanted = [{"topic": topic, "partitions": [0]} for topic in topics]

    async def is_elected():
        response = await actor.send(
            actor.world.first, ApiKey.ELECT_LEADERS, election_type=election_type, topic_partitions=wanted
        )
        results = response.replica_election_results if response else []
        codes = {result.topic: result.partition_result[0].error_code for result in results}
        return codes.get(topics[-1]) in (ErrorCode.NONE, ErrorCode.ELECTION_NOT_NEEDED)

    await actor.require("the election succeeds", is_elected)


async def elect_preferred_leader(actor, *, is_automatic):
    """A preferred replica that is in sync is elected, even if that of an earlier partition cannot be."""
    world = actor.world
    earlier = await actor.create_topic([world.victim], suffix="-earlier")
    topic = await actor.create_topic()
    await actor.fault()
    await actor.produce(topic)
    await reassign(actor, topic, [world.second, world.first, world.victim])
    if not is_automatic:
        await elect(actor, PREFERRED, [earlier, topic])
    await actor.require("the preferred replica leads", lambda: world.partition(topic).leader == world.second)
    await actor.produce(topic)


async def elect_unclean_leader(actor):
    """An unclean election makes a new replica the leader while the only former replica is fenced."""
    world = actor.world
    topic = await actor.create_topic([world.victim], configs={"min.insync.replicas": 1})
    await actor.fault()
    await actor.require("the partition is offline", lambda: not world.partition(topic).has_leader)
    await start_reassignment(actor, topic, [world.victim, world.first])
    await elect(actor, UNCLEAN, [topic])
    await actor.produce(topic)


async def create_topic_and_partitions(actor):
    world = actor.world
    await actor.fault()
    topic = await actor.create_topic()
    await actor.produce(topic)
    more = {"name": topic, "count": 2, "assignments": [{"broker_ids": world.replicas}]}
    await actor.request(world.first, ApiKey.CREATE_PARTITIONS, topics=[more], accept=[ErrorCode.INVALID_PARTITIONS])
    await actor.require("the topic has two partitions", lambda: len(world.image.topics.get(topic).partitions) == 2)
    await actor.produce(topic, index=1)


async def create_topic_on_all_brokers(actor):
    """The controller places replicas on a fenced broker too, but no leader."""
    await actor.detected_fault()
    await actor.create(name=actor.name, num_partitions=4, replication_factor=4, assignments=[], configs=[])
    for index in range(4):
        await actor.produce(actor.name, index=index)


async def delete_and_recreate_topic(actor):
    """A deletion waits for no replica."""
    world = actor.world
    topic = await actor.create_topic()
    await actor.produce(topic)
    await actor.fault()
    await actor.delete_topic(topic)

    def is_removed():
        return not any(world.broker(broker).replicas.partitions_of(topic) for broker in world.healthy)

    await actor.require("the healthy brokers have removed their replicas", is_removed)
    await actor.create_topic()
    await actor.require_offset("consumers can read the new topic", topic, await actor.produce(topic) + 1)


async def lower_min_isr(actor):
    """A config change reaches the leader, which then accepts acks=all with a smaller ISR."""
    world = actor.world
    topic = await actor.create_topic(configs={"min.insync.replicas": 3})
    await actor.fault()
    await actor.require("the victim has left the ISR", lambda: world.victim not in world.partition(topic).isr)
    offset = await actor.produce(topic, acks=1)
    await actor.configure(topic, {"min.insync.replicas": 2})
    await actor.require_offset("consumers can read the earlier records", topic, offset + 1)
    await actor.produce(topic)
