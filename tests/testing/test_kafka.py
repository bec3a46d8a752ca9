"""Tests the test kit's `Kafka` client."""

from __future__ import annotations

import asyncio
import multiprocessing
import traceback
from datetime import UTC, datetime

import pytest

from blumfeld.control.client import ControlError
from blumfeld.testing import Cluster, ErrorCode, Kafka, Message, NoBroker, RequestFailed, unique_name


def test_produced_text_is_consumed_as_bytes(kafka: Kafka) -> None:
    topic = kafka.topic(config={"retention.ms": -1, "cleanup.policy": ["delete"], "preallocate": False})
    at = datetime(2020, 1, 1, tzinfo=UTC)
    assert kafka.produce(topic, "Grüße", None, key="k", headers={"a": "b"}, timestamp=at, acks="all") == [
        (0, 0),
        (0, 1),
    ]
    kafka.produce_messages(topic, [Message("one", key="1", headers=[("a", "b"), ("a", None)])])
    first, second, third = kafka.consume(topic)
    assert (first.key, first.value, first.headers, first.timestamp) == (
        b"k",
        "Grüße".encode(),
        (("a", b"b"),),
        1_577_836_800_000,
    )
    assert second.value is None
    assert third.headers == (("a", b"b"), ("a", None))
    assert kafka.offsets(topic, at) == {0: 0}


def test_message_class_of_the_released_client_is_accepted(kafka: Kafka) -> None:
    from blumfeld.client.producing import Message as Released

    topic = kafka.topic()
    kafka.produce_messages(topic, [Released(b"value", b"key", (("a", b"b"),))])
    assert [r.value for r in kafka.consume(topic)] == [b"value"]


def test_misspelled_topic_error_suggests_similar_names(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error must be raised long before the client's general timeout."""
    monkeypatch.setattr("blumfeld.testing.connection.UNKNOWN_TOPIC_S", 0.1)
    name = kafka.topic(unique_name("invoices"))
    misspelt = name.replace("invoices", "invocies")
    with Kafka(kafka.bootstrap_servers, timeout_s=3600) as patient:
        for call in (
            patient.consume,
            patient.offsets,
            lambda topic: patient.wait_until_consumed("group", topic),
            patient.leaders,
            patient.isr,
            patient.delete_topic,
        ):
            with pytest.raises(RequestFailed, match=f"no such topic; did you mean {name}") as caught:
                call(misspelt)
            assert caught.value.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


@pytest.mark.usefixtures("kafka_broker")  # skips the test on an external cluster
def test_attribute_error_points_to_the_cluster_attribute(kafka: Kafka) -> None:
    with pytest.raises(AttributeError, match=r"no attribute 'clock'; use kafka\.cluster\.clock"):
        kafka.clock  # noqa: B018
    with pytest.raises(AttributeError, match=r"no attribute 'clocks'$"):
        kafka.clocks  # noqa: B018


@pytest.mark.parametrize("guess", ["create_topic", "create_topics"])
def test_attribute_error_names_only_the_method_that_creates_a_topic(kafka: Kafka, guess: str) -> None:
    for client in (kafka, kafka.aio):
        with pytest.raises(AttributeError) as caught:
            getattr(client, guess)
        assert traceback.format_exception(caught.value)[-1].endswith("; use kafka.topic(name)\n")


@pytest.mark.slow
def test_call_to_a_starting_broker_names_wait_ready() -> None:
    with Cluster(keep_data=True) as cluster:
        cluster.broker.kill()
        with pytest.raises(ControlError) as stopped:
            cluster.broker.control.call("faults")
        assert "wait_ready" not in str(stopped.value)

        cluster.broker.start()
        for call in (
            cluster.requests,
            cluster.reset,
            cluster.snapshot,
            lambda: cluster.clock.advance(1),
            lambda: cluster.fault("produce", delay=1),
        ):
            with pytest.raises(ControlError, match=r"call its wait_ready\(\) first"):
                call()

        cluster.broker.wait_ready()
        assert cluster.requests() == []


def test_wait_timeout_reports_the_last_observed_state(kafka: Kafka) -> None:
    topic = kafka.topic()
    kafka.produce(topic, "value")
    with pytest.raises(TimeoutError, match=r"waiting until group g has committed .*; the group has committed nothing"):
        kafka.wait_until_consumed("g", topic, timeout=0.1)
    with pytest.raises(TimeoutError, match=r"group g has 1 assigned member\(s\); the group does not exist"):
        kafka.wait_for_assignment("g", timeout=0.1)


async def test_wait_timeout_in_a_coroutine_reports_the_blocked_event_loop(kafka: Kafka) -> None:
    with pytest.raises(TimeoutError, match="blocked the event loop"):
        kafka.wait_until(lambda: False, "the condition holds", timeout=0.05)
    await asyncio.to_thread(kafka.wait_until, lambda: True, "the condition holds")


def test_async_condition_is_rejected(kafka: Kafka) -> None:
    async def condition() -> bool:
        return False

    with pytest.raises(TypeError, match="got the coroutine function"):
        kafka.wait_until(condition, "the condition holds")


@pytest.mark.slow
def test_unreachable_cluster_and_closed_client_raise_clear_errors() -> None:
    with Cluster() as cluster:
        servers = cluster.bootstrap_servers
    with Kafka(servers, timeout_s=0.2) as kafka:
        with pytest.raises(NoBroker, match=servers.partition(":")[2]):
            kafka.topics()
        with pytest.raises(RuntimeError, match="are external"):
            kafka.cluster  # noqa: B018
    with pytest.raises(RuntimeError, match="client is closed"):
        kafka.topics()


def _names(connection: object) -> None:
    connection.send([unique_name() for _ in range(3)])  # type: ignore[attr-defined]


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
@pytest.mark.slow
def test_names_are_unique_in_forked_processes_too() -> None:
    context = multiprocessing.get_context("fork")
    names = [unique_name() for _ in range(3)]
    for _ in range(2):
        here, there = context.Pipe()
        process = context.Process(target=_names, args=(there,))
        process.start()
        names += here.recv()
        process.join()
    assert len(set(names)) == 9
    assert unique_name("orders").startswith("orders-")
