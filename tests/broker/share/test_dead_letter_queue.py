"""Tests share groups' dead letter queues on one broker, with librdkafka's share consumer."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from blumfeld.testing import Cluster, unique_name
from tests.helpers.share_queues import ENABLED, OVER_LIMIT, REJECTED, handle, origin, queue_group, share_member
from tests.helpers.waiting import wait_until
from tests.interop.clients.shares import set_group_config
from tests.metrics.scraping import Scrape

pytestmark = pytest.mark.slow
METRIC = "kafka_server_sharegroupmetrics_deadletterqueue"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(config={"blumfeld.metrics.port": 0}) as cluster:
        yield cluster


def test_rejected_and_exhausted_records_are_copied_to_the_queue(cluster: Cluster) -> None:
    kafka = cluster.kafka
    topic, queue = kafka.topic(unique_name("jobs"), partitions=1), kafka.topic(unique_name("dlq."), config=ENABLED)
    group = queue_group(kafka, queue)
    kafka.produce(topic, "good", "bad", "stuck", key="k")
    with closing(share_member(kafka, group, topic)) as member:
        handle(member, good="ACCEPT", bad="REJECT", stuck="RELEASE")
        handle(member, stuck="RELEASE")
    letters = kafka.consume(queue, count=2)
    assert [(letter.key, letter.value, origin(letter)) for letter in letters] == [
        (b"k", b"bad", (topic, "0", "1", group, "1", REJECTED)),
        (b"k", b"stuck", (topic, "0", "2", group, "2", OVER_LIMIT)),
    ]
    selector = f'{METRIC}recordcount_count{{group="{group}"}}'
    wait_until(lambda: Scrape(cluster.broker.metrics).value(selector) == 2, "both records are counted")


@pytest.mark.parametrize(
    ("name", "exists", "config", "cause"),
    [
        ("dlq.missing", False, {}, "topic dlq.missing does not exist"),
        ("dlq.disabled", True, {}, "topic dlq.disabled does not accept dead letters"),
        ("failed", True, ENABLED, "topic failed does not start with 'dlq.'"),
        ("dlq.small", True, {**ENABLED, "max.message.bytes": "100"}, "MESSAGE_TOO_LARGE"),
    ],
)
def test_record_is_archived_with_an_error_if_the_queue_is_invalid(
    cluster: Cluster, name: str, exists: bool, config: dict[str, str], cause: str
) -> None:
    kafka = cluster.kafka
    topic, group = kafka.topic(unique_name("jobs"), partitions=1), queue_group(kafka, name)
    if exists:
        kafka.topic(name, config=config)
    kafka.produce(topic, "bad")
    with closing(share_member(kafka, group, topic)) as member:
        handle(member, bad="REJECT")
    wait_until(lambda: cause in cluster.logs, "the error is logged", details=lambda: cluster.logs)
    wait_until(lambda: [g.lag for g in kafka.groups() if g.group_id == group] == [0], "the record is archived")
    assert Scrape(cluster.broker.metrics).value(f'{METRIC}failedproducerequests_total{{group="{group}"}}') == 1
    assert not any(kafka.offsets(name).values()) if exists else name not in kafka.topics()


def test_internal_topic_is_refused_as_a_queue(cluster: Cluster) -> None:
    with pytest.raises(AssertionError, match="must not start with '__'"):
        set_group_config(cluster.bootstrap_servers, "g", errors_deadletterqueue_topic_name="__consumer_offsets")
