"""Tests share groups' dead letter queues on one broker, with librdkafka's share consumer."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from blumfeld.broker.share.dead_letter_queue import RETRY_TIMEOUT_S, DeadLetterQueues
from blumfeld.broker.share.delivery_state import DeadLetters
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.metadata_log import ConfigRecord
from blumfeld.testing import Cluster, unique_name
from tests.cluster.fake_cluster import FakeCluster
from tests.interop.clients.shares import set_group_config
from tests.metrics.scraping import Scrape
from tests.share_queues import ENABLED, OVER_LIMIT, REJECTED, handle, origin, queue_group, share_member
from tests.waiting import wait_until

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


async def test_write_is_retried_until_the_timeout_while_the_queue_has_no_leader(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = FakeCluster(1)
    world.create_topic([1])
    world.create_topic([1], name="dlq.t")
    world.change(topic="dlq.t", leader=-1)
    world.commit(
        ConfigRecord(resource_type=32, resource_name="g", name="errors.deadletterqueue.topic.name", value="dlq.t"),
        *(ConfigRecord(resource_type=2, resource_name="dlq.t", name=name, value="true") for name in ENABLED),
    )
    waits = []

    async def sleep(delay_s: float) -> None:
        waits.append(delay_s)
        world.clock.advance(delay_s)

    monkeypatch.setattr(asyncio, "sleep", sleep)
    broker = SimpleNamespace(env=replace(Env.real(), clock=world.clock), replicas=world[1].replicas)
    queues = DeadLetterQueues(broker, "INTERNAL")
    assert await queues.write("g", world[1].partition(), [DeadLetters(3, 4, 1, True), DeadLetters(7, 7, 2, False)]) == 7
    assert sum(waits[:-1]) < RETRY_TIMEOUT_S <= sum(waits)
    assert "archives 3 record(s)" in caplog.text
    assert "partition dlq.t-0 has no leader" in caplog.text
    await queues.stop()
