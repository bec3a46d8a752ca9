"""Find the partitions that a group should read but in which it has no committed offset, and so no lag."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.consumer.scan import Topic, describe_topic
from blumfeld.client.errors import ClientError, NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.client.admin.group_members import Partition
    from blumfeld.client.cluster import ClusterClient

TIMEOUT_MS: Final = 5_000
"""How long a leader may take to report its offsets before they count as unknown."""


class Backlog(NamedTuple):
    """The offsets of a partition without a committed offset. They are None if the leader did not report them."""

    end: int | None
    size: int | None
    """The number of offsets in the partition, which is the lag of a consumer that starts at the earliest offset."""


async def topic_offsets(cluster: ClusterClient, name: str) -> Topic | None:
    """Return a topic with the offsets of its available partitions, or None if no request succeeds. Do not retry."""
    try:
        return await describe_topic(cluster.patient(0, TIMEOUT_MS), name)
    except (ClientError, NodeConnectionError):
        return None


class Backlogs:
    """A lookup of backlogs for any number of groups, which reads the offsets of each topic once."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._topics: dict[str, Topic | None] = {}

    def start_of(self, name: str, index: int) -> int | None:
        """Return the log start offset of a partition, or None if `of` has not read it."""
        topic = self._topics.get(name)
        return topic.extents[index].start if topic is not None and index in topic.extents else None

    async def of(self, assigned: Collection[Partition], committed: Collection[Partition]) -> dict[Partition, Backlog]:
        """Return the uncommitted partitions of each topic in which a group has an assignment or a committed offset."""
        backlogs = dict.fromkeys(assigned, Backlog(None, None))
        for name in sorted({name for name, _ in (*assigned, *committed)}):
            if name not in self._topics:
                self._topics[name] = await topic_offsets(self._cluster, name)
            if (topic := self._topics[name]) is not None:
                backlogs |= {(name, index): Backlog(None, None) for index in range(topic.partitions)}
                backlogs |= {(name, index): Backlog(at.end, at.end - at.start) for index, at in topic.extents.items()}
        return {partition: backlogs[partition] for partition in sorted(backlogs.keys() - set(committed))}
