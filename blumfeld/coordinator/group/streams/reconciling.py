"""Reconcile a streams member's tasks with its target assignment, one step per heartbeat.

A member first revokes the tasks that are not in its target (UnrevokedTasks). After it acknowledges the revocation, it
gets the target epoch and the tasks that are free. It gets the rest as other members revoke them (UnreleasedTasks), and
is then Stable.

An active task is free if no other member has it as an active task. In addition, a member never gets a task that another
thread of its process has in any role, because the threads share the task's state directory.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

from blumfeld.coordinator.group.modern.refusing import Refused
from blumfeld.coordinator.group.streams.member import MemberState, StreamsMember
from blumfeld.coordinator.group.streams.tasks import NOTHING, ActiveTasks, Owned, Target, Tasks, ordered
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping


class Holders(Protocol):
    """The current owners of tasks, including members that still have to revoke them."""

    def is_active_elsewhere(self, subtopology: str, partition: int, member: StreamsMember) -> bool:
        """Return whether another member has the task as an active task."""
        ...

    def is_in_process(self, subtopology: str, partition: int, member: StreamsMember) -> bool:
        """Return whether another member of the same process has the task in any role."""
        ...


class _Difference(NamedTuple):
    keeps: dict[str, list[int]]
    gives_up: dict[str, list[int]]
    gets: dict[str, list[int]]
    waits: bool
    """Whether some target tasks are not free yet."""


def reconciled(
    member: StreamsMember, epoch: int, target: Target, holders: Holders, held: Target | None
) -> StreamsMember:
    """Return the member after the next reconciliation step, or unchanged if no step is possible.

    `reported` holds the tasks that the member reports owning, or None if the heartbeat omits them.
    """
    if member.is_reconciled_to(epoch):
        return member
    if member.state is MemberState.UNREVOKED_TASKS:
        if held is None or held.has_any_of(member.revoking):
            return member
        return _next_step(member, member.member_epoch + 1, epoch, target, holders, held)
    if member.state is MemberState.UNKNOWN:
        if held is None or held != NOTHING:
            raise Refused(
                ErrorCode.FENCED_MEMBER_EPOCH,
                "The member is in a state that this broker does not support. The member must revoke all "
                "its tasks and rejoin.",
            )
        return _next_step(member, epoch, epoch, target, holders, held)
    return _next_step(member, member.member_epoch, epoch, target, holders, held)


def _next_step(
    member: StreamsMember, own_epoch: int, epoch: int, target: Target, holders: Holders, held: Target | None
) -> StreamsMember:
    owned = member.owned

    def is_in_process(name: str, partition: int) -> bool:
        return holders.is_in_process(name, partition, member)

    def is_taken(name: str, partition: int) -> bool:
        return holders.is_active_elsewhere(name, partition, member) or is_in_process(name, partition)

    active = _difference(owned.active, target.active, is_taken)
    standby = _difference(owned.standby, target.standby, is_in_process)
    warmup = _difference(owned.warmup, target.warmup, is_in_process)
    keeps = Owned(
        {name: {p: owned.active[name][p] for p in some} for name, some in active.keeps.items()},
        ordered(standby.keeps),
        ordered(warmup.keeps),
    )
    gives_up = Owned(
        {name: {p: owned.active[name][p] for p in some} for name, some in active.gives_up.items()},
        ordered(standby.gives_up),
        ordered(warmup.gives_up),
    )
    if not gives_up.is_empty and (held is None or held.has_any_of(gives_up)):
        return member.moved_to(own_epoch, MemberState.UNREVOKED_TASKS, keeps, gives_up)
    waits = active.waits or standby.waits or warmup.waits
    has = Owned(
        _joined_active(keeps.active, active.gets, epoch),
        _joined(keeps.standby, standby.gets),
        _joined(keeps.warmup, warmup.gets),
    )
    return member.moved_to(epoch, MemberState.UNRELEASED_TASKS if waits else MemberState.STABLE, has)


def _difference(owned: Mapping[str, Iterable[int]], target: Tasks, is_taken: Callable[[str, int], bool]) -> _Difference:
    keeps: dict[str, list[int]] = {}
    gives_up: dict[str, list[int]] = {}
    gets: dict[str, list[int]] = {}
    waits = False
    for name in sorted({*owned, *target}):
        has, wanted = frozenset(owned.get(name, ())), frozenset(target.get(name, ()))
        if has & wanted:
            keeps[name] = sorted(has & wanted)
        if has - wanted:
            gives_up[name] = sorted(has - wanted)
        free = [partition for partition in sorted(wanted - has) if not is_taken(name, partition)]
        waits = waits or len(free) < len(wanted - has)
        if free:
            gets[name] = free
    return _Difference(keeps, gives_up, gets, waits)


def _joined_active(keeps: ActiveTasks, gets: Mapping[str, list[int]], epoch: int) -> ActiveTasks:
    """Merge kept and new active tasks. The new tasks get `epoch` as their assignment epoch."""
    return {
        name: dict(sorted((*keeps.get(name, {}).items(), *((p, epoch) for p in gets.get(name, ())))))
        for name in sorted({*keeps, *gets})
    }


def _joined(keeps: Tasks, gets: Mapping[str, list[int]]) -> Tasks:
    return ordered({name: (*keeps.get(name, ()), *gets.get(name, ())) for name in {*keeps, *gets}})
