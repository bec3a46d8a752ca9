"""Online conversion between classic groups and consumer groups (KIP-848).

A classic group is upgraded when a consumer-protocol member joins. The existing members stay and rejoin when their
assignment changes. The group is downgraded when its last consumer-protocol member leaves or restarts with the classic
protocol. `group.consumer.migration.policy` controls which conversions are allowed.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.coordinator.group import records as classic_records
from blumfeld.coordinator.group.classic import ClassicGroup
from blumfeld.coordinator.group.consumer import protocol, records
from blumfeld.coordinator.group.consumer.group import ConsumerGroup
from blumfeld.coordinator.group.consumer.member import ClassicMembership, ConsumerMember
from blumfeld.coordinator.group.member import Client, Member
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.rebalance import join_error, sync_error
from blumfeld.coordinator.runtime.decision import NOTHING, Completion, Decision
from blumfeld.protocol.errors import ErrorCode, ProtocolError

if TYPE_CHECKING:
    from collections.abc import Collection

    from blumfeld.coordinator.group.modern.kind import GroupShardState
    from blumfeld.coordinator.runtime.decision import LogRecord

_log = logging.getLogger(__name__)


class Upgraded(NamedTuple):
    """A prepared upgrade of a classic group: the records to write and a temporary copy of the new consumer group."""

    group: ConsumerGroup
    records: list[LogRecord]
    classic: ClassicGroup | None = None
    """The original classic group, whose pending JoinGroup and SyncGroup requests still need responses."""


def upgrade(shard: GroupShardState, classic: ClassicGroup) -> Upgraded:
    """Prepare the upgrade of a non-empty classic group to a consumer group (KIP-848).

    Raise RequestRejected if the upgrade is not allowed or not possible.
    """
    config, group_id = shard.config, classic.group_id
    if not config.can_upgrade:
        raise _upgrade_error(group_id, "group.consumer.migration.policy does not allow upgrades")
    if not classic.is_consumer_group:
        raise _upgrade_error(group_id, "the group's protocol type is not 'consumer'")
    if len(classic.members) > config.consumer_max_size:
        raise _upgrade_error(group_id, "the group has more members than group.consumer.max.size allows")
    chosen = classic.protocol_name or classic.select_protocol()
    taken: set[tuple[bytes, int]] = set()
    try:
        members = [_as_consumer_member(shard, classic, member, chosen, taken) for member in classic.members.values()]
    except ProtocolError:
        raise _upgrade_error(group_id, "the subscription or assignment of a member cannot be decoded") from None
    epoch = classic.generation
    to_write = [records.member(group_id, member) for member in members]
    to_write.append(records.group_epoch(group_id, epoch, _assigned_hash(shard, members)))
    for member in members:
        target = {topic_id: tuple(sorted(epochs)) for topic_id, epochs in member.owned.items()}
        to_write.append(records.target(group_id, member.member_id, target))
    to_write.append(records.target_epoch(group_id, epoch, 0))
    to_write += [records.current(group_id, member) for member in members]
    group = ConsumerGroup(group_id)
    for record in to_write:
        group.replay(record)
    _log.info("Upgrading group %s to a consumer group with %d classic members", group_id, len(members))
    return Upgraded(group, [classic_records.group_tombstone(group_id), *to_write], classic)


def _assigned_hash(shard: GroupShardState, members: list[ConsumerMember]) -> int:
    """Return the metadata hash of the topics that the members subscribe to.

    If some partitions of those topics are not assigned to any member, return 0 instead. A stored hash of 0 differs from
    the real hash, and the mismatch forces a rebalance.
    """
    names = {name for member in members for name in member.subscribed_topics}
    topics = [topic for name in names if (topic := shard.metadata.topic(name)) is not None]
    assigned = sum(len(partitions) for member in members for partitions in member.owned.values())
    is_complete = assigned == sum(topic.partition_count for topic in topics)
    return shard.hashes.of_topics(names) if is_complete else 0


def _as_consumer_member(
    shard: GroupShardState, classic: ClassicGroup, member: Member, chosen: str, taken: set[tuple[bytes, int]]
) -> ConsumerMember:
    """Convert a classic group member into a consumer group member.

    The new member does not get the partitions in `taken`, which already belong to other members. Such an overlap occurs
    only if the group leader assigned a partition twice.
    """
    subscription = protocol.subscription(member.metadata(chosen) or member.protocols[0].metadata)
    owned: dict[bytes, dict[int, int]] = {}
    for topic_id, partitions in protocol.partitions(shard.metadata, member.assignment).items():
        own = {p: classic.generation for p in partitions if (topic_id, p) not in taken}
        taken.update((topic_id, p) for p in own)
        if own:
            owned[topic_id] = own
    return ConsumerMember(
        member.member_id,
        member_epoch=classic.generation,
        previous_epoch=classic.generation,
        instance_id=member.instance_id,
        rack_id=subscription.rack_id or None,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topics=tuple(sorted(set(subscription.topics))),
        owned=owned,
        classic=ClassicMembership(member.session_timeout_ms, member.protocols),
    )


def fail_pending_requests(classic: ClassicGroup) -> list[Completion]:
    """Fail the pending JoinGroup and SyncGroup requests of a classic group with REBALANCE_IN_PROGRESS."""
    responses = []
    for member in classic.members.values():
        if member.join_ticket is not None:
            responses.append(
                Completion(member.join_ticket, join_error(ErrorCode.REBALANCE_IN_PROGRESS, member.member_id))
            )
            classic.await_join(member, None)
        if member.sync_ticket is not None:
            responses.append(Completion(member.sync_ticket, sync_error(ErrorCode.REBALANCE_IN_PROGRESS)))
            member.sync_ticket = None
    return responses


def _upgrade_error(group_id: str, reason: str) -> RequestRejected:
    return RequestRejected(
        ErrorCode.GROUP_ID_NOT_FOUND, f"Cannot upgrade classic group {group_id} to a consumer group: {reason}."
    )


# --- Downgrade ---


def can_downgrade(shard: GroupShardState, group: ConsumerGroup, leaving: Collection[ConsumerMember]) -> bool:
    """Return whether a consumer group can become a classic group after the given members leave.

    At least one member must remain, and all remaining members must use the classic protocol. The migration policy and
    `group.max.size` must also allow the downgrade.
    """
    remaining_count = len(group.members) - len(leaving)
    classic = group.classic_members - sum(member.classic is not None for member in leaving)
    return 0 < remaining_count <= shard.config.max_size and classic == remaining_count and shard.config.can_downgrade


def downgrade(
    shard: GroupShardState,
    group: ConsumerGroup,
    leaving: Collection[ConsumerMember],
    now_ms: int,
    joining: ConsumerMember | None = None,
    leader: str | None = None,
) -> tuple[list[LogRecord], dict[str, ClassicMembership]]:
    """Return the records that convert a consumer group to a classic group, and each member's JoinGroup parameters.

    The members in `leaving` are left out, and `joining` is added. Without a `leader` the group must rebalance, which a
    coordinator that loads the record also detects.
    """
    remaining = {m.member_id: m for m in group.members.values() if m not in leaving}
    if joining is not None:
        remaining[joining.member_id] = joining
    classic = ClassicGroup(group.group_id)
    classic.generation = group.epoch
    classic.protocol_type = "consumer"
    memberships = {}
    for member in remaining.values():
        assert member.classic is not None
        memberships[member.member_id] = member.classic
        classic.add(_as_classic_member(member, member.classic), None)
    classic.protocol_name = classic.select_protocol()
    assignments = []
    for kept in classic.members.values():
        target = group.target_of(remaining[kept.member_id])
        subscription = kept.metadata(classic.protocol_name) or b""
        assignments.append((kept, protocol.assignment(shard.metadata, target, subscription)))
    to_write = list(group.tombstones())
    to_write.append(classic_records.stable_group(classic, assignments, leader=leader, timestamp_ms=now_ms))
    _log.info("Downgrading group %s to a classic group with %d members", group.group_id, len(remaining))
    return to_write, memberships


def _as_classic_member(member: ConsumerMember, classic: ClassicMembership) -> Member:
    return Member(
        member.member_id,
        member.instance_id,
        Client(member.client_id, member.client_host),
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        session_timeout_ms=classic.session_timeout_ms,
        protocols=classic.protocols,
    )


def complete_downgrade(
    shard: GroupShardState, group_id: str, memberships: dict[str, ClassicMembership], now_ms: int
) -> Decision:
    """Finish converting a consumer group to a classic group.

    This restores each member's list of supported protocols and starts the members' session timers. A group without a
    leader rebalances.
    """
    group = shard.classic[group_id]
    for member in list(group.members.values()):
        group.update(
            member,
            memberships[member.member_id].protocols,
            rebalance_timeout_ms=member.rebalance_timeout_ms,
            session_timeout_ms=member.session_timeout_ms,
        )
        shard.rebalances.renew_session(group, member)
    if group.leader is not None:
        return NOTHING
    return shard.rebalances.prepare(group, now_ms, [], "the group was downgraded from the consumer protocol")
