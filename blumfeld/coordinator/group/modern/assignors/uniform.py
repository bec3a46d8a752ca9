"""The uniform assignor, which balances partition counts to within one and keeps previous assignments.

This module handles groups whose members all subscribe to the same topics. `uniform_mixed` handles the others.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.modern.assignors.spec import STEPS_BETWEEN_YIELDS, Assigning, GroupSpec

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from blumfeld.coordinator.group.modern.group import Assignment


def assign_uniformly(spec: GroupSpec) -> Assigning:
    """Compute a uniform assignment."""
    if not spec.members:
        return {}
    if spec.all_subscribe_alike:
        assignment = yield from _assign_alike(spec)
        if assignment is not None:
            return assignment
    from blumfeld.coordinator.group.modern.assignors.uniform_mixed import assign_mixed

    return (yield from assign_mixed(spec))


def _assign_alike(spec: GroupSpec) -> Generator[None, None, dict[str, Assignment] | None]:
    """Assign a homogeneous group. Return None if previous targets overlap, as after a partially written assignment."""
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
    least, with_one_more = divmod(total, len(spec.members))
    for index, (member_id, member) in enumerate(spec.members.items()):
        has_one_more = with_one_more > 0
        kept, quota = _kept(member.target, assigned, least + has_one_more, free)
        if quota and has_one_more and len(spec.members) - index > with_one_more:
            quota -= 1  # Leave the extra partition to a later member that may already have it.
            has_one_more = False
        with_one_more -= has_one_more
        if quota:
            unfilled.append((member_id, quota))
        assignment[member_id] = kept
        if (steps := steps + 1 + least) >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield
    places = iter(free)
    for member_id, quota in unfilled:
        assignment[member_id] = _filled(assignment[member_id], quota, places)
        if (steps := steps + 1 + quota) >= STEPS_BETWEEN_YIELDS:
            steps = 0
            yield
    assert next(places, None) is None, "partitions were left unassigned"
    return assignment


def _kept(
    target: Assignment, subscribed: dict[bytes, set[int]], quota: int, free: list[tuple[bytes, int]]
) -> tuple[Assignment, int]:
    """Return the partitions that a member keeps and its remaining quota. Add the excess to `free`."""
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


def _filled(kept: Assignment, quota: int, places: Iterator[tuple[bytes, int]]) -> Assignment:
    more: dict[bytes, list[int]] = {}
    for _ in range(quota):
        place = next(places, None)
        if place is None:
            break
        more.setdefault(place[0], []).append(place[1])
    return {**kept, **{topic_id: tuple(sorted((*kept.get(topic_id, ()), *new))) for topic_id, new in more.items()}}
