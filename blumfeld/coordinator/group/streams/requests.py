"""Validation of StreamsGroupHeartbeat requests that does not depend on the group's state."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.controller.topic_names import invalid_topic_name, is_internal_topic
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.streams.member import JOINING_EPOCH, STATIC_LEAVING_EPOCH
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest


def check(request: StreamsGroupHeartbeatRequest) -> None:
    """Validate the fields of a StreamsGroupHeartbeat request. Raise RequestRejected if any is invalid."""
    _check_topic_names(request)
    _check_unsupported(request)
    _check_task_offsets(request)
    for name, text in (
        ("MemberId", request.member_id),
        ("GroupId", request.group_id),
        ("InstanceId", request.instance_id),
        ("RackId", request.rack_id),
    ):
        if text is not None and not text.strip():
            raise _invalid(f"{name} must not be empty.")
    tasks = (request.active_tasks, request.standby_tasks, request.warmup_tasks)
    if request.member_epoch == JOINING_EPOCH:
        if request.rebalance_timeout_ms == -1:
            raise _invalid("RebalanceTimeoutMs must be set when a member joins.")
        if any(tasks):
            raise _invalid("ActiveTasks, StandbyTasks and WarmupTasks must be empty when a member joins.")
        if request.topology is None:
            raise _invalid("Topology must be set when a member joins.")
        _check_changelogs(request.topology)
    elif request.topology is not None:
        raise _invalid("Topology may only be set when a member joins.")
    elif request.member_epoch == STATIC_LEAVING_EPOCH and request.instance_id is None:
        raise _invalid("InstanceId must be set when a static member leaves temporarily.")
    elif request.member_epoch < STATIC_LEAVING_EPOCH:
        raise _invalid(f"MemberEpoch {request.member_epoch} is invalid.")
    if None in tasks and tasks != (None, None, None):
        raise _invalid("ActiveTasks, StandbyTasks and WarmupTasks must be either all null or all non-null.")


def _check_topic_names(request: StreamsGroupHeartbeatRequest) -> None:
    for name in sorted(set(_topics(request))):
        if is_internal_topic(name):
            raise _invalid_topology(f"A topology cannot use Kafka's internal topic {name}.")
        reason = invalid_topic_name(name)
        if reason is not None:
            raise _invalid_topology(f"The topology has an invalid topic name {name!r}: {reason}")


def _topics(request: StreamsGroupHeartbeatRequest) -> Iterator[str]:
    for subtopology in () if request.topology is None else request.topology.subtopologies:
        yield from subtopology.source_topics
        yield from subtopology.repartition_sink_topics
        yield from (info.name for info in subtopology.repartition_source_topics)
        yield from (info.name for info in subtopology.state_changelog_topics)


def _check_task_offsets(request: StreamsGroupHeartbeatRequest) -> None:
    for offsets in (request.task_offsets, request.task_end_offsets):
        if offsets and len({(entry.subtopology_id, entry.partition) for entry in offsets}) < len(offsets):
            raise _invalid("TaskOffsets and TaskEndOffsets must list each task at most once.")


def _check_unsupported(request: StreamsGroupHeartbeatRequest) -> None:
    """Raise RequestRejected if a heartbeat has source topic patterns, which Apache Kafka 4.4 also rejects."""
    if request.topology is not None and any(
        subtopology.source_topic_regex for subtopology in request.topology.subtopologies
    ):
        raise _invalid(
            "Streams groups do not support regular expressions for source topics. Use the classic protocol instead."
        )


def _check_changelogs(topology: StreamsGroupHeartbeatRequest.Topology) -> None:
    for subtopology in topology.subtopologies:
        for info in subtopology.state_changelog_topics:
            if info.partitions:
                raise _invalid_topology(
                    f"The topology must not set a partition count for changelog topic {info.name}, because a "
                    "changelog topic has one partition per task."
                )


def _invalid(message: str) -> RequestRejected:
    return RequestRejected(ErrorCode.INVALID_REQUEST, message)


def _invalid_topology(message: str) -> RequestRejected:
    return RequestRejected(ErrorCode.STREAMS_INVALID_TOPOLOGY, message)
