"""The immutable state of a streams group member, which is one thread of a Kafka Streams application."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.coordinator.group.streams.tasks import NOTHING_OWNED, ActiveTasks, Owned, tasks

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.protocol.messages.offsets_log import (
        StreamsGroupCurrentMemberAssignmentValue,
        StreamsGroupMemberMetadataValue,
    )

JOINING_EPOCH = 0
LEAVING_EPOCH = -1
STATIC_LEAVING_EPOCH = -2


class MemberState(IntEnum):
    """The reconciliation state of a member. The values are Kafka's and differ from those of consumer groups."""

    STABLE = 1
    UNREVOKED_TASKS = 2
    """The member must revoke tasks and acknowledge the revocation."""
    UNRELEASED_TASKS = 3
    """The member is waiting for tasks that other members have not yet revoked."""
    UNKNOWN = 127
    """A state that a newer release wrote."""


_STATES = {int(state): state for state in MemberState}


class Endpoint(NamedTuple):
    """The address at which a member's application serves interactive queries."""

    host: str
    port: int


class StreamsMember(NamedTuple):
    """A streams group member."""

    member_id: str
    member_epoch: int = 0
    previous_epoch: int = 0
    state: MemberState = MemberState.STABLE
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    client_id: str = ""
    client_host: str = ""
    topology_epoch: int = -1
    process_id: str = ""
    """The ID of the member's process. Two threads of one process never get the same task."""
    endpoint: Endpoint | None = None
    client_tags: tuple[tuple[str, str], ...] = ()
    """The client tags, sorted by key."""
    owned: Owned = NOTHING_OWNED
    revoking: Owned = NOTHING_OWNED
    """The tasks whose revocation the member has not yet acknowledged."""

    @property
    def subscribed_topics(self) -> tuple[str, ...]:
        """An empty tuple, because the group's topology determines the source topics."""
        return ()

    def is_reconciled_to(self, assignment_epoch: int) -> bool:
        """Return whether the member has reached the target assignment of the given epoch."""
        return self.state is MemberState.STABLE and self.member_epoch == assignment_epoch

    def moved_to(self, epoch: int, state: MemberState, owned: Owned, revoking: Owned = NOTHING_OWNED) -> StreamsMember:
        """Return a copy of the member with an updated reconciliation state and tasks."""
        return self._replace(
            member_epoch=epoch, previous_epoch=self.member_epoch, state=state, owned=owned, revoking=revoking
        )

    def left_temporarily(self) -> StreamsMember:
        """Return a static member that has left and keeps its tasks for the member that will replace it."""
        active = {name: dict.fromkeys(epochs, 0) for name, epochs in self.owned.active.items()}
        return self._replace(
            member_epoch=STATIC_LEAVING_EPOCH,
            state=MemberState.STABLE,
            owned=self.owned._replace(active=active),
            revoking=NOTHING_OWNED,
        )

    # --- Records ---

    def with_metadata(self, value: StreamsGroupMemberMetadataValue) -> StreamsMember:
        """Return a copy of the member with the fields of a member metadata record."""
        endpoint = value.user_endpoint
        return self._replace(
            instance_id=value.instance_id,
            rack_id=value.rack_id,
            rebalance_timeout_ms=value.rebalance_timeout_ms,
            client_id=value.client_id,
            client_host=value.client_host,
            topology_epoch=value.topology_epoch,
            process_id=value.process_id,
            endpoint=None if endpoint is None else Endpoint(endpoint.host, endpoint.port),
            client_tags=tuple(sorted({tag.key: tag.value for tag in value.client_tags}.items())),
        )

    def with_assignment(self, value: StreamsGroupCurrentMemberAssignmentValue | None) -> StreamsMember:
        """Return a copy of the member updated from a current assignment record.

        If `value` is None (a tombstone), the copy has no assignment.
        """
        if value is None:
            return self._replace(member_epoch=-1, previous_epoch=-1, owned=NOTHING_OWNED, revoking=NOTHING_OWNED)
        return self._replace(
            member_epoch=value.member_epoch,
            previous_epoch=value.previous_member_epoch,
            state=_STATES.get(value.state, MemberState.UNKNOWN),
            owned=Owned(
                _active(value.active_tasks, value.member_epoch), tasks(value.standby_tasks), tasks(value.warmup_tasks)
            ),
            revoking=Owned(
                _active(value.active_tasks_pending_revocation, value.member_epoch),
                tasks(value.standby_tasks_pending_revocation),
                tasks(value.warmup_tasks_pending_revocation),
            ),
        )


def _active(ids: Iterable[StreamsGroupCurrentMemberAssignmentValue.TaskIds], member_epoch: int) -> ActiveTasks:
    """Read a member's active tasks and their assignment epochs from a current assignment record.

    Older records have no assignment epochs. In that case, each task gets `member_epoch`.
    """
    active = {}
    for task_ids in sorted(ids, key=lambda task_ids: task_ids.subtopology_id):
        epochs = task_ids.assignment_epochs
        if epochs is None or len(epochs) != len(task_ids.partitions):
            epochs = [member_epoch] * len(task_ids.partitions)
        if task_ids.partitions:
            active[task_ids.subtopology_id] = dict(sorted(zip(task_ids.partitions, epochs, strict=True)))
    return active
