"""Operations on groups and committed offsets.

The rules are those of Apache Kafka's `GroupMetadataManager` and `OffsetMetadataManager`.
"""

from __future__ import annotations

import asyncio

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.sim.progress.members import CLASSIC_PROTOCOLS, REBALANCE_MS, ClassicMember
from tests.sim.progress.transactions import Producer
from tests.sim.progress.world import NEVER_MS, OFFSETS, SESSION_MS

LAST_VERSION_WITH_NAMES = 9
LAST_VERSION_WITH_RETENTION = 4


async def _unused_topic(actor, **options):
    return await actor.create_topic([actor.world.first], **options)


async def commit(actor, group, topic, offset=1, max_version=LAST_VERSION_WITH_NAMES, **fields):
    wanted = {"name": topic, "partitions": [{"partition_index": 0, "committed_offset": offset}]}
    await actor.request(
        OFFSETS, ApiKey.OFFSET_COMMIT, group_id=group, topics=[wanted], max_version=max_version, **fields
    )


async def _require_offsets(actor, group, expected):
    async def are_committed():
        response = await actor.request(
            OFFSETS,
            ApiKey.OFFSET_FETCH,
            groups=[{"group_id": group, "topics": None}],
            max_version=LAST_VERSION_WITH_NAMES,
        )
        return {topic.name: topic.partitions[0].committed_offset for topic in response.groups[0].topics} == expected

    await actor.require(f"{group} has the offsets {expected}", are_committed)


async def require_removal(actor, *groups):
    async def are_removed():
        response = await actor.request(OFFSETS, ApiKey.LIST_GROUPS)
        return not any(group.group_id in groups for group in response.groups)

    await actor.require("the groups are removed", are_removed)


async def commit_beside_an_open_transaction(actor):
    topic = await _unused_topic(actor)
    await Producer(actor).begin(topic, group=actor.name)
    await actor.fault()
    await commit(actor, actor.name, topic, 5)
    await _require_offsets(actor, actor.name, {topic: 5})


async def replace_dead_member(actor, member_type):
    """The session timeout removes a dead member, however long its rebalance timeout is."""
    topic = await _unused_topic(actor, partitions=2)
    dead = member_type(actor, topic, NEVER_MS)
    await dead.require_partitions(2)
    await actor.fault()
    dead.die()
    await member_type(actor, topic, NEVER_MS).require_partitions(2)


async def replace_stuck_member(actor, member_type):
    """The rebalance timeout removes a member that sends heartbeats, but does not rejoin or revoke its partitions."""
    topic = await _unused_topic(actor, partitions=2)
    stuck = member_type(actor, topic, REBALANCE_MS)
    await stuck.require_partitions(2)
    stuck.is_stuck = True
    await actor.fault()
    await member_type(actor, topic, REBALANCE_MS).require_partitions(2)


async def replace_leader_that_never_syncs(actor):
    topic = await _unused_topic(actor)
    leader = ClassicMember(actor, topic, REBALANCE_MS)
    await leader.require_partitions(1)
    leader.skips_sync = True
    await actor.fault()
    await ClassicMember(actor, topic, REBALANCE_MS).require_partitions(1)


async def rebalance_without_a_pending_member(actor):
    """A client that has received a member ID, but never joins with it, is awaited only for its session timeout."""
    topic = await _unused_topic(actor)
    await actor.fault()
    join = {"session_timeout_ms": SESSION_MS, "rebalance_timeout_ms": NEVER_MS, **CLASSIC_PROTOCOLS}
    await actor.request(OFFSETS, ApiKey.JOIN_GROUP, group_id=actor.name, accept=[ErrorCode.MEMBER_ID_REQUIRED], **join)
    await ClassicMember(actor, topic).require_partitions(1)


async def _add_partitions(actor, topic, count, total):
    world = actor.world
    more = {"name": topic, "count": total, "assignments": [{"broker_ids": [world.first]}] * count}
    await actor.request(world.first, ApiKey.CREATE_PARTITIONS, topics=[more], accept=[ErrorCode.INVALID_PARTITIONS])


async def assign_beside_a_stuck_member(actor, member_type):
    """A member gets its free partitions while another one has yet to revoke the rest (KIP-848)."""
    topic = await _unused_topic(actor, partitions=4)
    stuck = member_type(actor, topic, NEVER_MS)
    await stuck.require_partitions(4)
    stuck.is_stuck = True
    await actor.fault()
    working = member_type(actor, topic, NEVER_MS)
    await actor.require("the new member has joined", lambda: working.epoch)
    await _add_partitions(actor, topic, 2, total=6)
    await actor.require("the new member owns a partition", lambda: working.owned)


async def assign_added_partition(actor, member_type):
    """The coordinator assigns a new partition, whether or not it has a leader."""
    topic = await actor.create_topic([actor.world.victim])
    member = member_type(actor, topic)
    await member.require_partitions(1)
    await actor.fault()
    await _add_partitions(actor, topic, 1, total=2)
    await member.require_partitions(2)


async def remove_group_of_dead_member(actor, member_type):
    """No request follows the member's death, so only timers can empty the group and then remove it."""
    member = member_type(actor, await _unused_topic(actor))
    await member.require_partitions(1)
    await actor.fault()
    member.die()
    await require_removal(actor, actor.name)


async def expire_offsets_beside_an_open_transaction(actor):
    """A transaction keeps only the offsets that it has written, and their group."""
    topic, other = await _unused_topic(actor), await _unused_topic(actor, suffix="-other")
    early, kept, late = (f"{actor.name}-{suffix}" for suffix in ("early", "kept", "late"))
    for group, retention_ms in ((early, 3_000), (kept, 3_000), (late, 5_000)):
        await commit(actor, group, topic, max_version=LAST_VERSION_WITH_RETENTION, retention_time_ms=retention_ms)
    await Producer(actor).begin(other, group=kept)
    actor.keep_busy(lambda: commit(actor, kept, other))
    await actor.fault()
    await require_removal(actor, early, late)
    await _require_offsets(actor, kept, {other: 1} if actor.world.fault.has_neighbours else {})


async def remove_offsets_of_deleted_topics(actor):
    """Each deletion removes its offsets, even if it comes before the write for an earlier one has succeeded.

    Apache Kafka does not repeat that write, but Blumfeld does. Both miss a deletion during a coordinator's failover.
    """
    kept, *deleted = [await _unused_topic(actor, suffix=f"-{number}") for number in range(3)]
    for topic in (kept, *deleted):
        await commit(actor, actor.name, topic)
    await actor.detected_fault()
    await _require_offsets(actor, actor.name, dict.fromkeys((kept, *deleted), 1))
    for topic in deleted:
        await actor.delete_topic(topic)
        await asyncio.sleep(0.1)
    await _require_offsets(actor, actor.name, {kept: 1})


async def delete_group(actor):
    await commit(actor, actor.name, await _unused_topic(actor))
    await actor.fault()
    await actor.request(OFFSETS, ApiKey.DELETE_GROUPS, groups_names=[actor.name], accept=[ErrorCode.GROUP_ID_NOT_FOUND])
    await require_removal(actor, actor.name)
