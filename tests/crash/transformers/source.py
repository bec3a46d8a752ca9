"""Reads the input with librdkafka for all clients, because aiokafka treats an OffsetFetch error as no offset."""

from __future__ import annotations

from confluent_kafka import Consumer, KafkaException, TopicPartition

from tests.crash.workload import FAST_RECONNECT

EMPTY_S = 0.1


class Source:
    """A reader of all partitions of a topic that starts at a group's committed offsets."""

    def __init__(self, servers: str, group: str, topic: str, partitions: int) -> None:
        self.group = group
        self.topic = topic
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
        """Seek to the group's committed offsets."""
        while True:
            try:
                offsets = self.consumer.committed(self._places, 5)
            except KafkaException:
                continue  # The coordinator is unavailable, or a transaction is pending.
            if any(place.error for place in offsets):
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
