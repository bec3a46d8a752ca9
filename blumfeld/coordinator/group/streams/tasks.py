"""Sets of streams tasks in a comparable form: sorted by subtopology ID, with sorted partitions.

Active tasks process records, and standby tasks keep a replica of the state. Apache Kafka 4.4 defines warm-up tasks but
never assigns them. Each active task has the epoch in which it was assigned, so that offset commits from earlier epochs
can be fenced.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, Protocol, TypeAlias

Tasks: TypeAlias = Mapping[str, tuple[int, ...]]
"""Partitions by subtopology ID. Subtopologies without partitions are omitted."""
ActiveTasks: TypeAlias = Mapping[str, Mapping[int, int]]
"""The assignment epoch of each partition, by subtopology ID."""

NO_TASKS: Tasks = {}
NO_ACTIVE_TASKS: ActiveTasks = {}


class Target(NamedTuple):
    """A set of active, standby and warm-up tasks without assignment epochs.

    It represents either a member's target assignment or the tasks that a member reports owning.
    """

    active: Tasks = NO_TASKS
    standby: Tasks = NO_TASKS
    warmup: Tasks = NO_TASKS

    def has_any_of(self, owned: Owned) -> bool:
        """Return whether this set and `owned` have a task in common in the same role (active, standby or warm-up)."""
        return (
            _overlap(self.active, owned.active)
            or _overlap(self.standby, owned.standby)
            or _overlap(self.warmup, owned.warmup)
        )


NOTHING = Target()


class Owned(NamedTuple):
    """A member's active, standby and warm-up tasks, with the epoch in which each active task was assigned."""

    active: ActiveTasks = NO_ACTIVE_TASKS
    standby: Tasks = NO_TASKS
    warmup: Tasks = NO_TASKS

    @property
    def is_empty(self) -> bool:
        return not (self.active or self.standby or self.warmup)

    def without_epochs(self) -> Target:
        """Return the same tasks without their assignment epochs."""
        return Target({name: tuple(epochs) for name, epochs in self.active.items()}, self.standby, self.warmup)


NOTHING_OWNED = Owned()


class TaskIds(Protocol):
    """The tasks of one subtopology, as they appear in requests and records."""

    subtopology_id: str
    partitions: list[int]


def tasks(ids: Iterable[TaskIds]) -> Tasks:
    """Convert the tasks in a request or record to a sorted form, in which equal sets of tasks compare equal."""
    return ordered({task_ids.subtopology_id: task_ids.partitions for task_ids in ids})


def ordered(partitions: Mapping[str, Iterable[int]]) -> Tasks:
    """Sort tasks, and remove duplicates and empty subtopologies."""
    entries = ((name, tuple(sorted(set(partitions[name])))) for name in sorted(partitions))
    return {name: indexes for name, indexes in entries if indexes}


def _overlap(task_set: Tasks, others: Mapping[str, Iterable[int]]) -> bool:
    return any(not set(partitions).isdisjoint(others.get(name, ())) for name, partitions in task_set.items())
