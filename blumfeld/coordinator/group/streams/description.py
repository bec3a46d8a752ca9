"""Build StreamsGroupDescribe results and the interactive query endpoints for heartbeat responses."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_describe import KeyValue, StreamsGroupDescribeResponse
from blumfeld.protocol.messages.streams_group_heartbeat import Endpoint, StreamsGroupHeartbeatResponse

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from blumfeld.coordinator.group.modern.metadata import Metadata
    from blumfeld.coordinator.group.streams.group import StreamsGroup
    from blumfeld.coordinator.group.streams.member import StreamsMember
    from blumfeld.coordinator.group.streams.tasks import Target, Tasks
    from blumfeld.coordinator.group.streams.topology import Subtopology, Topology
    from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest

ASSIGNOR_NAME = "sticky"

_Described = StreamsGroupDescribeResponse.Group
_Member = _Described.Member
_Subtopology = _Described.Topology.Subtopology
_Endpoints = StreamsGroupHeartbeatResponse.EndpointToPartitions


def describe_group(group: StreamsGroup) -> StreamsGroupDescribeResponse.Group:
    """Return the StreamsGroupDescribe result for one group."""
    return _Described(
        error_code=ErrorCode.NONE,
        group_id=group.group_id,
        group_state=group.state,
        group_epoch=group.epoch,
        assignment_epoch=group.assignment_epoch,
        topology=None if group.topology is None else _topology(group, group.topology),
        members=[_member(group, member) for member in group.members.values()],
        assignor_name=ASSIGNOR_NAME,
    )


def describe_error(group_id: str, error: ErrorCode, message: str | None = None) -> StreamsGroupDescribeResponse.Group:
    """Return the StreamsGroupDescribe error result for one group."""
    return _Described(
        error_code=error,
        error_message=message,
        group_id=group_id,
        group_state="",
        group_epoch=0,
        assignment_epoch=0,
        members=[],
    )


def _topology(group: StreamsGroup, topology: Topology) -> _Described.Topology:
    """Convert a topology to its form in a StreamsGroupDescribe response.

    The computed partition counts of internal topics are included only if all topics are ready.
    """
    is_ready = group.configured is not None and group.configured.is_ready
    counts = group.configured.internal_topics if group.configured is not None and is_ready else {}
    subtopologies = [_subtopology(topology.subtopologies[name], counts) for name in sorted(topology.subtopologies)]
    return _Described.Topology(epoch=topology.epoch, subtopologies=subtopologies)


def _subtopology(subtopology: Subtopology, counts: Mapping[str, int]) -> _Subtopology:
    def infos(topics: Iterable[Subtopology.TopicInfo]) -> list[_Subtopology.TopicInfo]:
        return [
            _Subtopology.TopicInfo(
                name=info.name,
                partitions=counts.get(info.name, info.partitions),
                replication_factor=info.replication_factor,
                topic_configs=[KeyValue(key=config.key, value=config.value) for config in info.topic_configs],
            )
            for info in sorted(topics, key=lambda info: info.name)
        ]

    return _Subtopology(
        subtopology_id=subtopology.subtopology_id,
        source_topics=sorted(subtopology.source_topics),
        repartition_sink_topics=sorted(subtopology.repartition_sink_topics),
        state_changelog_topics=infos(subtopology.state_changelog_topics),
        repartition_source_topics=infos(subtopology.repartition_source_topics),
    )


def _member(group: StreamsGroup, member: StreamsMember) -> _Member:
    def offsets(reported: Mapping[str, Iterable[StreamsGroupHeartbeatRequest.TaskOffset]]) -> list[_Member.TaskOffset]:
        entries = sorted((e.subtopology_id, e.partition, e.offset) for e in reported.get(member.member_id, ()))
        return [_Member.TaskOffset(subtopology_id=name, partition=p, offset=offset) for name, p, offset in entries]

    endpoint = member.endpoint
    return _Member(
        member_id=member.member_id,
        member_epoch=member.member_epoch,
        instance_id=member.instance_id,
        rack_id=member.rack_id,
        client_id=member.client_id,
        client_host=member.client_host,
        topology_epoch=member.topology_epoch,
        process_id=member.process_id,
        user_endpoint=None if endpoint is None else _Member.Endpoint(host=endpoint.host, port=endpoint.port),
        client_tags=[KeyValue(key=key, value=value) for key, value in member.client_tags],
        task_offsets=offsets(group.task_offsets),
        task_end_offsets=offsets(group.task_end_offsets),
        assignment=_assignment(member.owned.without_epochs()),
        target_assignment=_assignment(group.target_of(member.member_id)),
        is_classic=False,
    )


def _assignment(target: Target) -> _Member.Assignment:
    def ids(tasks: Tasks) -> list[_Member.Assignment.TaskIds]:
        return [
            _Member.Assignment.TaskIds(subtopology_id=name, partitions=list(partitions))
            for name, partitions in tasks.items()
        ]

    return _Member.Assignment(
        active_tasks=ids(target.active), standby_tasks=ids(target.standby), warmup_tasks=ids(target.warmup)
    )


# --- Interactive queries ---


def endpoints(group: StreamsGroup, topology: Topology, changed: StreamsMember, metadata: Metadata) -> list[_Endpoints]:
    """Return each member's interactive query endpoint with the partitions that the member serves.

    `changed` is the updated state of one member. The result uses it instead of the stored state of that member, or of
    the static member that it replaces.
    """
    results = []
    for member in group.members.values():
        is_replaced = member.instance_id is not None and member.instance_id == changed.instance_id
        if member.endpoint is not None and member.member_id != changed.member_id and not is_replaced:
            cached = group.endpoints.get(member.member_id)
            if cached is None:
                cached = group.endpoints[member.member_id] = _endpoint(topology, member, metadata)
            results.append(cached)
    if changed.endpoint is not None:
        results.append(_endpoint(topology, changed, metadata))
    return results


def _endpoint(topology: Topology, member: StreamsMember, metadata: Metadata) -> _Endpoints:
    assert member.endpoint is not None
    tasks = member.owned.without_epochs()
    return _Endpoints(
        user_endpoint=Endpoint(host=member.endpoint.host, port=member.endpoint.port),
        active_partitions=list(_partitions(topology, tasks.active, metadata)),
        standby_partitions=list(_partitions(topology, tasks.standby, metadata)),
    )


def _partitions(topology: Topology, tasks: Tasks, metadata: Metadata) -> Iterator[_Endpoints.TopicPartition]:
    """Yield the source topic partitions that the given tasks read.

    Partitions that do not exist are skipped, because a topic may have fewer partitions than there are tasks.
    """
    for name, partitions in tasks.items():
        subtopology = topology.subtopologies.get(name)
        if subtopology is None:
            continue
        for topic in (*subtopology.source_topics, *(info.name for info in subtopology.repartition_source_topics)):
            topic_metadata = metadata.topic(topic)
            existing = [] if topic_metadata is None else [p for p in partitions if p < topic_metadata.partition_count]
            if existing:
                yield _Endpoints.TopicPartition(topic=topic, partitions=existing)
