"""Tests the broker's record of its clients: identity, topics and errors."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from confluent_kafka import Producer
from kafka import KafkaConsumer

from blumfeld.control.injection.connection_activity import MAX_ERRORS, MAX_TOPICS, ConnectionActivity
from blumfeld.testing import Cluster, Kafka, unique_name

REQUEST = SimpleNamespace(transactional_id=None, group_id="kitchen")


def line(api: str, at_ms: int, *topics: str, errors: tuple[str, ...] = ()) -> Any:
    return SimpleNamespace(api=api, at_ms=at_ms, topics={topic: [0] for topic in topics}, errors=errors)


def test_connection_activity_keeps_only_the_most_recent_entries() -> None:
    deeds = ConnectionActivity()
    for at_ms in range(MAX_TOPICS * 2):
        asked = line("PRODUCE", at_ms, f"orders-{at_ms}", errors=(f"ERROR_{at_ms}", "REBALANCE_IN_PROGRESS"))
        deeds.record_request(asked, REQUEST)
        deeds.record_response(asked, throttled_ms=at_ms)
    deeds.record_request(line("FETCH", 1000, "bills"), REQUEST)
    told = deeds.to_json()
    assert (len(told["writes"]), list(told["reads"]), told["groups"]) == (MAX_TOPICS, ["bills"], ["kitchen"])
    assert min(told["writes"].values()) == MAX_TOPICS
    assert [each["last_ms"] for each in told["refusals"]] == list(range(100 - MAX_ERRORS, 100))
    assert (told["requests"], told["last_api"], told["throttled_ms"]) == (101, "FETCH", 99)


def test_repeated_error_records_its_first_and_last_time() -> None:
    deeds = ConnectionActivity()
    for at_ms in 5, 7, 9:
        deeds.record_response(line("PRODUCE", at_ms, "orders", errors=("NOT_ENOUGH_REPLICAS",)), 0)
    [refusal] = deeds.to_json()["refusals"]
    assert (refusal["first_ms"], refusal["last_ms"], refusal["times"]) == (5, 9, 3)


def test_clients_are_reported_with_their_software_and_activity(kafka_broker: Cluster, kafka: Kafka) -> None:
    control, topic, name = kafka_broker.control(), kafka.topic(), unique_name("waiter")

    def told(**what: Any) -> dict[str, Any]:
        return {each["client_id"]: each for each in control.ask("clients", **what)}

    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "client.id": name})
    producer.list_topics(timeout=20)
    # it may have connected before tracking started
    assert told()[name]["software"] in ("confluent-kafka-python", "librdkafka")
    producer.produce(topic, b"two coffees")
    assert producer.flush(20) == 0
    reader = KafkaConsumer(topic, bootstrap_servers=kafka.bootstrap_servers, client_id=f"{name}-2", group_id=name)
    while f"{name}-2" not in told(topic=topic):
        reader.poll(100)
    found = told(topic=topic)
    assert (list(found[name]["writes"]), list(found[name]["reads"])) == ([topic], [])
    assert (list(found[f"{name}-2"]["writes"]), list(found[f"{name}-2"]["reads"])) == ([], [topic])
    assert found[name]["user"] == "User:ANONYMOUS"
    assert found[name]["open"]
    assert "blumfeld-testing" not in told()
    reader.close()
    while told(topic=topic)[f"{name}-2"]["open"]:
        pass  # the broker notices the disconnect asynchronously
    lines = control.ask("requests", client_id=name, last=1)
    assert [each["api"] for each in lines] == [control.ask("requests", client_id=name)[-1]["api"]]

    assert control.ask("clients", topic="nobody-has-it") == []
