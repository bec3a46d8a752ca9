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
    topology = (await _describe(cluster, group_id)).topology
    subtopologies = (topology and topology.subtopologies) or ()
    sources = frozenset(topic for subtopology in subtopologies for topic in subtopology.source_topics)
    state_topics = {
        info.name
        for subtopology in subtopologies
        for info in (*subtopology.repartition_source_topics, *subtopology.state_changelog_topics)
    }
    return Topics(sources, frozenset(name for name in state_topics - sources if name.startswith(f"{group_id}-")))


async def _describe(cluster: ClusterClient, group_id: str) -> StreamsGroupDescribeResponse.Group:
    async def attempt() -> StreamsGroupDescribeResponse.Group:
        request = StreamsGroupDescribeRequest(group_ids=[group_id], include_authorized_operations=False)
        response = await cluster.broker(await cluster.coordinator(group_id), request)
        check(response.groups[0].error_code, f"group {group_id}")
        return response.groups[0]

    return await cluster.retry(attempt)


async def tasks(cluster: ClusterClient, group_id: str) -> dict[tuple[str, int], Task]:
    """Map each partition that a streams group consumes to the active task that consumes it."""
    group = await _describe(cluster, group_id)
    source_topics = {
        subtopology.subtopology_id: [
            *subtopology.source_topics,
            *(info.name for info in subtopology.repartition_source_topics),
        ]
        for subtopology in ((group.topology and group.topology.subtopologies) or ())
    }
    standby_counts: dict[tuple[str, int], int] = {}
    for member in group.members:
        for task_ids in member.assignment.standby_tasks:
            for partition in task_ids.partitions:
                standby_counts[task_ids.subtopology_id, partition] = (
                    standby_counts.get((task_ids.subtopology_id, partition), 0) + 1
                )
    return {
        (topic, partition): Task(
            f"{task_ids.subtopology_id}_{partition}",
            member.client_id,
            standby_counts.get((task_ids.subtopology_id, partition), 0),
        )
        for member in group.members
        for task_ids in member.assignment.active_tasks
        for partition in task_ids.partitions
        for topic in source_topics.get(task_ids.subtopology_id, ())
    }
