"""Tests the fault, clock and snapshot controls, and that every page shows active faults."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.producing import Message, Producer
from blumfeld.console.active_faults import _from_cluster_fault, _from_request_fault, merge_nodes
from blumfeld.console.control import Controls
from blumfeld.env.environment import Env
from blumfeld.testing import Cluster, Kafka
from blumfeld.testing.faults.request_faults import take_unfired
from tests.console.console_client import ConsoleClient


def test_faults_are_described_with_an_equivalent_command() -> None:
    fault = {"id": "7", "api": "PRODUCE", "client_id": "ada", "topic": "orders", "partition": 1, "done": 2}
    for what, words, option in (
        ({"error": "NOT_LEADER_OR_FOLLOWER", "times": 3}, "fail with NOT_LEADER_OR_FOLLOWER, limit 3", "--error"),
        ({"error": "UNKNOWN_SERVER_ERROR", "applied": True}, "UNKNOWN_SERVER_ERROR after being applied", "--applied"),
        (
            {"delay": 2.5, "drop": "reply"},
            "delayed by 2.5 s and are applied, but their responses are dropped",
            "--drop",
        ),
        ({"close": "request", "probability": 0.25}, "close the connection, with 25% probability", "--close"),
        ({"throttle": 1.0}, "throttled for 1 s; 2 affected so far", "--throttle"),
    ):
        found = _from_request_fault(1, {**fault, **what})
        assert found.text.startswith("PRODUCE requests from ada for orders-1 ")
        assert words in found.text
        assert {option, "--client-id", "--partition"} <= {*found.command}
    for trouble, words in (
        ({"trouble": "cut", "to": None}, "the link to all other nodes is cut"),
        ({"trouble": "delay", "to": 2, "seconds": 0.2}, "requests to node 2 are delayed by 0.2 s"),
        ({"trouble": "isr", "topic": "orders", "partition": 0, "isr": [1]}, "the ISR of orders-0 is restricted to 1"),
        ({"trouble": "full disk"}, "full disk"),
    ):
        assert _from_cluster_fault(1, {"id": "1", **trouble}).text == words


def test_only_equal_faults_of_different_brokers_are_merged() -> None:
    faults = [
        _from_request_fault(node, {"id": name, "delay": delay, "done": 2})
        for node, name, delay in ((1, "a", 1), (1, "b", 1), (2, "c", 1), (2, "d", 5))
    ]
    assert [(fault.id, fault.affected) for fault in merge_nodes(faults)] == [("1:a 2:c", 4), ("1:b", 2), ("2:d", 2)]


async def test_fault_is_shown_on_every_page_until_it_is_removed(kafka_broker: Cluster, kafka: Kafka) -> None:
    topic = kafka.topic()
    controls = Controls(lambda: {1: str(kafka_broker.control().url)}, ["a file"])
    async with ConsoleClient(kafka.bootstrap_servers, controls=controls) as console_client:
        page = await console_client.get("/faults")
        wrong = await console_client.send(page, "Add fault", error="NO_SUCH_ERROR", topic=topic)
        assert "unknown error 'NO_SUCH_ERROR'" in wrong.main
        page = await console_client.send(page, "Add fault", error="UNKNOWN_SERVER_ERROR", topic=topic)
        words = f"PRODUCE requests for {topic} fail with UNKNOWN_SERVER_ERROR; 0 affected so far"
        assert f"Broker 1: {words}." in page.main
        same = next(code.get_text() for code in page.soup.select(".command code") if "fault add" in code.get_text())
        options = f"--topic {topic} --error UNKNOWN_SERVER_ERROR --ready-file '{Path('a file').absolute()}'"
        assert same == f"blumfeld fault add PRODUCE {options}"
        page = await console_client.get("/topics")
        assert words in page.soup.select_one("#state").get_text()
        page = await console_client.send(page, "Remove fault")
        assert "Fault removed." in page.main
        assert page.soup.select_one("#state form") is None
        kafka.produce(topic, "two coffees")
    async with ConsoleClient(kafka.bootstrap_servers, controls=controls, is_read_only=True) as console_client:
        with kafka_broker.fault("produce", delay=1, topic=topic) as shown:
            page = await console_client.get("/faults")
            assert "delayed by 1 s" in page.text
            assert page.soup.select("form button") == []
    assert take_unfired() == [shown]


async def test_fault_actions_are_rejected_without_control_ports(console_client: ConsoleClient) -> None:
    assert "Faults" not in (await console_client.get("/topics")).soup.select_one("nav").get_text()
    token = (await console_client.get("/new-topic")).form("Create").input["value"]
    for path in "add", "clock", "save", "restore?name=morning":
        page = await console_client.post(f"/faults/{path}", {"token": token, "verb": "freeze"})
        assert (page.status, "blumfeld up --control-port" in page.main) == (400, True), path


@pytest.mark.slow
async def test_clock_and_snapshots_of_several_brokers() -> None:
    with Cluster(brokers=3) as cluster:
        kafka = cluster.kafka
        kafka.topic("orders", partitions=3)
        kafka.produce("orders", "two coffees")
        controls = Controls(lambda: {each.id: str(each.control.url) for each in cluster.brokers.values()})
        async with ConsoleClient(cluster.bootstrap_servers, controls=controls) as console_client:
            page = await console_client.send(await console_client.get("/faults"), "Save", name="morning")
            assert [row["snapshot"] for row in page.rows("snapshots")] == ["morning"]
            kafka.produce("orders", "a tea")
            page = await console_client.get(page.soup.select_one("#snapshots tbody a")["href"])
            page = await console_client.send(page, "Restore")
            assert 'Restored snapshot "morning".' in page.main
            assert [record.value for record in kafka.consume("orders")] == [b"two coffees"]
            page = await console_client.send(
                await console_client.get("/faults"), "Add fault", effect="delay", seconds="0.01"
            )
            client = ClusterClient(Env.real(), cluster.bootstrap_servers, client_id="application")
            for partition in (0, 1, 2, 2):
                await Producer(client).send("orders", [Message(b"a tea", partition=partition)], now_ms=0)
            await client.close()
            page = await console_client.until("/faults", lambda page: "4 affected so far" in page.main)
            assert "1 active fault PRODUCE requests are delayed by 0.01 s; 4 affected so far" in page.text
            (fault,) = page.soup.select(".disturbance")
            assert "Brokers 1, 2, 3: " in fault.get_text()
            assert fault.code.get_text() == "blumfeld fault add PRODUCE --delay 0.01"
            removal = {field["name"]: field["value"] for field in fault.select("input")}
            assert "No active faults." in (await console_client.post("/faults/undo", removal)).main
            page = await console_client.send(await console_client.get("/faults"), "Advance clock", seconds="3600")
            assert "1 active fault the clock is 1 h ahead" in page.text
            page = await console_client.send(page, "Freeze clock")
            assert page.main.count("(frozen)") == 3
            page = await console_client.post("/faults/undo", {"token": page.soup.select_one("#undo input")["value"]})
            assert "No active faults." in page.main
            page = await console_client.post(
                "/faults/restore?name=evening", {"token": page.form("Save").input["value"]}
            )
            assert "snapshot 'evening' does not exist" in page.main
