"""The topology of a streams group, as sent by a joining member and stored in the group's record."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from blumfeld.protocol.messages.offsets_log import StreamsGroupTopologyValue
from blumfeld.protocol.partitioning import java_hash

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest

Subtopology: TypeAlias = StreamsGroupTopologyValue.Subtopology
_TopicInfo = Subtopology.TopicInfo


class Topology:
    """The topology of a streams group, with lookup tables for its subtopologies and topics."""

    def __init__(self, value: StreamsGroupTopologyValue) -> None:
        self.value = value
        self.epoch = value.epoch
        self.subtopologies = {subtopology.subtopology_id: subtopology for subtopology in value.subtopologies}
        self.readers: dict[str, str] = {}
        """The ID of the subtopology that reads each source or repartition topic."""
        changelogs = []
        for name, subtopology in self.subtopologies.items():
            for topic in (*subtopology.source_topics, *(info.name for info in subtopology.repartition_source_topics)):
                self.readers[topic] = name
            changelogs += [info.name for info in subtopology.state_changelog_topics]
        self.topics = frozenset((*self.readers, *changelogs))
        """All topics that the topology requires."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Topology) and self.epoch == other.epoch and self.subtopologies == other.subtopologies

    __hash__ = None  # type: ignore[assignment]  # Equality depends on mutable data.

    def in_kafkas_order(self) -> list[Subtopology]:
        """Return the subtopologies in Apache Kafka's iteration order, which can affect partition counts.

        Kafka keeps them in a Java HashMap, which iterates by bucket.
        """
        size = 16
        while len(self.subtopologies) > size * 3 // 4:
            size *= 2

        def bucket(name: str) -> int:
            value = java_hash(name) & 0xFFFFFFFF
            return (value ^ value >> 16) & size - 1

        return [self.subtopologies[name] for name in sorted(self.subtopologies, key=bucket)]

    @classmethod
    def from_request(cls, topology: StreamsGroupHeartbeatRequest.Topology) -> Topology:
        """Create a topology from a joining member's heartbeat."""
        return cls(
            StreamsGroupTopologyValue(
                epoch=topology.epoch,
                subtopologies=[
                    Subtopology(
                        subtopology_id=subtopology.subtopology_id,
                        source_topics=subtopology.source_topics,
                        source_topic_regex=subtopology.source_topic_regex,
                        state_changelog_topics=_infos(subtopology.state_changelog_topics),
                        repartition_sink_topics=subtopology.repartition_sink_topics,
                        repartition_source_topics=_infos(subtopology.repartition_source_topics),
                        copartition_groups=[
                            Subtopology.CopartitionGroup(
                                source_topics=group.source_topics,
                                source_topic_regex=group.source_topic_regex,
                                repartition_source_topics=group.repartition_source_topics,
                            )
                            for group in subtopology.copartition_groups
                        ],
                    )
                    for subtopology in topology.subtopologies
                ],
            )
        )


def _infos(infos: Iterable[StreamsGroupHeartbeatRequest.Topology.Subtopology.TopicInfo]) -> list[_TopicInfo]:
    return [
        _TopicInfo(
            name=info.name,
            partitions=info.partitions,
            replication_factor=info.replication_factor,
            topic_configs=[_TopicInfo.TopicConfig(key=config.key, value=config.value) for config in info.topic_configs],
        )
        for info in infos
    ]
