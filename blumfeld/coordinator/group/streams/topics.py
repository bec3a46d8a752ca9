"""Match a topology against the cluster's topics to find its task counts and missing internal topics.

The partition counts of repartition and changelog topics must equal Apache Kafka's exactly, including its quirks. A
group's internal topics may have been created by Kafka brokers, and this module would reject those topics if it computed
different counts. The module does no I/O.
"""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.streams.statuses import Problem, StatusCode, format_names
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from blumfeld.coordinator.group.modern.metadata import Metadata
    from blumfeld.coordinator.group.streams.topology import Subtopology, Topology

NewTopic = CreateTopicsRequest.Topic


class ConfiguredTopology(NamedTuple):
    """A topology matched against the cluster's topics (Kafka's ConfiguredTopology)."""

    task_counts: Mapping[str, int] = {}
    """The task count of each subtopology, sorted by ID. Empty if the counts cannot be determined."""
    stateful: frozenset[str] = frozenset()
    """The IDs of the subtopologies that have changelog topics."""
    internal_topics: Mapping[str, int] = {}
    """The required partition count of each internal topic."""
    missing: Sequence[NewTopic] = ()
    problem: Problem | None = None

    @property
    def is_ready(self) -> bool:
        """Whether all topics exist with the right partition counts. No task is assigned until they do."""
        return self.problem is None


class _IncorrectlyPartitioned(Exception):
    """Existing topics do not have the partition counts that the topology requires."""


def configure(topology: Topology, metadata: Metadata) -> ConfiguredTopology:
    """Match a topology against the cluster's topics. Raise RequestRejected if the topology itself is invalid."""
    missing = {
        name
        for subtopology in topology.subtopologies.values()
        for name in subtopology.source_topics
        if metadata.topic(name) is None
    }
    if missing:
        text = f"These source topics do not exist: {format_names(missing)}."
        return ConfiguredTopology(problem=Problem(StatusCode.MISSING_SOURCE_TOPICS, text))
    try:
        return _PartitionCounts(topology, metadata).decide()
    except _IncorrectlyPartitioned as error:
        return ConfiguredTopology(problem=Problem(StatusCode.INCORRECTLY_PARTITIONED_TOPICS, str(error)))


class _PartitionCounts:
    """The computation of partition counts for one topology."""

    def __init__(self, topology: Topology, metadata: Metadata) -> None:
        self._topology = topology
        self._metadata = metadata
        self._subtopologies = topology.in_kafkas_order()
        self._decided: dict[str, int] = {}
        """The partition counts computed so far for internal topics."""

    def decide(self) -> ConfiguredTopology:
        self._count_repartition_topics()
        self._count_copartitioned_topics()
        task_counts = {subtopology.subtopology_id: self._task_count(subtopology) for subtopology in self._subtopologies}
        for subtopology in self._subtopologies:
            for info in subtopology.state_changelog_topics:
                self._decided[info.name] = task_counts[subtopology.subtopology_id]
        missing = list(self._missing())
        problem = None
        if missing:
            text = f"These internal topics do not exist yet: {format_names(topic.name for topic in missing)}."
            problem = Problem(StatusCode.MISSING_INTERNAL_TOPICS, text)
        stateful = frozenset(
            subtopology.subtopology_id for subtopology in self._subtopologies if subtopology.state_changelog_topics
        )
        return ConfiguredTopology(dict(sorted(task_counts.items())), stateful, self._decided, missing, problem)

    def _partition_count(self, topic: str) -> int:
        """Return a topic's actual partition count or, if the topic does not exist yet, the count computed for it."""
        existing = self._metadata.topic(topic)
        if existing is not None:
            return existing.partition_count
        count = self._decided.get(topic)
        if count is None:
            raise _invalid(f"Cannot determine the partition count of topic {topic}.")
        return count

    def _task_count(self, subtopology: Subtopology) -> int:
        """Return a subtopology's task count, which is the highest partition count among its source topics."""
        counts = [self._partition_count(name) for name in _sources(subtopology)]
        if not counts:
            raise _invalid(f"Subtopology {subtopology.subtopology_id} has no source topic.")
        return max(counts)

    def _count_repartition_topics(self) -> None:
        """Compute the partition count of each repartition topic for which the topology sets none.

        A repartition topic takes its count from the subtopology that writes to it: the highest partition count among
        that subtopology's source topics.

        Apache Kafka loops over the subtopologies repeatedly and ignores source topics whose counts are not known yet,
        so its result depends on the order of the subtopologies. This method visits each subtopology only once, in an
        order that gives the same result as Kafka's loop.
        """
        counts = self._decided
        readers: dict[str, list[int]] = {}
        to_visit = []
        for index, subtopology in enumerate(self._subtopologies):
            for info in subtopology.repartition_source_topics:
                if info.partitions < 0:
                    raise _invalid(f"Repartition topic {info.name} has a negative partition count: {info.partitions}.")
                if info.partitions:
                    counts[info.name] = info.partitions
                readers.setdefault(info.name, []).append(index)
        for index, subtopology in enumerate(self._subtopologies):
            if subtopology.source_topics or any(info.name in counts for info in subtopology.repartition_source_topics):
                to_visit.append((0, index))
        visited = set()
        while to_visit:
            round_number, index = heapq.heappop(to_visit)
            if index in visited:
                continue
            visited.add(index)
            subtopology = self._subtopologies[index]
            source_counts = [counts[info.name] for info in subtopology.repartition_source_topics if info.name in counts]
            source_counts += [self._partition_count(name) for name in subtopology.source_topics]
            for sink in subtopology.repartition_sink_topics:
                if sink not in counts:
                    counts[sink] = max(source_counts)
                    for reader in readers.get(sink, ()):
                        heapq.heappush(to_visit, (round_number if reader > index else round_number + 1, reader))
        for subtopology in self._subtopologies:
            if any(name not in counts for name in subtopology.repartition_sink_topics):
                raise _invalid(
                    "Cannot determine the partition counts of the repartition topics: the subtopologies form a cycle."
                )
            if any(info.name not in counts for info in subtopology.repartition_source_topics):
                raise _invalid("A repartition topic is used as a source, but no subtopology writes to it.")

    def _count_copartitioned_topics(self) -> None:
        """Check that co-partitioned topics have equal partition counts.

        If the topology sets no partition count for a repartition topic, that topic gets the same count as the topics
        that it is co-partitioned with.
        """
        is_fixed = {
            info.name: info.partitions != 0
            for subtopology in self._subtopologies
            for info in subtopology.repartition_source_topics
        }
        fixed = sorted(name for name in is_fixed if is_fixed[name])
        for subtopology in self._subtopologies:
            for names in _copartition_groups(subtopology):
                repartition = {name: self._partition_count(name) for name in names if name in is_fixed}
                others = {name: self._partition_count(name) for name in names if name not in is_fixed}
                if others:
                    count = _common_count(others)
                elif fixed:  # This uses the fixed-size topics of the whole topology.
                    count = _common_count({name: self._partition_count(name) for name in fixed})
                else:
                    count = max(repartition.values())
                for name, current in repartition.items():
                    if is_fixed[name] and current != count:
                        raise _IncorrectlyPartitioned(
                            f"The topology sets {current} partitions for repartition topic {name}, but its "
                            f"co-partitioned topics have {count}."
                        )
                    self._decided[name] = count

    def _missing(self) -> Iterator[NewTopic]:
        """Yield the repartition and changelog topics that must be created.

        Raise `_IncorrectlyPartitioned` if such a topic already exists with the wrong partition count.
        """
        internal_topics = {
            info.name: info
            for subtopology in self._subtopologies
            for info in (*subtopology.repartition_source_topics, *subtopology.state_changelog_topics)
        }
        for name in sorted(internal_topics):
            info, existing = internal_topics[name], self._metadata.topic(name)
            count = self._decided[name] = info.partitions or self._decided[name]
            if existing is None:
                yield NewTopic(
                    name=name,
                    num_partitions=count,
                    replication_factor=info.replication_factor or -1,
                    assignments=[],
                    configs=[NewTopic.Config(name=config.key, value=config.value) for config in info.topic_configs],
                )
            elif existing.partition_count != count:
                raise _IncorrectlyPartitioned(
                    f"Topic {name} has {existing.partition_count} partitions, but the topology requires {count}."
                )


def _sources(subtopology: Subtopology) -> list[str]:
    return [*subtopology.source_topics, *(info.name for info in subtopology.repartition_source_topics)]


def _copartition_groups(subtopology: Subtopology) -> Iterator[Collection[str]]:
    """Yield the topic names of each co-partition group. The topology refers to the topics by index."""
    repartition = [info.name for info in subtopology.repartition_source_topics]
    for group in subtopology.copartition_groups:
        names = set()
        for indexes, topics in (
            (group.source_topics, subtopology.source_topics),
            (group.repartition_source_topics, repartition),
        ):
            if any(not 0 <= index < len(topics) for index in indexes):
                raise _invalid(
                    f"A co-partition group of subtopology {subtopology.subtopology_id} has an invalid topic index."
                )
            names |= {topics[index] for index in indexes}
        if names:
            yield names


def _common_count(counts: Mapping[str, int]) -> int:
    """Return the partition count that the given topics share. Raise an error if their counts differ."""
    count = next(iter(counts.values()))
    if any(other != count for other in counts.values()):
        shown = ", ".join(f"{name} {counts[name]}" for name in sorted(counts))
        raise _IncorrectlyPartitioned(f"Co-partitioned topics have different partition counts: {shown}.")
    return count


def _invalid(text: str) -> RequestRejected:
    return RequestRejected(ErrorCode.STREAMS_INVALID_TOPOLOGY, text)
