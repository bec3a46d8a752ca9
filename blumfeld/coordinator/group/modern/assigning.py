"""Target assignments on their way into the log: at once for small groups, in slices for large ones.

Owns when a target may be made (`*.assignment.interval.ms` after the one before), and the work in progress. A slice is
less than a millisecond of computing, or some records. A large group's targets are written member by member, its epoch
last: until then members go on with what they had, and after a crash the work begins anew.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar

from blumfeld.concurrency import budgets
from blumfeld.coordinator.group.modern.assignors.spec import Assignor, GroupSpec, at_once
from blumfeld.coordinator.group.modern.group import NO_PARTITIONS, Assignment, ModernGroup
from blumfeld.coordinator.runtime.decision import NOTHING, Decision

if TYPE_CHECKING:
    from collections.abc import Container, Generator, Iterable, Iterator, Mapping

    from blumfeld.coordinator.runtime.decision import LogRecord, Timers

RETRY_MS = 1_000
"""When to begin anew where a slice could not be written."""

G = TypeVar("G", bound=ModernGroup[Any])
G_contra = TypeVar("G_contra", bound=ModernGroup[Any], contravariant=True)


class Assignments(Protocol[G_contra]):
    """What is different from kind to kind."""

    def spec(self, group: G_contra, members: Mapping[str, Any]) -> GroupSpec:
        """What the assignor is given, if these were the group's members."""
        ...

    def assignor(self, group: G_contra, members: Mapping[str, Any]) -> Assignor:
        """Which assignor they wish for."""
        ...

    def target_record(self, group_id: str, member_id: str, target: Assignment) -> LogRecord: ...

    def epoch_record(self, group_id: str, epoch: int, now_ms: int) -> LogRecord: ...


class Made(NamedTuple):
    """A target assignment that is not written yet."""

    targets: Mapping[str, Assignment]
    records: list[LogRecord]


class _Work(NamedTuple):
    group: ModernGroup[Any]
    parts: Generator[list[LogRecord], int, None]
    written: list[bool]


class Assigner(Generic[G]):
    """Makes the targets of one kind's groups.

    Args: kind: the first part of its deadlines, ("consumer", "assign", group). assignments: what the kind knows.
    """

    def __init__(self, kind: str, assignments: Assignments[G], timers: Timers) -> None:
        self._kind = kind
        self._assignments = assignments
        self._timers = timers
        self._work: dict[str, _Work] = {}

    def make(self, group: G, epoch: int, members: Mapping[str, Any], now_ms: int) -> Made | None:
        """The target for these members, in that epoch of the group; None: it is made in slices, from now on."""
        if group.group_id in self._work:
            return None
        spec = self._assignments.spec(group, members) if len(members) <= budgets.INLINE_ASSIGNMENT_MEMBERS else None
        if spec is None or sum(spec.partition_counts.values()) > budgets.INLINE_ASSIGNMENT_PARTITIONS:
            self._timers.schedule((self._kind, "assign", group.group_id), 0)
            return None
        targets = at_once(self._assignments.assignor(group, members)(spec))
        changed = self._changed(group, members, targets, members)
        return Made(targets, [*changed, self._assignments.epoch_record(group.group_id, epoch, now_ms)])

    def go_on(self, group: G | None, group_id: str, now_ms: int) -> Decision:
        """The deadline is due: the next slice."""
        work = self._work.pop(group_id, None)
        if group is None or (work is None and group.assignment_epoch >= group.epoch):
            return NOTHING
        if work is None or work.group is not group or not work.written[0]:
            work = _Work(group, self._in_slices(group), [True])
            next(work.parts)
        try:
            records = work.parts.send(now_ms)
        except StopIteration:
            return NOTHING
        self._work[group_id] = work
        deadline = (self._kind, "assign", group_id)
        self._timers.schedule(deadline, RETRY_MS if records else 0)
        if not records:
            return NOTHING
        written = work.written
        written[0] = False

        def go_on() -> Decision:
            written[0] = True
            self._timers.schedule(deadline, 0)
            return NOTHING

        return Decision(records, then=go_on)

    def _in_slices(self, group: G) -> Generator[list[LogRecord], int, None]:
        """Records to write, or none for a pause; is sent the time."""
        yield []
        epoch, members = group.epoch, dict(group.members)
        parts: list[GroupSpec] = []
        for some in _portions(members, budgets.ASSIGNMENT_MEMBERS):
            parts.append(self._assignments.spec(group, some))
            yield []
        spec = _joined(parts)
        assigning = self._assignments.assignor(group, members)(spec)
        while True:
            try:
                next(assigning)
            except StopIteration as done:
                targets: Mapping[str, Assignment] = done.value
                break
            yield []
        now_ms = yield []
        records: list[LogRecord] = []
        for record in self._changed(group, members, targets, group.members):
            records.append(record)
            if len(records) == budgets.ASSIGNMENT_RECORDS:
                now_ms = yield records
                records = []
        if group.epoch == epoch and group.members.keys() != members.keys():
            return  # somebody has taken a static member's place meanwhile: the next heartbeat begins anew
        yield [*records, self._assignments.epoch_record(group.group_id, epoch, now_ms)]

    def _changed(
        self, group: G, members: Iterable[str], targets: Mapping[str, Assignment], present: Container[str]
    ) -> Iterator[LogRecord]:
        """Records of those targets that are new. Who has left meanwhile has none."""
        for member_id in members:
            target = targets.get(member_id, NO_PARTITIONS)
            if group.targets.get(member_id) != target and member_id in present:
                yield self._assignments.target_record(group.group_id, member_id, target)


def _portions(members: Mapping[str, Any], size: int) -> Iterator[dict[str, Any]]:
    items = iter(members.items())
    while some := dict(islice(items, size)):
        yield some


def _joined(parts: list[GroupSpec]) -> GroupSpec:
    """One group's members, looked at portion by portion."""
    members = {member_id: member for part in parts for member_id, member in part.members.items()}
    counts = {topic_id: count for part in parts for topic_id, count in part.partition_counts.items()}
    firsts = [next(iter(part.members.values())).topic_ids for part in parts]
    are_alike = all(part.all_subscribe_alike for part in parts) and all(first == firsts[0] for first in firsts)
    return GroupSpec(members, counts, are_alike)
