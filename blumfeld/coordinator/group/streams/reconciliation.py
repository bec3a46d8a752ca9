"""Reconcile a streams member's tasks with its target assignment, one step per heartbeat.

A member first revokes the tasks that are not in its target (UnrevokedTasks). After it acknowledges the revocation, it
gets the target epoch and each target task that is available. It then waits until other members have revoked its
remaining target tasks (UnreleasedTasks). Once it has all of its target tasks, it is Stable.

An active task that stays with its member as a standby gets that role in the response that revokes it. Kafka Streams
then keeps the task's state stores open.

A member cannot get an active task while another member has it as an active task. In addition, a member never gets a
task that another thread of its process has in any role, because the threads share the task's state directory.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.streams.member import MemberState, StreamsMember
from blumfeld.coordinator.group.streams.tasks import NOTHING, ActiveTasks, Owned, Target, Tasks, ordered
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping


class TaskOwners(Protocol):
    """The current owners of tasks, including members that still have to revoke them."""

    def is_active_elsewhere(self, subtopology: str, partition: int, member: StreamsMember) -> bool:
        """Return whether another member has the task as an active task."""
        ...

    def is_in_process(self, subtopology: str, partition: int, member: StreamsMember) -> bool:
        """Return whether another member of the same Kafka Streams process has the task.

        Active, standby and warm-up tasks all count.
        """
        ...


class _Difference(NamedTuple):
    kept: dict[str, list[int]]
    revoked: dict[str, list[int]]
    added: dict[str, list[int]]
    has_unreleased: bool
    """Whether some tasks of the target assignment are still owned by other members."""


def reconciled(
    member: StreamsMember, epoch: int, target: Target, owners: TaskOwners, reported: Target | None
) -> StreamsMember:
    """Return the member after the next reconciliation step, or unchanged if no step is possible.

    `reported` holds the tasks that the member reports owning, or None if the heartbeat omits them.
    """
    if member.is_reconciled_to(epoch):
        return member
    if member.state is MemberState.UNREVOKED_TASKS:
        if reported is None or reported.has_any_of(member.revoking):
            return member
        return _next_step(member, member.member_epoch + 1, epoch, target, owners, reported)
    if member.state is MemberState.UNKNOWN:
        if reported is None or reported != NOTHING:
            raise RequestRejected(
                ErrorCode.FENCED_MEMBER_EPOCH,
                "The member is in a state that this broker does not support. The member must revoke all "
                "its tasks and rejoin.",
            )
        return _next_step(member, epoch, epoch, target, owners, reported)
    return _next_step(member, member.member_epoch, epoch, target, owners, reported)


def _next_step(
    member: StreamsMember, own_epoch: int, epoch: int, target: Target, owners: TaskOwners, reported: Target | None
) -> StreamsMember:
    owned = member.owned

    def is_in_process(name: str, partition: int) -> bool:
        return owners.is_in_process(name, partition, member)

    def is_taken(name: str, partition: int) -> bool:
        return owners.is_active_elsewhere(name, partition, member) or is_in_process(name, partition)

    active = _difference(owned.active, target.active, is_taken)
    standby = _difference(owned.standby, target.standby, is_in_process)
    warmup = _difference(owned.warmup, target.warmup, is_in_process)
    kept = Owned(
        {name: {p: owned.active[name][p] for p in indexes} for name, indexes in active.kept.items()},
        ordered(standby.kept),
        ordered(warmup.kept),
    )
    revoked = Owned(
        {name: {p: owned.active[name][p] for p in indexes} for name, indexes in active.revoked.items()},
        ordered(standby.revoked),
        ordered(warmup.revoked),
    )
    if not revoked.is_empty and (reported is None or reported.has_any_of(revoked)):
        demoted = {
            name: [p for p in indexes if p in revoked.active.get(name, ())] for name, indexes in standby.added.items()
        }
        kept = kept._replace(standby=_merge(kept.standby, demoted))
        return member.moved_to(own_epoch, MemberState.UNREVOKED_TASKS, kept, revoked)
    has_unreleased = active.has_unreleased or standby.has_unreleased or warmup.has_unreleased
    current = Owned(
        _merge_active(kept.active, active.added, epoch),
        _merge(kept.standby, standby.added),
        _merge(kept.warmup, warmup.added),
    )
    return member.moved_to(epoch, MemberState.UNRELEASED_TASKS if has_unreleased else MemberState.STABLE, current)


def _difference(owned: Mapping[str, Iterable[int]], target: Tasks, is_taken: Callable[[str, int], bool]) -> _Difference:
    kept: dict[str, list[int]] = {}
    revoked: dict[str, list[int]] = {}
    added: dict[str, list[int]] = {}
    has_unreleased = False
    for name in sorted({*owned, *target}):
        current, targeted = frozenset(owned.get(name, ())), frozenset(target.get(name, ()))
        if current & targeted:
            kept[name] = sorted(current & targeted)
        if current - targeted:
            revoked[name] = sorted(current - targeted)
        free = [partition for partition in sorted(targeted - current) if not is_taken(name, partition)]
        has_unreleased = has_unreleased or len(free) < len(targeted - current)
        if free:
            added[name] = free
    return _Difference(kept, revoked, added, has_unreleased)


def _merge_active(kept: ActiveTasks, added: Mapping[str, list[int]], epoch: int) -> ActiveTasks:
    """Combine the active tasks that a member keeps with its newly assigned active tasks.

    The new tasks get `epoch` as their assignment epoch.
    """
    return {
        name: dict(sorted((*kept.get(name, {}).items(), *((p, epoch) for p in added.get(name, ())))))
        for name in sorted({*kept, *added})
    }


def _merge(kept: Tasks, added: Mapping[str, list[int]]) -> Tasks:
    return ordered({name: (*kept.get(name, ()), *added.get(name, ())) for name in {*kept, *added}})
