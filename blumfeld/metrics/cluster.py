"""Cluster-wide broker, topic, partition and group metrics, with the names that kafka_exporter uses.

Only the unfenced broker with the lowest ID exports them. Otherwise every series would be duplicated and sums would be
too large.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blumfeld.metrics.groups import TIMEOUT_S, Group, GroupCollector
from blumfeld.metrics.text import GAUGE, family, format_labels, single
from blumfeld.protocol.offsets import consumer_lag

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.cluster.metadata.topics import TopicsImage

_PartitionKey: TypeAlias = tuple[bytes, int]

BY_PARTITION: Final = (
    ("current_offset", "High watermark of the partition."),
    ("oldest_offset", "Log start offset of the partition."),
    ("leader", "Broker ID of the partition's leader, or -1 if it has none."),
    ("leader_is_preferred", "1 if the preferred replica leads the partition, otherwise 0."),
    ("replicas", "Number of replicas of the partition."),
    ("in_sync_replica", "Number of in-sync replicas of the partition."),
    ("under_replicated_partition", "1 if the partition is under-replicated, otherwise 0."),
)
Row: TypeAlias = tuple[str, int | None, int | None, int, int, int, int, int]
"""A partition's labels and one value for each entry of `BY_PARTITION`. Unknown offsets are None."""


class ClusterSample(NamedTuple):
    """The groups and partition offsets collected from all brokers for one scrape."""

    groups: Mapping[str, Group]
    ends: Mapping[_PartitionKey, int]
    starts: Mapping[_PartitionKey, int]


class ClusterMetrics:
    """The exporter of the cluster-wide metrics. `listener` is the name of the inter-broker listener."""

    def __init__(self, broker: Broker, listener: str) -> None:
        self._broker = broker
        self._groups = GroupCollector(broker, listener)

    def close(self) -> None:
        """Close the connections to the other brokers."""
        self._groups.close()

    @property
    def is_exporter(self) -> bool:
        """Whether this node is the one that exports the cluster-wide metrics."""
        brokers = self._broker.image.cluster.brokers.values()
        return self._broker.node_id == min((broker.id for broker in brokers if not broker.fenced), default=None)

    async def gather(self) -> ClusterSample:
        """Collect the group offsets and the partition offsets from all brokers.

        Group offsets are read before partition offsets, so that no committed offset in the result exceeds its
        partition's end offset.
        """
        groups = await self._groups.all()
        assert self._broker.shares is not None
        ends, topics = self._broker.shares.ends, self._broker.image.topics
        partitions = [(topic.id, index) for topic in topics.by_id.values() for index in topic.partitions]
        timeout_ms = TIMEOUT_S * 1000
        found = await asyncio.gather(
            ends.high_watermarks(partitions, timeout_ms=timeout_ms),
            ends.log_start_offsets(partitions, timeout_ms=timeout_ms),
        )
        return ClusterSample(groups, *found)

    def texts(self, sample: ClusterSample) -> Iterator[str]:
        """Yield the cluster-wide metrics in Prometheus' text format.

        An empty string marks a point at which the caller may let other tasks run.
        """
        image = self._broker.image
        brokers = [broker for broker in image.cluster.brokers.values() if not broker.fenced]
        yield single("kafka_brokers", GAUGE, "Number of unfenced brokers in the cluster.", len(brokers))
        yield family("kafka_broker_info", GAUGE, "ID and address of each unfenced broker.")
        for broker in brokers:
            end = next(iter(broker.listeners.values()), None)
            address = "" if end is None else f"{end.host}:{end.port}"
            yield f"kafka_broker_info{format_labels(id=broker.id, address=address)} 1\n"
        yield family("kafka_topic_partitions", GAUGE, "Number of partitions of the topic.")
        for topic in image.topics.by_id.values():
            yield f'kafka_topic_partitions{{topic="{topic.name}"}} {len(topic.partitions)}\n'
        yield from _partitions(image.topics, sample)
        yield from _groups(image.topics, sample)


def _partitions(topics: TopicsImage, sample: ClusterSample) -> Iterator[str]:
    rows: list[Row] = []
    for topic in topics.by_id.values():
        for index, partition in topic.partitions.items():
            key, replicas, in_sync = (topic.id, index), len(partition.replicas), len(partition.isr)
            rows.append(
                (
                    f'{{topic="{topic.name}",partition="{index}"}}',
                    sample.ends.get(key),
                    sample.starts.get(key),
                    partition.leader,
                    int(partition.has_preferred_leader),
                    replicas,
                    in_sync,
                    int(in_sync < replicas),
                )
            )
            yield ""
    for column, (suffix, text) in enumerate(BY_PARTITION, 1):
        name = f"kafka_topic_partition_{suffix}"
        yield family(name, GAUGE, text)
        for row in rows:
            if row[column] is not None:
                yield f"{name}{row[0]} {row[column]}\n"


def _groups(topics: TopicsImage, sample: ClusterSample) -> Iterator[str]:
    name = "kafka_consumergroup_members"
    yield family(name, GAUGE, "Number of members of the group.")
    for group_id, group in sample.groups.items():
        yield f"{name}{format_labels(consumergroup=group_id)} {group.members}\n"
    offsets: list[tuple[str, int]] = []
    lags: list[tuple[str, int]] = []
    offset_sums: list[tuple[str, int]] = []
    lag_sums: list[tuple[str, int]] = []
    for group_id, group in sample.groups.items():
        sums: dict[str, tuple[int, int]] = {}
        group_label = format_labels(consumergroup=group_id)[:-1]
        for topic, index, offset, share_lag in group.positions:
            known = topics.get(topic)
            end = None if known is None else sample.ends.get((known.id, index))
            lag = consumer_lag(offset, end) if share_lag is None else share_lag
            labels = f'{group_label},topic="{topic}",partition="{index}"}}'
            offsets.append((labels, offset))
            if lag is not None and lag >= 0:
                lags.append((labels, lag))
            offset_sum, lag_sum = sums.get(topic, (0, 0))
            sums[topic] = offset_sum + offset, lag_sum + max(lag or 0, 0)
            yield ""
        for topic, (offset_sum, lag_sum) in sums.items():
            offset_sums.append((f'{group_label},topic="{topic}"}}', offset_sum))
            lag_sums.append((f'{group_label},topic="{topic}"}}', lag_sum))
    for suffix, text, samples in (
        ("current_offset", "Committed offset of the group for the partition.", offsets),
        ("current_offset_sum", "Sum of the group's committed offsets over the topic's partitions.", offset_sums),
        (
            "lag",
            (
                "Number of records in the partition that the group has not yet consumed. For a share group, this is "
                "the number of records whose delivery is not complete."
            ),
            lags,
        ),
        ("lag_sum", "Sum of the group's lag over the topic's partitions.", lag_sums),
    ):
        yield family(f"kafka_consumergroup_{suffix}", GAUGE, text)
        for labels, value in samples:
            yield f"kafka_consumergroup_{suffix}{labels} {value}\n"
