"""Tests the client pages with and without control ports."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from confluent_kafka import Producer

from blumfeld.console.connections import group_into_clients
from blumfeld.console.control import Controls, NodeResponses
from blumfeld.console.pages.clients import load_clients
from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.control.node import BadRequest
from blumfeld.testing import Cluster, Kafka, unique_name
from tests.console.console_client import ConsoleClient

AN_HOUR_MS = 3_600_000


def told(port: int, **what: Any) -> dict[str, Any]:
    who = {"client_id": "waiter", "software": "librdkafka", "version": "2.6", "host": "::1", "user": "User:ada"}
    where = {"port": port, "listener": "CLIENTS", "connection": port, "open": True, "last_api": "PRODUCE"}
    deeds = {"writes": {}, "reads": {}, "groups": [], "transaction": "", "requests": 1, "last_ms": port}
    return {**who, **where, **deeds, "throttled_ms": 7, "throttled_at_ms": port, "refusals": [], **what}


def test_connections_of_one_client_are_merged() -> None:
    refused = {"api": "PRODUCE", "error": "NOT_ENOUGH_REPLICAS", "topics": ["orders"], "times": 2}
    first = told(1, writes={"orders": 5}, refusals=[{**refused, "first_ms": 3, "last_ms": 4}])
    second = told(2, writes={"orders": 9}, refusals=[{**refused, "first_ms": 1, "last_ms": 2}], open=False)
    other = told(3, client_id="cook", reads={"orders": 7})
    waiter, cook = group_into_clients({1: [first, other], 2: [second]})
    assert (waiter.identity, waiter.writes) == (("waiter", "librdkafka 2.6", "::1", "ada"), {"orders": 9})
    assert [(each.broker, each.is_open) for each in waiter.connections] == [(1, True), (2, False)]
    assert (waiter.throttled_ms(now_ms=3), waiter.throttled_ms(now_ms=AN_HOUR_MS)) == (7, 0)
    refusal = waiter.last_error
    assert refusal is not None
    assert (refusal.first_ms, refusal.last_ms, refusal.times) == (1, 4, 4)
    assert "min.insync.replicas" in refusal.reason
    assert cook.reads == {"orders": 7}


class Tells(Controls):
    """Fake control ports of two brokers that return the same responses."""

    def __init__(self, **answers: Any) -> None:
        super().__init__(lambda: {1: "", 2: ""})
        self.answers = answers

    async def ask_each(self, endpoint: str, /, **_: Any) -> NodeResponses:
        return NodeResponses(dict.fromkeys((1, 2), self.answers.get(endpoint, [])), {})


async def test_authenticated_user_is_shown(kafka_broker: Cluster) -> None:
    controls = Tells(clients=[told(1, writes={"orders": 5})], clock={"frozen": False, "ahead_ms": 0})
    async with ConsoleClient(kafka_broker.bootstrap_servers, controls=controls) as console_client:
        [row] = (await console_client.get("/clients")).rows()
        assert (row["client"], row["user"], row["connections"]) == ("waiter", "ada", "2")
        page = await console_client.get("/clients/client?client_id=waiter&software=librdkafka+2.6&host=::1&user=ada")
        assert "user ada" in page.main


async def test_client_pages_explain_that_they_need_control_ports(console_client: ConsoleClient, kafka: Kafka) -> None:
    for path in "/clients", f"/topics/{kafka.topic()}/clients":
        page = await console_client.get(path)
        assert "The Kafka protocol cannot list connected clients" in page.main
        assert page.command[:3] == ["blumfeld", "up", "--console"]


async def test_topic_page_shows_producers_and_their_errors(
    kafka_broker: Cluster, kafka: Kafka, refusing_address: str
) -> None:
    ports = {1: str(kafka_broker.control().url), 2: f"http://{refusing_address}"}
    topic, name = kafka.topic(), unique_name("waiter")
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "client.id": name})
    async with ConsoleClient(kafka.bootstrap_servers, controls=Controls(lambda: ports)) as console_client:
        page = await console_client.get(f"/topics/{topic}/clients")
        assert "Some clients may be missing: the control port of node 2" in page.main
        with kafka_broker.fault("produce", error="NOT_ENOUGH_REPLICAS", topic=topic, times=1):
            producer.produce(topic, b"two coffees")
            assert producer.flush(20) == 0
        page = await console_client.until(f"/topics/{topic}/clients", lambda page: page.rows())
        [row] = page.rows()
        assert (row["client"], row["produces to"], row["state"]) == (name, topic, "NOT_ENOUGH_REPLICAS")
        assert "1 client produced to this topic and none consumed" in page.main
        assert f"{name} received NOT_ENOUGH_REPLICAS from PRODUCE" in page.main
        page = await console_client.get(page.soup.select_one("tbody a")["href"])
        assert "NOT_ENOUGH_REPLICAS from PRODUCE for" in page.main
        assert f"{topic} now has enough in-sync replicas." in page.main
        assert "PRODUCE" in {row["request"] for row in page.rows("requests")}
        with kafka_broker.fault("produce", throttle=0.05, topic=topic, times=1):
            producer.produce(topic, b"a tea")
            assert producer.flush(20) == 0
        await console_client.until(page.url, lambda page: "last throttle time was 50 ms" in page.main)
        page = await console_client.get("/clients/client?client_id=nobody")
        assert (page.status, "nobody has disconnected" in page.main) == (400, True)


@pytest.mark.parametrize("name", ["<b>", "../..", "\x1b[31m"])
async def test_client_ids_may_contain_special_characters(kafka_broker: Cluster, kafka: Kafka, name: str) -> None:
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "client.id": name})
    producer.list_topics(timeout=20)
    async with ConsoleClient(
        kafka.bootstrap_servers, controls=Controls(lambda: {1: str(kafka_broker.control().url)})
    ) as console_client:
        page = await console_client.get("/clients")
        link = next(link for link in page.soup.select("tbody a") if link.get_text() == name.replace("\x1b", "\\x1b"))
        assert (await console_client.get(link["href"])).status == 200


async def test_rejection_by_a_controller_only_node_is_not_reported_as_a_failure() -> None:
    """The page recognizes the rejection by its text, so this test uses the control port's real error."""
    node: Any = SimpleNamespace(member=SimpleNamespace(node_id=9), listeners=[], set_middleware=None)
    with pytest.raises(BadRequest) as rejection:
        FaultInjector(node)

    async def ask_each(endpoint: str, **arguments: Any) -> NodeResponses:
        return NodeResponses({1: []}, {2: "node 2 did not respond", 9: f"node 9: {rejection.value}"})

    inspection = AsyncMock(return_value=SimpleNamespace(ask_each=ask_each))
    visit: Any = SimpleNamespace(inspection=inspection, cached=lambda key, load: load())
    assert (await load_clients(visit)).failures == ["node 2 did not respond"]
