"""Reconcile a member's current assignment with its target assignment, one step per heartbeat.

A member first revokes the partitions that are not in its target, keeping its old epoch (UnrevokedPartitions). After it
acknowledges the revocation, it gets the new epoch and the target partitions that have no owner. It gets the rest as
other members revoke them (UnreleasedPartitions), and is then Stable. As a result, no two members own the same
partition, and members whose assignment is unchanged keep consuming.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from blumfeld.coordinator.group.consumer.member import ConsumerMember, MemberState, Owned
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.coordinator.group.modern.group import Assignment

ReportedPartitions: TypeAlias = Mapping[bytes, Collection[int]] | None
"""The owned partitions that a heartbeat reports. None means that they are unchanged."""


class Target(NamedTuple):
    """The target assignment toward which a member is reconciled."""

    epoch: int
    assignment: Assignment
    topic_ids: Collection[bytes]
    """The IDs of the topics that the member currently subscribes to."""
    has_owner: Callable[[bytes, int], bool]
    """A function that returns whether a partition still has an owner."""


def reconciled(
    member: ConsumerMember, target: Target, reported: ReportedPartitions, *, has_subscription_changed: bool
) -> ConsumerMember:
    """Return the member with its assignment moved toward the target.

    A member that must wait is returned unchanged.
    """
    if member.state is MemberState.STABLE:
        if member.member_epoch != target.epoch:
            return _next_step(member, member.member_epoch, target, reported)
        return _without_unsubscribed(member, target, reported) if has_subscription_changed else member
    if member.state is MemberState.UNREVOKED_PARTITIONS:
        if _owns_any(reported, member.revoking):
            return _without_unsubscribed(member, target, reported) if has_subscription_changed else member
        return _next_step(member, member.member_epoch, target, reported)
    if member.state is MemberState.UNRELEASED_PARTITIONS:
        return _next_step(member, member.member_epoch, target, reported)
    if reported is None or reported:
        raise RequestRejected(
            ErrorCode.FENCED_MEMBER_EPOCH,
            "The member is in a state that this broker does not support. The member must revoke all its "
            "partitions and rejoin.",
        )
    return _next_step(member, target.epoch, target, reported)


def _owns_any(reported: ReportedPartitions, revoking: Owned) -> bool:
    """Return whether the member still owns a partition that it must revoke.

    If the heartbeat does not list the owned partitions, return True.
    """
    return reported is None or any(
        partition in revoking.get(topic_id, ()) for topic_id, partitions in reported.items() for partition in partitions
    )


def _without_unsubscribed(member: ConsumerMember, target: Target, reported: ReportedPartitions) -> ConsumerMember:
    """Revoke the partitions of unsubscribed topics without waiting for a new target assignment."""
    removed = {topic_id: epochs for topic_id, epochs in member.owned.items() if topic_id not in target.topic_ids}
    if not removed:
        return member
    owned = {topic_id: epochs for topic_id, epochs in member.owned.items() if topic_id not in removed}
    revoking = dict(member.revoking)
    for topic_id, epochs in removed.items():
        revoking[topic_id] = {**revoking.get(topic_id, {}), **epochs}
    if _owns_any(reported, revoking):
        return member.moved_to(member.member_epoch, MemberState.UNREVOKED_PARTITIONS, owned, revoking)
    return member.moved_to(member.member_epoch, member.state, owned, member.revoking)


def _next_step(member: ConsumerMember, epoch: int, target: Target, reported: ReportedPartitions) -> ConsumerMember:
    owned: dict[bytes, dict[int, int]] = {}
    revoking: dict[bytes, dict[int, int]] = {}
    has_unreleased = False
    for topic_id in dict.fromkeys((*target.assignment, *member.owned)):
        target_partitions = target.assignment.get(topic_id, ()) if topic_id in target.topic_ids else ()
        current = member.owned.get(topic_id, {})
        next_owned = {partition: current[partition] for partition in target_partitions if partition in current}
        if len(next_owned) < len(current):
            revoking[topic_id] = {
                partition: since for partition, since in current.items() if partition not in next_owned
            }
        revoked = member.revoking.get(topic_id, ())
        for partition in target_partitions:
            if partition in next_owned:
                continue
            if target.has_owner(topic_id, partition) and partition not in revoked:
                has_unreleased = True
            else:
                next_owned[partition] = target.epoch
        if next_owned:
            owned[topic_id] = next_owned
    if revoking and _owns_any(reported, revoking):
        kept = {
            topic_id: kept
            for topic_id, epochs in owned.items()
            if (kept := {p: since for p, since in epochs.items() if p in member.owned.get(topic_id, ())})
        }
        return member.moved_to(epoch, MemberState.UNREVOKED_PARTITIONS, kept, revoking)
    state = MemberState.UNRELEASED_PARTITIONS if has_unreleased else MemberState.STABLE
    return member.moved_to(target.epoch, state, owned)
