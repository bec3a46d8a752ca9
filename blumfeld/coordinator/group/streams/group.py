"""The state of a streams group: its topology, its members and their tasks.

The persisted state is built by replaying records with key types 17 and 19 to 23. The following are not persisted: the
result of matching the topology against the cluster's topics, a member's request to shut down the application, the
members' task offsets, and the epoch of the interactive query endpoints.

A group is Empty without members, NotReady until its topics are valid, Assigning while its target assignment is out of
date, Reconciling until every member has reached its target, and then Stable.

Invariant: `active` and `standby_owners` map each task that is assigned or pending revocation to its members.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, ClassVar, cast

from blumfeld.coordinator.group.modern.group import ModernGroup, Replays
from blumfeld.coordinator.group.streams import records
from blumfeld.coordinator.group.streams.member import StreamsMember
from blumfeld.coordinator.group.streams.tasks import NOTHING, Target, tasks
from blumfeld.coordinator.group.streams.topology import Topology
from blumfeld.protocol.messages import offsets_log as log

if TYPE_CHECKING:
    from blumfeld.coordinator.group.modern.group import Assignment
    from blumfeld.coordinator.group.streams.topics import ConfiguredTopology
    from blumfeld.coordinator.runtime.decision import LogRecord
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
    from blumfeld.protocol.messages.streams_group_heartbeat import (
        StreamsGroupHeartbeatRequest,
        StreamsGroupHeartbeatResponse,
    )

FIRST_ASSIGNMENT_EPOCH = 1
"""The assignment epoch of a group that has never had a target assignment."""


class StreamsGroup(ModernGroup[StreamsMember]):
    """A streams group (KIP-1071), whose members are assigned tasks instead of partitions.

    Use `target_of` to read a member's target assignment.
    """

    KIND = "streams"
    PROTOCOL_TYPE = "streams"
    MAY_BECOME_CLASSIC = True

    def __init__(self, group_id: str) -> None:
        super().__init__(group_id)
        self.assignment_epoch = FIRST_ASSIGNMENT_EPOCH
        self.topology: Topology | None = None
        self.validated_epoch = -1
        """The topology epoch for which all topics were found to be valid, or -1."""
        self.assigned_configs: Mapping[str, str] = {}
        """The assignment configs as of the current group epoch."""
        self.description_epochs = (-1, -1)
        """The topology epochs that Apache Kafka's topology description plugin stored and rejected, kept unchanged."""
        self.task_offsets: dict[str, list[StreamsGroupHeartbeatRequest.TaskOffset]] = {}
        self.task_end_offsets: dict[str, list[StreamsGroupHeartbeatRequest.TaskOffset]] = {}
        """The changelog positions and end offsets that each member last reported."""
        self.active: dict[tuple[str, int], str] = {}
        self.standby_owners: dict[tuple[str, int], set[str]] = {}
        """The members that have each task as a standby or warm-up task."""
        self.configured: ConfiguredTopology | None = None
        """The topology matched against the cluster's topics, or None if that has not been computed yet."""
        self.shutdown_requested_by: str | None = None
        self.endpoint_epoch = 0
        self.endpoints: dict[str, StreamsGroupHeartbeatResponse.EndpointToPartitions] = {}
        """The cached endpoint information of each member."""

    # --- ModernGroup interface ---

    @property
    def state(self) -> str:
        if not self.members:
            return "Empty"
        if self.topology is None or self.topology.epoch != self.validated_epoch:
            return "NotReady"
        if self.epoch > self.assignment_epoch:
            return "Assigning"
        is_stable = all(member.is_reconciled_to(self.assignment_epoch) for member in self.members.values())
        return "Stable" if is_stable else "Reconciling"

    def is_subscribed_to(self, topic: str) -> bool:
        return bool(self.members) and self.topology is not None and topic in self.topology.readers

    def _owned_all_since(self, member: StreamsMember, request: OffsetCommitRequest, epoch: int) -> bool:
        """Return whether the member owns the active task for each partition in an offset commit (KIP-1251).

        The commit may be transactional. Each task must have been assigned to the member in `epoch` or earlier.
        """
        readers = {} if self.topology is None else self.topology.readers
        for topic in request.topics:
            name = readers.get(topic.name, "")
            owned, revoking = member.owned.active.get(name, {}), member.revoking.active.get(name, {})
            for partition in topic.partitions:
                assigned_epoch = owned.get(partition.partition_index, revoking.get(partition.partition_index))
                if assigned_epoch is None or epoch < assigned_epoch:
                    return False
        return True

    def _last_tombstones(self) -> Iterator[LogRecord]:
        yield records.group_tombstone(self.group_id)
        yield records.topology_tombstone(self.group_id)

    def durable_state(self) -> object:
        topology = None if self.topology is None else self.topology.value
        return (
            super().durable_state(),
            topology,
            self.validated_epoch,
            self.assigned_configs,
            self.description_epochs,
            self.active,
            self.standby_owners,
        )

    # --- Queries ---

    def new_member(self, member_id: str) -> StreamsMember:
        return StreamsMember(member_id)

    def target_of(self, member_id: str) -> Target:
        """Return a member's target assignment."""
        return cast("Target", self.targets.get(member_id, NOTHING))

    def static_member(self, instance_id: str | None) -> StreamsMember | None:
        """Return the static member with this instance ID, or None."""
        if instance_id is None:
            return None
        return next((member for member in self.members.values() if member.instance_id == instance_id), None)

    def inherited_target(self, member: StreamsMember) -> Target:
        """Return a member's target assignment, or that of the static member that it is about to replace."""
        replaced = None if member.member_id in self.members else self.static_member(member.instance_id)
        return self.target_of((replaced or member).member_id)

    def is_active_elsewhere(self, subtopology: str, partition: int, member: StreamsMember) -> bool:
        """Return whether another member has the task as an active task."""
        return self.active.get((subtopology, partition), member.member_id) != member.member_id

    def is_in_process(self, subtopology: str, partition: int, member: StreamsMember) -> bool:
        """Return whether another member of the same Kafka Streams process has the task.

        Active, standby and warm-up tasks all count.
        """
        task, own_id = (subtopology, partition), member.member_id
        owner = self.active.get(task, own_id)
        if owner != own_id and self.members[owner].process_id == member.process_id:
            return True
        owners = self.standby_owners.get(task)
        return owners is not None and any(
            self.members[owner].process_id == member.process_id for owner in owners if owner != own_id
        )

    # --- Replay ---

    def put_member(self, member: StreamsMember) -> StreamsMember | None:
        before = super().put_member(member)
        self._release(before)
        for owned in (member.owned, member.revoking):
            for name, partitions in owned.active.items():
                self.active.update(((name, partition), member.member_id) for partition in partitions)
            for replica_tasks in (owned.standby, owned.warmup):
                for name, indexes in replica_tasks.items():
                    for partition in indexes:
                        self.standby_owners.setdefault((name, partition), set()).add(member.member_id)
        return before

    def remove_member(self, member_id: str) -> StreamsMember | None:
        member = super().remove_member(member_id)
        self._release(member)
        self.task_offsets.pop(member_id, None)
        self.task_end_offsets.pop(member_id, None)
        if not self.members:
            self.shutdown_requested_by = None
        return member

    def _release(self, member: StreamsMember | None) -> None:
        """Remove a member from the task ownership indexes."""
        if member is None:
            return
        self.endpoints.pop(member.member_id, None)
        for owned in (member.owned, member.revoking):
            for name, partitions in owned.active.items():
                for partition in partitions:
                    if self.active.get((name, partition)) == member.member_id:
                        del self.active[name, partition]
            for replica_tasks in (owned.standby, owned.warmup):
                for name, indexes in replica_tasks.items():
                    for partition in indexes:
                        owners = self.standby_owners.get((name, partition), set())
                        owners.discard(member.member_id)
                        if not owners:
                            self.standby_owners.pop((name, partition), None)

    def _replay_epoch(self, _: log.StreamsGroupMetadataKey, value: log.StreamsGroupMetadataValue | None) -> None:
        assert value is not None, "group tombstones are handled by ModernGroups.replay"
        self.epoch = value.epoch
        self.metadata_hash = value.metadata_hash
        self.validated_epoch = value.validated_topology_epoch
        self.assigned_configs = {config.key: config.value for config in value.last_assignment_configs or ()}
        self.description_epochs = value.stored_description_topology_epoch, value.failed_description_topology_epoch

    def _replay_topology(self, _: log.StreamsGroupTopologyKey, value: log.StreamsGroupTopologyValue | None) -> None:
        self.topology = None if value is None else Topology(value)
        self.configured = None

    def _replay_target(
        self,
        key: log.StreamsGroupTargetAssignmentMemberKey,
        value: log.StreamsGroupTargetAssignmentMemberValue | None,
    ) -> None:
        if value is None:
            self.remove_target(key.member_id)
        else:
            target = Target(tasks(value.active_tasks), tasks(value.standby_tasks), tasks(value.warmup_tasks))
            self.put_target(key.member_id, cast("Assignment", target))

    GROUP_KEY = log.StreamsGroupMetadataKey
    MEMBER_KEY = log.StreamsGroupMemberMetadataKey
    CURRENT_KEY = log.StreamsGroupCurrentMemberAssignmentKey
    TARGET_KEY = log.StreamsGroupTargetAssignmentMemberKey
    TARGET_EPOCH_KEY = log.StreamsGroupTargetAssignmentMetadataKey
    REPLAY: ClassVar[Replays] = {
        log.StreamsGroupMetadataKey: _replay_epoch,
        log.StreamsGroupTopologyKey: _replay_topology,
        log.StreamsGroupMemberMetadataKey: ModernGroup.replay_member,
        log.StreamsGroupTargetAssignmentMetadataKey: ModernGroup.replay_target_epoch,
        log.StreamsGroupTargetAssignmentMemberKey: _replay_target,
        log.StreamsGroupCurrentMemberAssignmentKey: ModernGroup.replay_current,
    }
