"""The uniform assignor, which spreads partitions evenly and keeps previous assignments where possible.

This module handles groups whose members all subscribe to the same topics. In such a group, the members' partition
counts differ by at most one. `uniform_mixed` handles all other groups.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.modern.assignors.spec import STEPS_BETWEEN_YIELDS, AssignorRun, GroupSpec

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from blumfeld.coordinator.group.modern.group import Assignment


def assign_uniformly(spec: GroupSpec) -> AssignorRun:
    """Spread the partitions evenly over the members, keeping previous assignments where possible."""
    if not spec.members:
        return {}
    if spec.is_homogeneous:
        assignment = yield from _assign_homogeneous(spec)
        if assignment is not None:
            return assignment
    from blumfeld.coordinator.group.modern.assignors.uniform_mixed import assign_mixed

    return (yield from assign_mixed(spec))


def _assign_homogeneous(spec: GroupSpec) -> Generator[None, None, dict[str, Assignment] | None]:
    """Compute the assignment for a group whose members all subscribe to the same topics.

    Return None if a partition is in the previous target assignments of two members. This can happen if an assignment
    was only partly written.
    """
    topic_ids = next(iter(spec.members.values())).topic_ids
    if not topic_ids:
        return {}
    assigned: dict[bytes, set[int]] = {topic_id: set() for topic_id in topic_ids}
    steps = 0
    for member in spec.members.values():
        for topic_id, partitions in member.target.items():
            if topic_id in assigned:
                if not assigned[topic_id].isdisjoint(partitions):
                    return None
                assigned[topic_id].update(partitions)
                steps += len(partitions)
        if (steps := steps + 1) >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield
    free: list[tuple[bytes, int]] = []
    for topic_id in topic_ids:
        free += [(topic_id, p) for p in range(spec.partition_counts[topic_id]) if p not in assigned[topic_id]]
        yield
    assignment: dict[str, Assignment] = {}
    unfilled: list[tuple[str, int]] = []
    total = sum(spec.partition_counts[topic_id] for topic_id in topic_ids)
    min_quota, extra_partitions = divmod(total, len(spec.members))
    for index, (member_id, member) in enumerate(spec.members.items()):
        has_extra = extra_partitions > 0
        kept, quota = _kept(member.target, assigned, min_quota + has_extra, free)
        if quota and has_extra and len(spec.members) - index > extra_partitions:
            quota -= 1  # Leave the extra partition to a later member that may already have it.
            has_extra = False
        extra_partitions -= has_extra
        if quota:
            unfilled.append((member_id, quota))
        assignment[member_id] = kept
        if (steps := steps + 1 + min_quota) >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield
    unassigned = iter(free)
    for member_id, quota in unfilled:
        assignment[member_id] = _filled(assignment[member_id], quota, unassigned)
        if (steps := steps + 1 + quota) >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield
    assert next(unassigned, None) is None, "partitions were left unassigned"
    return assignment


def _kept(
    target: Assignment, subscribed: dict[bytes, set[int]], quota: int, free: list[tuple[bytes, int]]
) -> tuple[Assignment, int]:
    """Decide which partitions of its previous assignment a member keeps.

    The member keeps at most `quota` partitions, and only those of subscribed topics. Partitions beyond the quota are
    appended to `free`. Return the kept partitions and the number of additional partitions that the member may receive.
    """
    load = sum(map(len, target.values()))
    if load <= quota and all(topic_id in subscribed for topic_id in target):
        return target, quota - load
    kept: dict[bytes, tuple[int, ...]] = {}
    for topic_id, partitions in sorted(target.items()):
        if topic_id not in subscribed:
            continue
        if quota:
            kept[topic_id] = partitions[:quota]
        free += [(topic_id, partition) for partition in partitions[quota:]]
        quota -= min(len(partitions), quota)
    return kept, quota


def _filled(kept: Assignment, quota: int, unassigned: Iterator[tuple[bytes, int]]) -> Assignment:
    added: dict[bytes, list[int]] = {}
    for _ in range(quota):
        topic_partition = next(unassigned, None)
        if topic_partition is None:
            break
        added.setdefault(topic_partition[0], []).append(topic_partition[1])
    return {**kept, **{topic_id: tuple(sorted((*kept.get(topic_id, ()), *new))) for topic_id, new in added.items()}}
