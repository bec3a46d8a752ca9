"""The simple assignor for share groups.

Every partition is assigned, and members keep their previous partitions where possible. If there are more members than
partitions, each partition is shared by enough members that none is idle. Members with identical subscriptions share all
partitions evenly. If subscriptions differ, each topic is assigned separately.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeAlias

from blumfeld.coordinator.group.modern.assignors.spec import STEPS_BETWEEN_YIELDS, AssignorRun, GroupSpec

if TYPE_CHECKING:
    from collections.abc import Generator

_Partition: TypeAlias = tuple[bytes, int]
_Shares: TypeAlias = "dict[str, set[_Partition]]"


def assign_simple(spec: GroupSpec, assignable: Mapping[bytes, Collection[int]]) -> AssignorRun:
    """Distribute partitions among the members of a share group. Members may share a partition.

    Only the partitions in `assignable`, which is keyed by topic ID, are assigned.
    """
    shares: _Shares = {member_id: set() for member_id in spec.members}
    if spec.is_homogeneous:
        topics = next(iter(spec.members.values())).topic_ids if spec.members else ()
        yield from _share(spec, list(spec.members), list(_partitions(topics, assignable)), shares)
    else:
        for topic_id in spec.partition_counts:
            members = [member_id for member_id, member in spec.members.items() if topic_id in member.topic_ids]
            yield from _share(spec, members, list(_partitions((topic_id,), assignable)), shares)
    return {member_id: _by_topic(partitions) for member_id, partitions in shares.items()}


def _partitions(topics: Iterable[bytes], assignable: Mapping[bytes, Collection[int]]) -> Iterable[_Partition]:
    return ((topic_id, index) for topic_id in topics for index in sorted(assignable.get(topic_id, ())))


def _share(
    spec: GroupSpec, members: Sequence[str], partitions: Sequence[_Partition], shares: _Shares
) -> Generator[None, None, None]:
    """Distribute partitions among members, keeping each partition with its previous owners where possible."""
    if not members or not partitions:
        return
    sharers = -(-len(members) // len(partitions))
    total = sharers * len(partitions)
    capacity = {
        member: _ceiling(total * (position + 1), len(members)) - _ceiling(total * position, len(members))
        for position, member in enumerate(members)
    }
    missing = dict.fromkeys(partitions, sharers)
    steps = 0
    for member in members:
        for topic_id, indexes in spec.members[member].target.items():
            for index in indexes:
                steps += 1
                if capacity[member] and missing.get((topic_id, index)):
                    shares[member].add((topic_id, index))
                    capacity[member] -= 1
                    missing[topic_id, index] -= 1
        if steps >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield
    unfilled = [member for member in members if capacity[member]]
    cursor = 0
    for partition, needed in missing.items():
        for _ in range(len(unfilled)):
            if not needed:
                break
            cursor %= len(unfilled)
            member = unfilled[cursor]
            steps += 1
            if partition in shares[member]:
                cursor += 1
                continue
            shares[member].add(partition)
            needed -= 1
            capacity[member] -= 1
            if capacity[member]:
                cursor += 1
            else:
                del unfilled[cursor]
                if not unfilled:
                    return
        if steps >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield


def _ceiling(number: int, divisor: int) -> int:
    return -(-number // divisor)


def _by_topic(partitions: Iterable[_Partition]) -> dict[bytes, tuple[int, ...]]:
    by_topic: dict[bytes, list[int]] = {}
    for topic_id, index in sorted(partitions):
        by_topic.setdefault(topic_id, []).append(index)
    return {topic_id: tuple(indexes) for topic_id, indexes in by_topic.items()}
