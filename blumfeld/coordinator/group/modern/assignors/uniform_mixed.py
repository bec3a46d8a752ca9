"""The uniform assignor for groups whose members subscribe to different topics.

Members first keep their partitions, and unassigned partitions go to the least loaded subscribers. Partitions then move
from the most loaded to the least loaded subscribers, topic by topic, until the loads of each topic's subscribers differ
by at most one. The number of rounds is limited, because partly overlapping subscriptions may converge slowly or not at
all.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.modern.assignors.spec import STEPS_BETWEEN_YIELDS, AssignorRun, GroupSpec

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable

    from blumfeld.coordinator.group.modern.group import Assignment

MAX_ROUNDS = 16
NO_MEMBER = -1


def assign_mixed(spec: GroupSpec) -> AssignorRun:
    """Spread the partitions evenly over members that subscribe to different topics."""
    builder = _AssignmentBuilder(spec)
    if not builder.subscribers:
        return {}
    yield from builder.assign_unassigned()
    yield from builder.balance()
    return (yield from builder.assignment())


class _AssignmentBuilder:
    """An assignment under construction. Members are represented by their index in the group spec."""

    def __init__(self, spec: GroupSpec) -> None:
        self._spec = spec
        self.subscribers: dict[bytes, list[int]] = {}
        self._loads = [0] * len(spec.members)
        for index, member in enumerate(spec.members.values()):
            for topic_id in member.topic_ids:
                self.subscribers.setdefault(topic_id, []).append(index)
        counts = spec.partition_counts
        self._owners = {topic_id: [NO_MEMBER] * counts[topic_id] for topic_id in self.subscribers}

    def assign_unassigned(self) -> Generator[None, None, None]:
        """Keep the previous assignments and assign the remaining partitions."""
        for index, member in enumerate(self._spec.members.values()):
            for topic_id, partitions in member.target.items():
                if topic_id in member.topic_ids:
                    for partition in partitions:
                        self._assign(topic_id, partition, index)
        yield
        free = {
            topic_id: [p for p, o in enumerate(owners) if o == NO_MEMBER] for topic_id, owners in self._owners.items()
        }
        for topic_id in self._sort_topics(topic_id for topic_id, partitions in free.items() if partitions):
            balancer = _LoadBalancer(self.subscribers[topic_id], self._loads)
            for number, partition in enumerate(free[topic_id], 1):
                self._assign(topic_id, partition, balancer.next_least_loaded())
                if number % STEPS_BETWEEN_YIELDS == 0:
                    yield
            yield

    def balance(self) -> Generator[None, None, None]:
        """Move partitions from the most loaded members to the least loaded ones.

        Stop when a full round over the topics moves no partition, or after MAX_ROUNDS rounds.
        """
        topics = self._sort_topics(topic_id for topic_id, members in self.subscribers.items() if len(members) > 1)
        last: bytes | None = None
        for _ in range(MAX_ROUNDS):
            for topic_id in topics:
                if topic_id == last:
                    return
                moved = yield from self._balance_topic(topic_id)
                if moved or last is None:
                    last = topic_id

    def _balance_topic(self, topic_id: bytes) -> Generator[None, None, int]:
        balancer = _LoadBalancer(self.subscribers[topic_id], self._loads)
        if balancer.difference <= 1:
            return 0
        owned: dict[int, list[int]] = {}
        for partition, owner in enumerate(self._owners[topic_id]):
            owned.setdefault(owner, []).append(partition)
        moved = 0
        while not balancer.is_balanced():
            source = balancer.next_most_loaded()
            while source != NO_MEMBER and not owned.get(source):
                balancer.exclude_most_loaded()
                source = balancer.next_most_loaded()
            if source == NO_MEMBER:
                break
            partition = owned[source].pop()
            target = balancer.next_least_loaded()
            if balancer.is_balanced():
                break
            self._assign(topic_id, partition, target)
            moved += 1
            if moved % STEPS_BETWEEN_YIELDS == 0:
                yield
        yield
        return moved

    def assignment(self) -> AssignorRun:
        """Return the partitions of each member."""
        result: list[dict[bytes, list[int]]] = [{} for _ in self._loads]
        for topic_id, owners in self._owners.items():
            for partition, owner in enumerate(owners):
                result[owner].setdefault(topic_id, []).append(partition)
            yield
        by_member_id: dict[str, Assignment] = {}
        for member_id, member_partitions in zip(self._spec.members, result, strict=True):
            by_member_id[member_id] = {
                topic_id: tuple(partitions) for topic_id, partitions in member_partitions.items()
            }
        return by_member_id

    def _sort_topics(self, topic_ids: Iterable[bytes]) -> list[bytes]:
        """Sort topics by their number of partitions per subscriber, highest first.

        Among topics with the same ratio, the topic with the fewest subscribers comes first.
        """

        def rank(topic_id: bytes) -> tuple[float, int, int, int]:
            subscribers = len(self.subscribers[topic_id])
            first, second = (int.from_bytes(part, "big", signed=True) for part in (topic_id[:8], topic_id[8:]))
            return -len(self._owners[topic_id]) / subscribers, subscribers, first, second

        return sorted(topic_ids, key=rank)

    def _assign(self, topic_id: bytes, partition: int, member: int) -> None:
        owners = self._owners[topic_id]
        if owners[partition] != NO_MEMBER:
            self._loads[owners[partition]] -= 1
        owners[partition] = member
        self._loads[member] += 1


class _LoadBalancer:
    """A topic's subscribers sorted by load, for picking the least and most loaded members.

    A member's load is its number of partitions. In the sorted list, the index range `[0, least_end)` holds the least
    loaded members, and `[most_start, most_end)` holds the most loaded. The ranges grow toward each other as partitions
    move. Members within a range are picked round-robin. Members from `most_end` on have no partition of the topic to
    give up.
    """

    def __init__(self, members: list[int], loads: list[int]) -> None:
        self._members = sorted(members, key=lambda member: (loads[member], member))
        self._loads = loads
        lowest, highest = loads[self._members[0]], loads[self._members[-1]]
        self.difference = highest - lowest
        self._least_load, self._least_end, self._next_least = lowest - 1, 0, 0
        self._most_load = highest + 1
        self._most_start = self._most_end = len(members)
        self._next_most = len(members) - 1

    def is_balanced(self) -> bool:
        """Return whether the loads of the most and least loaded members differ by at most one."""
        return self._most_load - self._least_load <= 1

    def next_least_loaded(self) -> int:
        """Return the least loaded member, which receives the next partition."""
        if self._next_least >= self._least_end:
            self._least_load += 1
            while self._least_end < len(self._members) and self._load(self._least_end) == self._least_load:
                self._least_end += 1
            self._next_least = 0
        self._next_least += 1
        return self._members[self._next_least - 1]

    def next_most_loaded(self) -> int:
        """Return the most loaded member, which gives up the next partition.

        Return NO_MEMBER if no member remains.
        """
        if self._next_most < self._most_start:
            if self._most_end <= self._most_start and self._most_start > 0:
                self._most_load = self._load(self._most_start - 1)
            else:
                self._most_load -= 1
            while self._most_start > 0 and self._load(self._most_start - 1) == self._most_load:
                self._most_start -= 1
            self._next_most = self._most_end - 1
        if self._next_most < 0:
            return NO_MEMBER
        self._next_most -= 1
        return self._members[self._next_most + 1]

    def exclude_most_loaded(self) -> None:
        """Exclude the member that `next_most_loaded` last returned, because it has no partition of this topic."""
        members, index, end = self._members, self._next_most + 1, self._most_end - 1
        members[index], members[end] = members[end], members[index]
        self._most_end = end

    def _load(self, index: int) -> int:
        return self._loads[self._members[index]]
