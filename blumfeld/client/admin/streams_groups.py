"""Describe the tasks and topics of streams groups (KIP-1071)."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.errors import check
from blumfeld.protocol.messages.streams_group_describe import (
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
)

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


class Task(NamedTuple):
    """An active Kafka Streams task."""

    name: str
    """The task ID as Kafka Streams logs it: subtopology and partition, such as `1_0`."""
    thread: str
    """The client ID of the member that runs the task, or empty if the task is unassigned."""
    standbys: int
    """The number of standby replicas of the task."""


NO_TASK = Task("", "", 0)


class Topics(NamedTuple):
    """The topics in the topology of a Kafka Streams application."""

    sources: frozenset[str]
    internal: frozenset[str]
    """The repartition and changelog topics whose names start with the application ID."""


async def topics_of(cluster: ClusterClient, group_id: str) -> Topics:
    """Return the source topics and internal topics of a streams group."""
    topology = (await _described(cluster, group_id)).topology
    parts = (topology and topology.subtopologies) or ()
    sources = frozenset(topic for part in parts for topic in part.source_topics)
    own = {info.name for part in parts for info in (*part.repartition_source_topics, *part.state_changelog_topics)}
    return Topics(sources, frozenset(name for name in own - sources if name.startswith(f"{group_id}-")))


async def _described(cluster: ClusterClient, group_id: str) -> StreamsGroupDescribeResponse.Group:
    async def attempt() -> StreamsGroupDescribeResponse.Group:
        request = StreamsGroupDescribeRequest(group_ids=[group_id], include_authorized_operations=False)
        response: StreamsGroupDescribeResponse = await cluster.broker(await cluster.coordinator(group_id), request)
        check(response.groups[0].error_code, f"group {group_id}")
        return response.groups[0]

    return await cluster.retry(attempt)


async def tasks(cluster: ClusterClient, group_id: str) -> dict[tuple[str, int], Task]:
    """Return the active task that consumes each topic partition of a streams group."""
    group = await _described(cluster, group_id)
    read = {
        found.subtopology_id: [*found.source_topics, *(info.name for info in found.repartition_source_topics)]
        for found in ((group.topology and group.topology.subtopologies) or ())
    }
    copies: dict[tuple[str, int], int] = {}
    for member in group.members:
        for some in member.assignment.standby_tasks:
            for partition in some.partitions:
                copies[some.subtopology_id, partition] = copies.get((some.subtopology_id, partition), 0) + 1
    return {
        (topic, partition): Task(
            f"{some.subtopology_id}_{partition}", member.client_id, copies.get((some.subtopology_id, partition), 0)
        )
        for member in group.members
        for some in member.assignment.active_tasks
        for partition in some.partitions
        for topic in read.get(some.subtopology_id, ())
    }
