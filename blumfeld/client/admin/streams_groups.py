"""Tasks of Kafka Streams applications whose group the broker assigns (KIP-1071), seen from outside."""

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
    """One task."""

    name: str
    """As the application's log has it: sub-topology and partition, `1_0`."""
    thread: str
    """The client id of who has it; empty: nobody."""
    standbys: int
    """How many copies of its state there are."""


NO_TASK = Task("", "", 0)


class Topics(NamedTuple):
    """The topics of an application, as its topology has them."""

    sources: frozenset[str]
    internal: frozenset[str]
    """Those of its own, that are named after it: between its steps, and for its state."""


async def topics_of(cluster: ClusterClient, group_id: str) -> Topics:
    """What an application reads, and what it keeps."""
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
    """Who reads what: a task by each topic and partition that it reads."""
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
