"""The range assignor, which gives each member a contiguous range of each topic's partitions.

If topics have the same partition count and subscribers, a member gets the same partition numbers of each, which allows
stream joins. Ranges go first to the static members, ordered by instance ID, and then to the other members, ordered by
member ID.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.modern.assignors.spec import STEPS_BETWEEN_YIELDS, AssignorRun, GroupSpec

if TYPE_CHECKING:
    from blumfeld.coordinator.group.modern.group import Assignment


def assign_ranges(spec: GroupSpec) -> AssignorRun:
    """Assign each member a contiguous range of the partitions of each topic that it subscribes to."""
    counts: dict[bytes, int] = {}
    steps = 0
    for member in spec.members.values():
        for topic_id in member.topic_ids:
            counts[topic_id] = counts.get(topic_id, 0) + 1
    next_partition = dict.fromkeys(counts, 0)
    extra = {topic_id: spec.partition_counts[topic_id] % count for topic_id, count in counts.items()}
    assignment: dict[str, Assignment] = {}
    for member_id, member in sorted(spec.members.items(), key=lambda item: (*_rank(item[1].instance_id), item[0])):
        member_partitions: dict[bytes, tuple[int, ...]] = {}
        for topic_id in member.topic_ids:
            start = next_partition[topic_id]
            end = start + spec.partition_counts[topic_id] // counts[topic_id]
            if extra[topic_id]:
                extra[topic_id] -= 1
                end += 1
            next_partition[topic_id] = end
            if start < end:
                member_partitions[topic_id] = tuple(range(start, end))
            steps += 1 + end - start
            if steps >= STEPS_BETWEEN_YIELDS:
                steps = 0
                yield
        assignment[member_id] = member_partitions
    return assignment


def _rank(instance_id: str | None) -> tuple[bool, str]:
    return instance_id is None, instance_id or ""
