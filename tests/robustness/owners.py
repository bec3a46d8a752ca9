"""Checks the assignments of consumer and streams groups in the coordinator's log.

Members cannot check this themselves, because they may be in the next epoch by the time they apply an assignment.

Invariants:
- A partition that one member owns or has yet to revoke is not assigned to another member.
- No partition is assigned to two members in the same epoch. Epochs restart after a group is deleted.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import TypeAlias

from blumfeld.coordinator.runtime.decision import LogRecord
from blumfeld.protocol.messages.offsets_log import (
    ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMetadataKey,
    StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey,
    StreamsGroupMetadataKey,
)

PartitionOrTask: TypeAlias = tuple[bytes | str, int]
"""A topic ID and partition, or the subtopology ID and partition of a task."""


class _Group:
    def __init__(self) -> None:
        self.names: dict[str, str] = {}
        """The name of each member ID. A static member is named by its instance ID."""
        self._holders: dict[PartitionOrTask, str] = {}
        self._given: dict[tuple[int, PartitionOrTask], str] = {}

    def has(self, member_id: str, held: Mapping[PartitionOrTask, int]) -> list[str]:
        """Record a member's partitions and their assignment epochs, and return the violations."""
        name = self.names.get(member_id, member_id)
        before = {place for place, holder in self._holders.items() if holder == name}
        errors = []
        for place in held.keys() - before:
            epoch, holder = held[place], self._holders.get(place)
            other = self._given.setdefault((epoch, place), name)
            if holder is not None:
                errors.append(f"{place[1]} was given to {name} in epoch {epoch} while {holder} had it")
            elif other != name:
                errors.append(f"{place[1]} was given to both {other} and {name} in epoch {epoch}")
        for place in before:
            del self._holders[place]
        self._holders.update(dict.fromkeys(held, name))
        return errors


def check_owners(log: Iterable[LogRecord]) -> list[str]:
    """Return the violations in the records of `__consumer_offsets`, which must be in log order for each group."""
    groups: defaultdict[str, _Group] = defaultdict(_Group)
    errors: list[str] = []
    for record in log:
        key, value = record.key, record.value
        if isinstance(key, (ConsumerGroupMetadataKey, StreamsGroupMetadataKey)) and value is None:
            groups.pop(key.group_id, None)
        elif isinstance(key, (ConsumerGroupMemberMetadataKey, StreamsGroupMemberMetadataKey)) and value is not None:
            groups[key.group_id].names[key.member_id] = value.instance_id or key.member_id
        elif isinstance(key, (ConsumerGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentKey)):
            found = groups[key.group_id].has(key.member_id, _held(value))
            errors += [f"{key.group_id}: partition {what}" for what in found]
    return errors


def _held(
    value: ConsumerGroupCurrentMemberAssignmentValue | StreamsGroupCurrentMemberAssignmentValue | None,
) -> dict[PartitionOrTask, int]:
    """Return the assignment epoch of each partition of a member, including those pending revocation."""
    if value is None:
        return {}
    parts: list[tuple[bytes | str, list[int], list[int] | None]]
    if isinstance(value, ConsumerGroupCurrentMemberAssignmentValue):
        topics = (*value.assigned_partitions, *value.partitions_pending_revocation)
        parts = [(topic.topic_id, topic.partitions, topic.assignment_epochs) for topic in topics]
    else:
        tasks = (*value.active_tasks, *value.active_tasks_pending_revocation)
        parts = [(some.subtopology_id, some.partitions, some.assignment_epochs) for some in tasks]
    return {
        (name, partition): epoch
        for name, partitions, epochs in parts
        for partition, epoch in zip(partitions, epochs or (), strict=True)
    }
