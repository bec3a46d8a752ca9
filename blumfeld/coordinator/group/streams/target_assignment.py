"""The adapter between streams groups and the shared `TargetAssignmentBuilder`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.config.values import split_list
from blumfeld.coordinator.group.modern.assignors.spec import GroupSpec, MemberSpec
from blumfeld.coordinator.group.streams import records
from blumfeld.coordinator.group.streams.assignor import StreamsMemberSpec, TaskSpec, assign
from blumfeld.coordinator.group.streams.tasks import NOTHING

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping

    from blumfeld.coordinator.group.modern.assignors.spec import Assignor
    from blumfeld.coordinator.group.modern.kind import GroupShardState
    from blumfeld.coordinator.group.streams.group import StreamsGroup
    from blumfeld.coordinator.group.streams.member import StreamsMember
    from blumfeld.coordinator.runtime.decision import LogRecord

STANDBYS = "num.standby.replicas"
RACK_TAGS = "rack.aware.assignment.tags"
TASK_COST = 3
"""The work of assigning one streams task, relative to assigning one partition.

It is used to decide whether an assignment is small enough to be computed during the heartbeat.
"""


class Assignments:
    """Supplies the assignor input and builds the target assignment records of streams groups.

    The assignments of these groups hold tasks instead of partitions.
    """

    def __init__(self, shard: GroupShardState) -> None:
        self._shard = shard

    def configs(self, group_id: str) -> dict[str, str]:
        """Return the group's assignment configs. A change to them triggers a new assignment."""
        configs = {STANDBYS: str(self._shard.setting(group_id, f"streams.{STANDBYS}"))}
        override = self._shard.metadata.configs(group_id).get(f"streams.{RACK_TAGS}")
        tags = self._shard.config.streams_rack_aware_tags if override is None else split_list(override)
        if tags:
            configs[RACK_TAGS] = ",".join(tags)
        return configs

    def spec(self, group: StreamsGroup, members: Mapping[str, StreamsMember]) -> GroupSpec:
        """Return a placeholder `GroupSpec` that only indicates how expensive this group's assignment is to compute.

        The placeholder's partition counts are proportional to the number of tasks. `TargetAssignmentBuilder` uses those
        counts to decide whether to compute the assignment in the background. The streams assignor ignores the
        placeholder and reads its input from the group.
        """
        counts = {} if group.configured is None else group.configured.task_counts
        cost = TASK_COST * (1 + int(self.configs(group.group_id)[STANDBYS]))
        sizes = {name.encode(): count * cost for name, count in counts.items()}
        return GroupSpec(dict.fromkeys(members, MemberSpec((), {})), sizes, is_homogeneous=True)

    def assignor(self, group: StreamsGroup, members: Mapping[str, StreamsMember]) -> Assignor:
        """Return the sticky assignor.

        If a topic of the topology is missing or has the wrong partition count, return an assignor that assigns nothing.
        """
        configured = group.configured
        if configured is None or not configured.is_ready or not members:
            return _assign_nothing
        work = TaskSpec(configured.task_counts, configured.stateful, int(self.configs(group.group_id)[STANDBYS]))
        workers = {
            member_id: StreamsMemberSpec(member.process_id, member.owned.without_epochs())
            for member_id, member in members.items()
        }

        def assign_tasks(_: GroupSpec) -> Generator[None, None, Any]:
            return assign(work, workers)

        return assign_tasks

    def target_record(self, group_id: str, member_id: str, target: Any) -> LogRecord:
        return records.target(group_id, member_id, target)

    def epoch_record(self, group_id: str, epoch: int, now_ms: int) -> LogRecord:
        return records.target_epoch(group_id, epoch, now_ms)


def _assign_nothing(spec: GroupSpec) -> Generator[None, None, Any]:
    yield
    return dict.fromkeys(spec.members, NOTHING)
