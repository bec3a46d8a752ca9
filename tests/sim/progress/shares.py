"""Operations on share groups.

The rules are those of Apache Kafka's `SharePartition` and `GroupCoordinatorService`.
"""

from __future__ import annotations

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.sim.progress.actor import GROUP_RESOURCE
from tests.sim.progress.groups import require_removal
from tests.sim.progress.members import ShareMember
from tests.sim.progress.world import OFFSETS

ACCEPT, RELEASE = 1, 2


async def _topic_with_a_record(actor, replicas=None):
    await actor.configure(actor.name, {"share.auto.offset.reset": "earliest"}, GROUP_RESOURCE)
    topic = await actor.create_topic(replicas)
    await actor.produce(topic)
    return topic


async def _join(actor, topic):
    member = ShareMember(actor, topic)
    await member.require_partitions(1)
    return member


async def _acquire(actor, member, topic):
    """Fetch in a new share session, and return the acquired offsets."""
    response = await actor.send(
        topic,
        ApiKey.SHARE_FETCH,
        group_id=actor.name,
        member_id=member.id,
        max_wait_ms=200,
        min_bytes=1,
        max_records=10,
        batch_size=10,
        topics=[{"topic_id": topic, "partitions": [{"partition_index": 0}]}],
    )
    partitions = [partition for found in (response.responses if response else []) for partition in found.partitions]
    ranges = [acquired for partition in partitions for acquired in partition.acquired_records]
    return [offset for acquired in ranges for offset in range(acquired.first_offset, acquired.last_offset + 1)]


async def _consume(actor, member, topic, first_record=ACCEPT):
    """Accept records until none is left. The record at 0 gets `first_record`, or no answer."""

    async def is_done():
        if actor.world.fault.has_neighbours:  # Each fetch finds a new record, and takes a new lock.
            await actor.produce(topic)
        types = {offset: ACCEPT if offset else first_record for offset in await _acquire(actor, member, topic)}
        batches = [
            {"first_offset": offset, "last_offset": offset, "acknowledge_types": [kind]}
            for offset, kind in types.items()
            if kind is not None
        ]
        if batches:
            wanted = {"topic_id": topic, "partitions": [{"partition_index": 0, "acknowledgement_batches": batches}]}
            identity = {"group_id": actor.name, "member_id": member.id}
            await actor.send(topic, ApiKey.SHARE_ACKNOWLEDGE, share_session_epoch=1, topics=[wanted], **identity)
        group = {"group_id": actor.name, "topics": [{"topic_name": topic, "partitions": [0]}]}
        response = await actor.request(OFFSETS, ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, groups=[group])
        return response.groups[0].topics[0].partitions[0].lag == 0

    await actor.require("the stored lag is 0", is_done)


async def start_share_group(actor):
    topic = await _topic_with_a_record(actor, actor.world.remote_replicas)
    await actor.fault()
    await _consume(actor, await _join(actor, topic), topic)


async def redeliver_records_of_stuck_member(actor):
    """The lock of a member that sends heartbeats but acknowledges nothing expires."""
    topic = await _topic_with_a_record(actor)
    stuck, working = await _join(actor, topic), await _join(actor, topic)
    await actor.require("a record is acquired", lambda: _acquire(actor, stuck, topic))
    await actor.fault()
    await actor.produce(topic)
    await _consume(actor, working, topic)


async def archive_poison_record(actor, answer):
    """A record that is always released, or never acknowledged, is archived at the delivery limit."""
    topic = await _topic_with_a_record(actor, actor.world.remote_replicas)
    member = await _join(actor, topic)
    await actor.fault()
    await actor.produce(topic)
    await _consume(actor, member, topic, answer)


async def delete_share_group_of_dead_member(actor):
    member = await _join(actor, await actor.create_topic([actor.world.first]))
    await actor.fault()
    member.die()
    errors = {"accept": [ErrorCode.GROUP_ID_NOT_FOUND], "retry": [ErrorCode.NON_EMPTY_GROUP]}
    await actor.request(OFFSETS, ApiKey.DELETE_GROUPS, groups_names=[actor.name], **errors)
    await require_removal(actor, actor.name)
