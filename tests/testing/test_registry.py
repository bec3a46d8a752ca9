"""Tests the test kit's schema registry: encoding, assertions, seeds, reset, snapshots and the pytest fixture."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

from blumfeld.launch.seed.seed_file import SeedError, read_seed
from blumfeld.testing import Cluster, Kafka, RegistryError, SchemaRegistry
from tests.testing.pytest_runs import run

ORDER: dict[str, Any] = {
    "type": "record",
    "name": "Order",
    "fields": [{"name": "id", "type": "int"}, {"name": "note", "type": "string", "default": ""}],
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(registry=True, requests=True, timeout_s=60) as cluster:
        yield cluster


@pytest.mark.slow
def test_avro_records_are_encoded_compared_and_decoded(cluster: Cluster) -> None:
    kafka, topic = cluster.kafka, cluster.kafka.topic()
    time = {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}}
    schema_id = cluster.registry.register(f"{topic}-value", {**ORDER, "fields": [*ORDER["fields"], time]})
    cluster.registry.register(f"{topic}-key", '"int"')
    order = {"id": 1, "at": datetime(2020, 1, 1, tzinfo=UTC)}
    kafka.produce(topic, order, b"\0raw", None, key=7)
    with kafka.transaction() as transaction:
        transaction.produce(topic, {**order, "id": 2})

    stored = kafka.consume(topic)[0].value
    deserialize = AvroDeserializer(SchemaRegistryClient(cluster.registry.confluent))
    assert deserialize(stored, SerializationContext(topic, MessageField.VALUE)) == {**order, "note": ""}
    first, raw, tombstone, last = kafka.consume(topic, decode=True)
    assert (first.key, first.value_schema_id, first.raw.value) == (7, schema_id, stored)
    assert (raw.value, raw.value_schema_id, tombstone.value, last.value["id"]) == (b"\0raw", None, None, 2)
    kafka.assert_produced(topic, order, key=7, times=1)
    kafka.assert_produced(topic, stored, times=1)
    kafka.assert_produced(topic, lambda value: isinstance(value, dict) and value["id"] == 2, times=1)
    for different in ({"id": 3}, {"note": "x"}):
        kafka.assert_not_produced(topic, {**order, **different}, timeout=0)
    for invalid in ({"id": True}, {"unknown": 1}):
        with pytest.raises(AssertionError, match="fits none of the topic's schemas"):
            kafka.assert_not_produced(topic, {**order, **invalid}, timeout=0)
    with pytest.raises(AssertionError, match=r"key 7  value \{'id': 1"):
        kafka.assert_not_produced(topic, order, timeout=0)
    with pytest.raises(ValueError, match=f"value for {topic}.*id"):
        kafka.produce(topic, {**order, "id": "one"})
    assert "_schemas" not in kafka.topics()
    assert not [request for request in cluster.requests() if request.client_id == "blumfeld-registry"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "schema", ['syntax = "proto3"; message M { int64 id = 1; string note = 2; }', '{"type": "object"}']
)
def test_other_formats_work_through_a_registry_url(cluster: Cluster, schema: str) -> None:
    with Kafka(cluster.bootstrap_servers, registry=cluster.registry.url) as kafka:
        topic, plain = kafka.topic(), kafka.topic()
        cluster.registry.register(f"{topic}-value", schema)
        kafka.produce(topic, {"id": 0, "note": "tea"}, key="k")
        kafka.assert_produced(topic, {"id": 0, "note": "tea"}, key="k")
        kafka.assert_produced(topic, '{"id": 0, "note": "tea"}')
        kafka.assert_not_produced(topic, {"id": 1, "note": "tea"}, timeout=0)
        assert kafka.consume(topic, decode=True)[0].value["note"] == "tea"
        kafka.produce(plain, {"id": 1})
        assert kafka.assert_produced(plain, {"id": 1})[0].value == b'{"id": 1}'
        kafka.registry = None
        with pytest.raises(ValueError, match="requires a schema registry"):
            kafka.consume(topic, decode=True)


@pytest.mark.slow
def test_ids_are_not_reused_after_restore_or_reset(cluster: Cluster) -> None:
    registry = cluster.registry
    cluster.reset()
    kept = registry.register("kept", '"int"')
    cluster.snapshot()
    discarded = registry.register("discarded", '"long"')
    cluster.restore()
    with pytest.raises(RegistryError):
        registry.encode(discarded, 1)
    assert registry.subjects() == ["kept"]
    assert registry.decode(registry.encode(kept, 5)) == 5
    assert registry.register("later", '"string"') == discarded + 1
    cluster.reset()
    assert registry.subjects() == []
    assert registry.register("last", '"bytes"') == discarded + 2


@pytest.mark.slow
def test_seed_registers_versions_and_references_and_encodes_records(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "order.avsc").write_text(json.dumps(ORDER))
    (tmp_path / "seed.yaml").write_text("""
schemas:
  order: {file: order.avsc}
  bills-key:
    - {schema: '"string"', compatibility: none}
    - schema: '"int"'
  bills-value:
    schema: {type: record, name: Bill, fields: [{name: order, type: Order}]}
    references: [{name: Order, subject: order}]
topics:
  bills:
    records:
      - {key: 4, value: {order: {id: 1}}}
      - {value_base64: cmF3}
""")
    assert cluster.kafka.seed(tmp_path / "seed.yaml") == ["bills"]
    assert cluster.kafka.seed(tmp_path / "seed.yaml") == []
    assert cluster.registry.versions("bills-key") == [1, 2]
    records = cluster.kafka.consume("bills", decode=True)
    assert [(r.key, r.value) for r in records] == [(4, {"order": {"id": 1, "note": ""}}), (None, b"raw")]


@pytest.mark.slow
def test_text_finer_than_its_type_is_truncated_and_logged(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    kafka, topic, text = cluster.kafka, "punches", "2024-01-01T00:00:00.123456"
    schema = {"type": "long", "logicalType": "timestamp-millis"}
    kafka.seed({"schemas": {f"{topic}-value": {"schema": schema}}, "topics": {topic: {"records": [text]}}})
    kafka.produce(topic, text)
    kafka.assert_produced(topic, text, times=2)
    assert [record.value.microsecond for record in kafka.consume(topic, decode=True)] == [123_000, 123_000]
    assert caplog.text.count(f"{text!r} was truncated") == 2


@pytest.mark.slow
def test_a_float_beside_a_windowed_key_reaches_the_test_as_a_plain_float(cluster: Cluster) -> None:
    kafka, topic = cluster.kafka, cluster.kafka.topic()
    cluster.registry.register(f"{topic}-value", '"float"')
    cluster.registry.register(f"{topic}-key", '"string"')
    key = cluster.registry.encode(f"{topic}-key", "north") + (1772353800000).to_bytes(8)
    kafka.produce(topic, 19.99, key=key)

    (consumed,) = kafka.consume(topic, decode=True)
    (asserted,) = kafka.assert_produced(topic, lambda value: type(value) is float, times=1, decode=True)
    assert consumed.key == asserted.key == key
    for value in (consumed.value, asserted.value, cluster.registry.decode(consumed.raw.value or b"")):
        assert type(value) is float


@pytest.mark.slow
def test_a_failed_assertion_shows_all_digits(cluster: Cluster) -> None:
    kafka, topic = cluster.kafka, cluster.kafka.topic()
    cluster.registry.register(f"{topic}-value", '{"properties": {"total": {"type": "number"}}}')
    kafka.produce(topic, {"total": Decimal("987654321098765.43")})
    with pytest.raises(AssertionError, match=r"(?s)'total': 987654321098765\.43.*found 987654321098765\.43"):
        kafka.assert_produced(topic, {"total": Decimal("987654321098765.42")}, timeout=0)


@pytest.mark.slow
def test_seed_that_the_registry_rejects_creates_no_topic(cluster: Cluster) -> None:
    with pytest.raises(ValueError, match=r"schemas\.bad\[1\].*409"):
        cluster.kafka.seed({"schemas": {"bad": [{"schema": '"int"'}, {"schema": '"string"'}]}, "topics": ["bad"]})
    assert "bad" not in cluster.registry.subjects()
    with pytest.raises(ValueError, match=r"topics\.bad\.records\[0\]\.value"):
        cluster.kafka.seed({"schemas": {"bad-value": {"schema": ORDER}}, "topics": {"bad": {"records": ["{}"]}}})
    assert "bad" not in cluster.kafka.topics()


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ({}, "expected either `schema`"),
        ([], "expected a mapping"),
        ({"file": "missing.avsc"}, "cannot read the schema"),
        ({"schema": "x", "type": "xml"}, "expected AVRO"),
        ({"schema": "x", "references": [{"subject": "s"}]}, r"references\[0\]\.name"),
    ],
)
def test_invalid_schema_entry_names_its_location(entry: object, message: str) -> None:
    with pytest.raises(SeedError, match=rf"schemas\.s.*{message}"):
        read_seed({"schemas": {"s": entry}})


SUITE = """
    import pytest
    from blumfeld.testing import RegistryError

    ids = []

    def change(kafka, registry):
        ids.append(registry.register("t-value", {"type": "fixed", "name": "F", "size": len(ids) + 1}))
        assert ids[-1] not in ids[:-1]
        with pytest.raises(RegistryError):
            registry.register("t-value", '"int"')
        registry.set_compatibility("NONE")
        registry.register("t-value", '"int"')
        kafka.produce("t", "5")
        kafka.assert_produced("t", 5)

    @pytest.mark.parametrize("repeat", range(2))
    def test_session(kafka, kafka_registry, blumfeld_registry, repeat):
        assert kafka_registry is blumfeld_registry
        assert kafka_registry.subjects() == kafka.topics() == []
        change(kafka, kafka_registry)

    def test_without_the_fixture(kafka):
        assert kafka.registry is None
        assert kafka._run(kafka._kit_connection.is_unknown("_schemas"))
        ids.clear()

    @pytest.mark.kafka(brokers=BROKERS, seed={"schemas": {"seeded": {"schema": '"string"'}}})
    @pytest.mark.parametrize("repeat", range(3))
    def test_seeded(kafka, repeat):
        assert kafka.registry.subjects() == ["seeded"]
        kafka.registry.delete_subject("seeded")
        change(kafka, kafka.registry)
        if RESTARTS and repeat == 1:
            kafka.cluster.restart()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "brokers", "restarts"),
    [
        ((), 1, False),
        pytest.param(("-o", "kafka_isolation=reset"), 1, True, marks=pytest.mark.full),
        pytest.param(("--kafka-chaos=3",), 3, True, marks=pytest.mark.full),
    ],
)
def test_fixture_undoes_changes(tmp_path: Path, options: tuple[str, ...], brokers: int, restarts: bool) -> None:
    suite = SUITE.replace("BROKERS", str(brokers)).replace("RESTARTS", str(restarts))
    assert "6 passed" in run(tmp_path, *options, test_suite=suite)


@pytest.mark.full
def test_fixture_deletes_only_its_own_subjects_of_an_existing_registry(cluster: Cluster, tmp_path: Path) -> None:
    cluster.registry.register("theirs", '"int"')
    before = cluster.registry.subjects()
    suite = """
        def test_register(kafka_registry):
            kafka_registry.register("theirs", '"int"')
            kafka_registry.register("mine", '"int"')
    """
    external = ("--kafka", cluster.bootstrap_servers)
    assert "1 skipped" in run(tmp_path, *external, test_suite=suite)
    assert "1 passed" in run(tmp_path, *external, "--kafka-registry", cluster.registry.url, test_suite=suite)
    assert cluster.registry.subjects() == before


@pytest.mark.full
@pytest.mark.parametrize(
    "security",
    [
        {"user": "alice:secret", "tls": True},
        {"sasl": "OAUTHBEARER"},
        {"tls": True, "config": {"ssl.client.auth": "required"}},
        {"seed": {"users": {"alice": "secret"}, "acls": ["alice --producer --topic orders"]}},
    ],
)
def test_registry_of_a_secured_cluster_requires_a_password(security: dict[str, Any]) -> None:
    with Cluster(registry=True, **security) as cluster:
        with pytest.raises(RegistryError, match="requires authentication"):
            SchemaRegistry(cluster.registry.url).subjects()
        cluster.registry.register("s", '"int"')
        assert SchemaRegistryClient(cluster.registry.confluent).get_subjects() == ["s"]
