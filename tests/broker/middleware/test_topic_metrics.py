"""Tests for the per-topic produce and fetch counters."""

from __future__ import annotations

from blumfeld.broker.middleware.request_metrics import RequestStats
from blumfeld.broker.middleware.topic_metrics import MAX_STALE_TOPICS, Meter, TopicCounts
from blumfeld.cluster.metadata.topics import TopicImage, TopicsImage
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log.results import AppendResult


def image(*names: str) -> TopicsImage:
    topics = [TopicImage(name, name.encode().ljust(16), {}) for name in names]
    return TopicsImage({topic.name: topic.id for topic in topics}, {topic.id: topic for topic in topics})


class MeterHarness:
    def __init__(self, *names: str) -> None:
        self.topics = image(*names)
        self.meter = Meter(lambda: self.topics, RequestStats(lambda: 0.0))

    def of(self, name: str) -> TopicCounts:
        return dict(self.meter.by_topic()[0])[name]


THREE = AppendResult(base_offset=7, last_offset=9)


def test_topic_is_counted_by_name_and_by_id() -> None:
    harness = MeterHarness("orders")
    for _ in range(2):
        harness.meter.appended("orders", 50, THREE)
    harness.meter.rejected(b"orders".ljust(16), ErrorCode.NOT_LEADER_OR_FOLLOWER)
    harness.meter.rejected("orders", ErrorCode.NOT_ENOUGH_REPLICAS)
    harness.meter.fetched(b"orders".ljust(16), 100, 0)
    harness.meter.fetched("orders", 0, ErrorCode.UNKNOWN_SERVER_ERROR)
    harness.meter.share_fetched(b"orders".ljust(16), 20)
    counts = harness.of("orders")
    assert (counts.produces, counts.failed_produces, counts.messages_in) == (4, 1, 6)
    assert (counts.bytes_in, counts.bytes_out, counts.fetches, counts.failed_fetches) == (100, 120, 2, 1)


def test_total_keeps_the_counts_of_every_deleted_topic() -> None:
    harness = MeterHarness("kept", "a", "b")
    for name, size in (("kept", 1), ("a", 20), ("b", 300)):
        harness.meter.appended(name, size, THREE)
    harness.topics = image("kept")
    topics, others = harness.meter.by_topic()
    assert {name: counts.bytes_in for name, counts in topics} == {"kept": 1}
    assert others.bytes_in == 320


def test_deleted_and_unknown_topics_count_in_the_total_in_bounded_memory() -> None:
    harness = MeterHarness("orders")
    harness.meter.appended("orders", 50, THREE)
    for number in range(3 * MAX_STALE_TOPICS):
        harness.meter.fetched(f"nobody's {number}", 1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    harness.topics = image()
    topics, others = harness.meter.by_topic()
    assert (topics, others.messages_in, others.fetches) == ([], 3, 3 * MAX_STALE_TOPICS)
    for number in range(10 * MAX_STALE_TOPICS):
        harness.topics = image(f"topic {number}")
        harness.meter.appended(f"topic {number}", 50, THREE)
    assert len(harness.meter._by_name) <= MAX_STALE_TOPICS + 2
