"""The streams group records of Apache Kafka 4.4 (key types 17 and 19 to 23)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.records import record, tombstone
from blumfeld.protocol.messages.offsets_log import (
    StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey,
    StreamsGroupMemberMetadataValue,
    StreamsGroupMetadataKey,
    StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue,
    StreamsGroupTopologyKey,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.coordinator.group.streams.member import StreamsMember
    from blumfeld.coordinator.group.streams.tasks import ActiveTasks, Target, Tasks
    from blumfeld.coordinator.group.streams.topology import Topology
    from blumfeld.coordinator.runtime.decision import LogRecord

_VERSION = 0
_TargetTasks = StreamsGroupTargetAssignmentMemberValue.TaskIds
_OwnedTasks = StreamsGroupCurrentMemberAssignmentValue.TaskIds


def group_epoch(
    group_id: str,
    epoch: int,
    metadata_hash: int,
    validated_epoch: int,
    configs: Mapping[str, str],
    description_epochs: tuple[int, int] = (-1, -1),
) -> LogRecord:
    """Return the group metadata record. `configs` must be sorted by key."""
    value = StreamsGroupMetadataValue(
        epoch=epoch,
        metadata_hash=metadata_hash,
        validated_topology_epoch=validated_epoch,
        last_assignment_configs=[
            StreamsGroupMetadataValue.LastAssignmentConfig(key=key, value=text) for key, text in configs.items()
        ],
        stored_description_topology_epoch=description_epochs[0],
        failed_description_topology_epoch=description_epochs[1],
    )
    return record(StreamsGroupMetadataKey(group_id=group_id), value, _VERSION)


def group_tombstone(group_id: str) -> LogRecord:
    return tombstone(StreamsGroupMetadataKey(group_id=group_id))


def topology(group_id: str, topology: Topology) -> LogRecord:
    """Return the topology record of a group."""
    return record(StreamsGroupTopologyKey(group_id=group_id), topology.value, _VERSION)


def topology_tombstone(group_id: str) -> LogRecord:
    return tombstone(StreamsGroupTopologyKey(group_id=group_id))


def member(group_id: str, member: StreamsMember) -> LogRecord:
    """Return the metadata record of a member."""
    endpoint = member.endpoint
    value = StreamsGroupMemberMetadataValue(
        instance_id=member.instance_id,
        rack_id=member.rack_id,
        client_id=member.client_id,
        client_host=member.client_host,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        topology_epoch=member.topology_epoch,
        process_id=member.process_id,
        user_endpoint=None
        if endpoint is None
        else StreamsGroupMemberMetadataValue.Endpoint(host=endpoint.host, port=endpoint.port),
        client_tags=[StreamsGroupMemberMetadataValue.KeyValue(key=key, value=text) for key, text in member.client_tags],
    )
    return record(StreamsGroupMemberMetadataKey(group_id=group_id, member_id=member.member_id), value, _VERSION)


def target(group_id: str, member_id: str, target: Target) -> LogRecord:
    """Return the target assignment record of a member."""

    def ids(tasks: Tasks) -> list[_TargetTasks]:
        return [_TargetTasks(subtopology_id=name, partitions=list(partitions)) for name, partitions in tasks.items()]

    value = StreamsGroupTargetAssignmentMemberValue(
        active_tasks=ids(target.active), standby_tasks=ids(target.standby), warmup_tasks=ids(target.warmup)
    )
    return record(StreamsGroupTargetAssignmentMemberKey(group_id=group_id, member_id=member_id), value, _VERSION)


def target_epoch(group_id: str, epoch: int, timestamp_ms: int) -> LogRecord:
    """Return the record with the group epoch for which the target assignment was computed."""
    value = StreamsGroupTargetAssignmentMetadataValue(assignment_epoch=epoch, assignment_timestamp=timestamp_ms)
    return record(StreamsGroupTargetAssignmentMetadataKey(group_id=group_id), value, _VERSION)


def current(group_id: str, member: StreamsMember) -> LogRecord:
    """Return the current assignment record of a member."""
    owned, revoking = member.owned, member.revoking
    value = StreamsGroupCurrentMemberAssignmentValue(
        member_epoch=member.member_epoch,
        previous_member_epoch=member.previous_epoch,
        state=member.state,
        active_tasks=_active(owned.active),
        standby_tasks=_others(owned.standby),
        warmup_tasks=_others(owned.warmup),
        active_tasks_pending_revocation=_active(revoking.active),
        standby_tasks_pending_revocation=_others(revoking.standby),
        warmup_tasks_pending_revocation=_others(revoking.warmup),
    )
    key = StreamsGroupCurrentMemberAssignmentKey(group_id=group_id, member_id=member.member_id)
    return record(key, value, _VERSION)


def _active(tasks: ActiveTasks) -> list[_OwnedTasks]:
    return [
        _OwnedTasks(subtopology_id=name, partitions=list(epochs), assignment_epochs=list(epochs.values()))
        for name, epochs in tasks.items()
    ]


def _others(tasks: Tasks) -> list[_OwnedTasks]:
    return [_OwnedTasks(subtopology_id=name, partitions=list(partitions)) for name, partitions in tasks.items()]
