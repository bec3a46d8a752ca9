"""Groups broken on purpose: if the simulation does not notice, it is the simulation that is broken."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from blumfeld.coordinator.group.consumer import reconciling
from blumfeld.coordinator.group.consumer.group import ConsumerGroup
from blumfeld.coordinator.group.consumer.groups import ConsumerGroups
from blumfeld.coordinator.group.consumer.membership import Membership
from blumfeld.coordinator.group.modern.assigning import Assigner
from blumfeld.coordinator.group.modern.group import ModernGroup
from blumfeld.coordinator.group.streams.group import StreamsGroup
from blumfeld.coordinator.runtime.decision import NOTHING, Decision
from blumfeld.protocol.errors import ErrorCode
from tests.sim.transactions.plants import Patcher


def give_partitions_before_they_are_free(patch: Patcher) -> None:
    """A member gets its target at once, whoever still has it."""
    patch.setattr(ConsumerGroup, "is_held", lambda self, topic_id, partition: False)


def take_revocation_for_granted(patch: Patcher) -> None:
    """What a member is asked to give up counts as given up."""
    patch.setattr(reconciling, "_has_any", lambda held, revoking: False)


def let_anybody_commit(patch: Patcher) -> None:
    """Offsets are taken from members of any epoch, and from those that are out."""
    patch.setattr(ConsumerGroup, "commit_refusal", lambda *_, **__: ErrorCode.NONE)


def forget_sessions_when_the_coordinator_moves(patch: Patcher) -> None:
    """A new coordinator waits for ever for members that are gone."""
    patch.setattr(ConsumerGroups, "on_loaded", lambda self, now_ms: None)


def keep_the_target_when_somebody_leaves(patch: Patcher) -> None:
    """A member that is out takes its partitions with it."""

    def removal(self: Membership, group: ConsumerGroup, members: Any) -> Any:
        return original(self, group, members)[:-1]

    original = Membership.removal
    patch.setattr(Membership, "removal", removal)


def never_look_at_topics_again(patch: Patcher) -> None:
    """Topics that grow are not noticed."""
    patch.setattr(ModernGroup, "look_at_metadata", lambda self: None)


def never_assign_without_a_heartbeat(patch: Patcher) -> None:
    """Classic members that are left alone wait for a target that nobody makes."""

    def go_on(self: Assigner[Any], *_: Any) -> Decision:
        return NOTHING

    patch.setattr(Assigner, "go_on", go_on)


def give_tasks_before_they_are_free(patch: Patcher) -> None:
    """A thread gets an active task that another one still has."""
    patch.setattr(StreamsGroup, "is_active_elsewhere", lambda *_: False)


def let_threads_share_a_task(patch: Patcher) -> None:
    """A copy comes to a process whose other thread still has the task."""
    patch.setattr(StreamsGroup, "is_in_process", lambda *_: False)


PLANTS: dict[Callable[[Patcher], None], int] = {
    give_partitions_before_they_are_free: 0,
    take_revocation_for_granted: 3,
    let_anybody_commit: 3,
    forget_sessions_when_the_coordinator_moves: 3,
    keep_the_target_when_somebody_leaves: 13,
    never_look_at_topics_again: 2,
    never_assign_without_a_heartbeat: 8,
    give_tasks_before_they_are_free: 10,
    let_threads_share_a_task: 10,
}
"""And a seed that notices each. What changes the order of events may have others do so."""
