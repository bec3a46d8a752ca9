"""Reads the input with librdkafka for all clients, because aiokafka treats an OffsetFetch error as no offset."""

from __future__ import annotations

import time

from confluent_kafka import Consumer, KafkaException, TopicPartition

from tests.robustness.workload import FAST_RECONNECT

EMPTY_S = 0.1


class Source:
    """A reader of all partitions of a topic that starts at a group's committed offsets.

    Args:
        marker_topic: A topic that the group does not read. `rewind` commits an offset for its first partition.
    """

    def __init__(self, servers: str, group: str, topic: str, partitions: int, marker_topic: str) -> None:
        self.group = group
        self.topic = topic
        self._marker_topic = marker_topic
        self._places = [TopicPartition(topic, partition) for partition in range(partitions)]
        self.consumer = Consumer(
            {
                "bootstrap.servers": servers,
                "group.id": group,
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "isolation.level": "read_committed",
                "fetch.queue.backoff.ms": 10,
                "fetch.message.max.bytes": 10_000,  # Small fetches, because a rewind discards prefetched records.
                "queued.min.messages": 20,
                **FAST_RECONNECT,
            }
        )

    def rewind(self) -> None:
        """Seek to the group's committed offsets.

        A replaced coordinator that cannot reach the controller returns outdated offsets, also in Apache Kafka, but it
        cannot commit. So a response is current if it includes a marker offset that was committed just before.
        """
        while True:
            marker = TopicPartition(self._marker_topic, 0, time.monotonic_ns())
            try:
                self.consumer.commit(offsets=[marker], asynchronous=False)
                found, *offsets = self.consumer.committed([marker, *self._places], 5)
            except KafkaException:
                continue  # The coordinator is unavailable, or a transaction is pending.
            if found.offset != marker.offset or any(place.error for place in offsets):
                continue
            for place in offsets:
                place.offset = max(place.offset, 0)
            self.consumer.assign(offsets)
            return

    def take(self, most: int) -> list[tuple[int, int]]:
        """Return the partition and offset of up to `most` records."""
        first = self.consumer.consume(1, EMPTY_S)
        messages = first + (self.consumer.consume(most - 1, 0) if first and most > 1 else [])
        return [(message.partition(), message.offset()) for message in messages if message.error() is None]
