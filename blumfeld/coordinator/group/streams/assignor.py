"""The sticky task assignor of KIP-1071, which balances tasks and keeps previous owners where possible.

An active task preferably goes to its previous owner. The second choice is a member that had it as a standby task, and
the last choice is the process with the fewest tasks per thread. A standby task goes only to a process that has no other
copy of the task. Like the other assignors, this one is a generator that yields periodically.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection, Generator, Iterable, Iterator, Mapping
from typing import NamedTuple, TypeAlias

from blumfeld.coordinator.group.streams.tasks import Target, ordered

Task: TypeAlias = tuple[str, int]

STEPS_BETWEEN_YIELDS = 250
"""The number of tasks that the assignor processes before it lets other requests run.

That much work takes less than a millisecond.
"""


class TaskSpec(NamedTuple):
    """The tasks to assign."""

    task_counts: Mapping[str, int]
    """The number of tasks in each subtopology."""
    stateful: frozenset[str]
    """The stateful subtopologies, whose tasks get standby replicas."""
    standbys: int
    """The number of standby replicas per stateful task."""


class StreamsMemberSpec(NamedTuple):
    """The assignor's input for one member."""

    process_id: str
    tasks: Target
    """The member's current tasks. Its previous target assignment can have tasks that it has never run."""


class _Process:
    """The members (threads) of one process and the tasks assigned to them."""

    def __init__(self, join_order: int) -> None:
        self.join_order = join_order
        """The position of this process in the order in which processes joined. It decides between equally loaded ones.
        """
        self.counts: dict[str, int] = {}
        """The number of tasks of each member."""
        self.tasks: set[Task] = set()
        self._by_load: list[tuple[int, int, str]] | None = None

    @property
    def load(self) -> float:
        return len(self.tasks) / len(self.counts)

    def add_task(self, member_id: str, task: Task) -> int:
        """Assign a task to a member and return the member's new task count."""
        self.tasks.add(task)
        self.counts[member_id] += 1
        self._by_load = None
        return self.counts[member_id]

    def add_to_least_loaded(self, task: Task) -> str:
        """Assign a task to the member with the fewest tasks and return its member ID."""
        if self._by_load is None:
            self._by_load = [(count, join_order, name) for join_order, (name, count) in enumerate(self.counts.items())]
            heapq.heapify(self._by_load)
        count, join_order, member_id = self._by_load[0]
        heapq.heapreplace(self._by_load, (count + 1, join_order, member_id))
        self.tasks.add(task)
        self.counts[member_id] = count + 1
        return member_id


class _Quota:
    """The maximum number of tasks that the assignor gives to one member.

    Whenever a member reaches the limit, the limit is recomputed so that the remaining tasks are spread evenly over the
    remaining members.
    """

    def __init__(self, tasks: int, members: int) -> None:
        self._tasks = tasks
        self._members = members
        self.limit = -(-tasks // members)

    def update(self, count: int) -> None:
        """Record a member's new task count, and update the per-member task limit.

        Once a member reaches the limit, the remaining tasks are divided among the other members.
        """
        if count == self.limit:
            self._members -= 1
            self._tasks -= count
            self.limit = -(-self._tasks // self._members) if self._members else 0


def assign(work: TaskSpec, members: Mapping[str, StreamsMemberSpec]) -> Generator[None, None, dict[str, Target]]:
    """Return the target assignment of every member. `members` must not be empty."""
    return (yield from _StickyAssignor(work, members).assign())


class _StickyAssignor:
    def __init__(self, work: TaskSpec, members: Mapping[str, StreamsMemberSpec]) -> None:
        self._work = work
        self._members = members
        self._processes: dict[str, _Process] = {}
        self._previous_active: dict[Task, str] = {}
        self._previous_standbys: dict[Task, list[str]] = {}
        for member_id, member in members.items():
            process = self._processes.setdefault(member.process_id, _Process(len(self._processes)))
            process.counts[member_id] = 0
        active = sum(work.task_counts.values())
        standby_count = work.standbys * sum(work.task_counts[name] for name in work.stateful)
        self._active_quota = _Quota(active, len(members))
        self._quota = _Quota(active + standby_count, len(members))
        self._active: dict[str, dict[str, list[int]]] = {member_id: {} for member_id in members}
        self._standby: dict[str, dict[str, list[int]]] = {member_id: {} for member_id in members}
        self._steps = 0

    def assign(self) -> Generator[None, None, dict[str, Target]]:
        """Assign the active tasks, then the standby tasks."""
        yield from self._index_previous_owners()
        yield from self._assign_active()
        if self._work.standbys:
            yield from self._assign_standbys()
        targets = {}
        for member_id in self._members:
            active, standby = self._active[member_id], self._standby[member_id]
            targets[member_id] = Target(ordered(active), ordered(standby))
            if self._should_yield(1 + sum(map(len, (*active.values(), *standby.values())))):
                yield
        return targets

    def _index_previous_owners(self) -> Generator[None, None, None]:
        """Index the previous owners of active and standby tasks."""
        for member_id, member in self._members.items():
            for name, partitions in member.tasks.active.items():
                self._previous_active.update(((name, partition), member_id) for partition in partitions)
                if self._should_yield(len(partitions)):
                    yield
            for name, partitions in member.tasks.standby.items():
                for partition in partitions:
                    self._previous_standbys.setdefault((name, partition), []).append(member_id)
                if self._should_yield(len(partitions)):
                    yield

    def _by_partition(self, names: Collection[str]) -> Iterator[Task]:
        """Yield the tasks of the given subtopologies, ordered by partition and then by subtopology."""
        counts = [(name, self._work.task_counts[name]) for name in sorted(names)]
        for partition in range(max((count for _, count in counts), default=0)):
            yield from ((name, partition) for name, count in counts if partition < count)

    def _by_name(self, task_set: Collection[Task]) -> Iterator[Task]:
        """Yield the given tasks ordered by subtopology first, then by partition."""
        for name in sorted(self._work.task_counts):
            yield from ((name, p) for p in range(self._work.task_counts[name]) if (name, p) in task_set)

    def _process_of(self, member_id: str) -> _Process:
        return self._processes[self._members[member_id].process_id]

    def _count(self, member_id: str) -> int:
        return self._process_of(member_id).counts[member_id]

    def _should_yield(self, steps: int = 1) -> bool:
        """Add `steps` to the amount of work done, and return whether the assignor should yield to other requests."""
        self._steps += steps
        if self._steps < STEPS_BETWEEN_YIELDS:
            return False
        self._steps = 0
        return True

    def _assign_active(self) -> Generator[None, None, None]:
        unassigned = []
        for task in self._by_partition(self._work.task_counts):
            if self._should_yield():
                yield
            member_id = self._previous_active.get(task)
            if member_id is not None and self._count(member_id) < self._active_quota.limit:
                self._assign(member_id, task, self._active)
            else:
                unassigned.append(task)
        remaining = set()
        for task in unassigned:
            if self._should_yield():
                yield
            candidate = self._least_loaded(self._previous_standbys.get(task, ()))
            if candidate is not None and self._count(candidate) < self._active_quota.limit:
                self._assign(candidate, task, self._active)
            else:
                remaining.add(task)
        by_load = self._by_load()
        for task in self._by_name(remaining):
            if self._should_yield():
                yield
            process = by_load[0][2]
            member_id = process.add_to_least_loaded(task)
            heapq.heapreplace(by_load, (process.load, process.join_order, process))
            self._record(member_id, task, self._active)

    def _assign_standbys(self) -> Generator[None, None, None]:
        unassigned: dict[Task, int] = {}
        for task in self._by_partition(self._work.stateful):
            if self._should_yield():
                yield
            missing = self._work.standbys
            while missing:
                member_id = self._previous_owner_for_standby(task)
                if member_id is None:
                    break
                self._assign(member_id, task, self._standby)
                missing -= 1
            if missing:
                unassigned[task] = missing
        by_load = self._by_load()
        for task in (
            task
            for unassigned_task in self._by_name(unassigned)
            for task in (unassigned_task,) * unassigned[unassigned_task]
        ):
            if self._should_yield():
                yield
            skipped = []
            while by_load and task in by_load[0][2].tasks:
                skipped.append(heapq.heappop(by_load))
            if by_load:
                process = by_load[0][2]
                member_id = process.add_to_least_loaded(task)
                heapq.heapreplace(by_load, (process.load, process.join_order, process))
                self._record(member_id, task, self._standby)
            for entry in skipped:
                heapq.heappush(by_load, entry)

    def _previous_owner_for_standby(self, task: Task) -> str | None:
        """Return a member that previously had this task and can now take it as a standby task.

        The member may have had the task as an active or a standby task. Return None if no such member qualifies.
        """
        previous_owner = self._previous_active.get(task)
        for member_id in (previous_owner, self._least_loaded(self._previous_standbys.get(task, ()), task)):
            if (
                member_id is not None
                and task not in self._process_of(member_id).tasks
                and self._count(member_id) < self._quota.limit
            ):
                return member_id
        return None

    def _least_loaded(self, member_ids: Iterable[str], task: Task | None = None) -> str | None:
        """Return the member in `member_ids` whose process has the lowest load, or None if no member qualifies.

        If `task` is given, skip each member whose process already has that task.
        """
        return min(
            (member_id for member_id in member_ids if task is None or task not in self._process_of(member_id).tasks),
            key=lambda member_id: (self._process_of(member_id).load, self._count(member_id)),
            default=None,
        )

    def _by_load(self) -> list[tuple[float, int, _Process]]:
        entries = [(process.load, process.join_order, process) for process in self._processes.values()]
        heapq.heapify(entries)
        return entries

    def _assign(self, member_id: str, task: Task, assignment: dict[str, dict[str, list[int]]]) -> None:
        self._process_of(member_id).add_task(member_id, task)
        self._record(member_id, task, assignment)

    def _record(self, member_id: str, task: Task, assignment: dict[str, dict[str, list[int]]]) -> None:
        count = self._count(member_id)
        if assignment is self._active:
            self._active_quota.update(count)
        self._quota.update(count)
        assignment[member_id].setdefault(task[0], []).append(task[1])
