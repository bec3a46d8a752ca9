"""The simple assignor for share groups, which covers every partition and member with minimal movement.

If there are more members than partitions, each partition is shared by enough members that none is idle. Members with
identical subscriptions share all partitions evenly. If subscriptions differ, each topic is assigned separately.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeAlias

from blumfeld.coordinator.group.modern.assignors.spec import STEPS_BETWEEN_YIELDS, Assigning, GroupSpec

if TYPE_CHECKING:
    from collections.abc import Generator

_Partition: TypeAlias = tuple[bytes, int]
_Shares: TypeAlias = "dict[str, set[_Partition]]"


def assign_simply(spec: GroupSpec, assignable: Mapping[bytes, Collection[int]]) -> Assigning:
    """Assign the partitions in `assignable`, which is keyed by topic ID."""
    shares: _Shares = {member_id: set() for member_id in spec.members}
    if spec.all_subscribe_alike:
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
    """Distribute partitions among members, preferring their previous owners."""
    if not members or not partitions:
        return
    sharers = -(-len(members) // len(partitions))
    total = sharers * len(partitions)
    room = {
        member: _ceiling(total * (place + 1), len(members)) - _ceiling(total * place, len(members))
        for place, member in enumerate(members)
    }
    missing = dict.fromkeys(partitions, sharers)
    steps = 0
    for member in members:
        for topic_id, indexes in spec.members[member].target.items():
            for index in indexes:
                steps += 1
                if room[member] and missing.get((topic_id, index)):
                    shares[member].add((topic_id, index))
                    room[member] -= 1
                    missing[topic_id, index] -= 1
        if steps >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield
    unfilled = [member for member in members if room[member]]
    turn = 0
    for partition, wanted in missing.items():
        for _ in range(len(unfilled)):
            if not wanted:
                break
            turn %= len(unfilled)
            member = unfilled[turn]
            steps += 1
            if partition in shares[member]:
                turn += 1
                continue
            shares[member].add(partition)
            wanted -= 1
            room[member] -= 1
            if room[member]:
                turn += 1
            else:
                del unfilled[turn]
                if not unfilled:
                    return
        if steps >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield


def _ceiling(number: int, divisor: int) -> int:
    return -(-number // divisor)


def _by_topic(partitions: Iterable[_Partition]) -> dict[bytes, tuple[int, ...]]:
    found: dict[bytes, list[int]] = {}
    for topic_id, index in sorted(partitions):
        found.setdefault(topic_id, []).append(index)
    return {topic_id: tuple(indexes) for topic_id, indexes in found.items()}
