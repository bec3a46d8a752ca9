"""Tests seed file formats, error messages, and clusters that start from a seed."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from kafka import KafkaConsumer

from blumfeld.client.producing import Message
from blumfeld.launch.seed.seed_file import SeedError, apply_seed_at, read_seed
from blumfeld.testing import Cluster, Kafka, RequestFailed
from tests.cli.shell import blumfeld
from tests.helpers.schema_copies import stored_schema

YAML = """\
# what the shop begins with
topics:
  orders:
    partitions: 2
    config: {retention.ms: 3600000}
    records:
      - no
      - {key: table 4, value: 1.10, headers: {waiter: Ada}, partition: 1}
      - {key: gone, value: null}
  empty:
    config: {cleanup.policy: [compact, delete]}
users: {alice: secret}
acls:
  - alice --consumer --topic orders --group kitchen
"""
TOML = """\
acls = ["alice --consumer --topic orders --group kitchen"]
[users]
alice = "secret"
[topics.orders]
partitions = 2
config = { "retention.ms" = 3600000 }
records = ["no", { key = "table 4", value = "1.10", headers = { waiter = "Ada" }, partition = 1 },
  { key = "gone", value_base64 = "" }]
[topics.empty.config]
"cleanup.policy" = ["compact", "delete"]
"""


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("seed.yaml", YAML.encode()),
        ("seed.yml", b"\xef\xbb\xbf" + YAML.replace("\n", "\r\n").encode()),
        ("seed", YAML.encode("utf-16")),
        ("seed.toml", TOML.encode()),
        ("seed.toml", b"\xef\xbb\xbf" + TOML.replace("\n", "\r\n").encode()),
    ],
    ids=["yaml", "from Windows", "UTF-16", "toml", "toml from Windows"],
)
def test_yaml_and_toml_seeds_parse_in_common_encodings(tmp_path: Path, name: str, content: bytes) -> None:
    (tmp_path / name).write_bytes(content)
    seed = read_seed(tmp_path / name)
    orders, empty = seed.topics
    assert (orders.name, orders.partitions, empty.name, empty.partitions) == ("orders", 2, "empty", -1)
    assert (orders.config, empty.config) == ({"retention.ms": "3600000"}, {"cleanup.policy": "compact,delete"})
    assert orders.records[:2] == [
        Message(b"no"),
        Message(b"1.10", b"table 4", (("waiter", b"Ada"),), None, 1),
    ]
    assert orders.records[2].value in (None, b"")
    assert (seed.users, len(seed.acls)) == ({"alice": "secret"}, 1)


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ("topics:\n  orders:\n    partitions: two", "topics.orders.partitions: expected an integer, not 'two'"),
        ("topics:\n  orders:\n    partition: 2", "topics.orders: unknown key 'partition': did you mean part"),
        ("topics:\n  orders: {}\n  orders: {}", "line 3: duplicate key 'orders'"),
        ("topics:\n\torders:", "line 2: invalid YAML"),
        ("topics: [orders", "line 1: invalid YAML"),
        ('{"topics": {"orders": {"records": [{"key": "a"}]}}}', "topics.orders.records[0]: the object has no `value`"),
        ('{"topics": {"orders": {"records": "a"}}}', "topics.orders.records: expected a list"),
        ("orders", "expected a mapping with the keys topics, users, acls"),
        ("", "expected a mapping"),
        ("users: [alice]", "users.alice: a user needs a password"),
    ],
)
def test_seed_errors_name_the_file_and_location(tmp_path: Path, content: str, text: str) -> None:
    file = tmp_path / "seed.yaml"
    file.write_text(content)
    with pytest.raises(SeedError) as refused:
        read_seed(file)
    assert text in str(refused.value)
    assert str(file) in str(refused.value)


@pytest.mark.slow
def test_test_cluster_applies_seed_topics_users_and_acls(tmp_path: Path) -> None:
    (tmp_path / "seed.yaml").write_text(YAML)
    with Cluster(seed=tmp_path / "seed.yaml") as cluster:
        assert cluster.kafka.topics() == ["empty", "orders"]
        assert {record.value for record in cluster.kafka.consume("orders")} == {b"no", b"1.10", None}
        settings: dict[str, Any] = {**cluster.clients.kafka_python, "auto_offset_reset": "earliest"}
        consumer = KafkaConsumer("orders", group_id="kitchen", **settings)
        assert next(consumer).value in (b"no", b"1.10", None)
        consumer.close()
        with (
            Kafka(cluster.bootstrap_servers, security=cluster.clients.security, timeout_s=2) as alice,
            pytest.raises(RequestFailed, match="AUTHORIZATION_FAILED"),
        ):
            alice.produce("orders", "not hers to write")


@pytest.mark.slow
def test_seed_is_applied_once_before_the_broker_is_ready(tmp_path: Path) -> None:
    seed = tmp_path / "seed.json"
    seed.write_text(json.dumps({"topics": {"orders": {"records": ["two coffees"]}}, "users": {"alice": "secret"}}))
    for brokers in ((), ("--brokers", "2")):
        data = str(tmp_path / f"data{len(brokers)}")
        inside = ["blumfeld", "consume", "orders", "--from-start", "--json"]
        for _ in range(2):
            done = blumfeld("run", "--data", data, *brokers, "--seed", str(seed), sys.executable, "-m", *inside)
            assert done.returncode == 0, done.stderr
            assert [json.loads(line)["value"] for line in done.stdout.splitlines()] == ["two coffees"]


def test_kafka_fixture_seeds_topics_once_and_rejects_users(kafka: Kafka) -> None:
    assert kafka.seed({"topics": {"seeded": {"records": ["a tea"]}}}) == ["seeded"]
    assert kafka.seed({"topics": {"seeded": {"records": ["a tea"]}}}) == []
    kafka.assert_produced("seeded", "a tea", times=1)
    with pytest.raises(ValueError, match="when a cluster is created"):
        kafka.seed({"users": {"alice": "secret"}})


SEEDS = {
    "plain": {"topics": {"a": {"records": ["tea"]}, "_schemas": {}}},
    "encoded": {"topics": {"a": {}, "b": {"records": ["tea", "\0\0\0\0\1\6"]}}},
    "schemas": {"schemas": {"a-value": {"schema": '"int"'}}},
    "copy": {"topics": {name: {"records": [stored_schema("a-value", 1, '"int"')]} for name in ("a", "_schemas")}},
}


@pytest.fixture
def steps(monkeypatch):
    """Fakes of the steps of `apply_seed_at`, which then contacts no cluster."""
    steps = AsyncMock(apply_seed=AsyncMock(return_value=[]))
    monkeypatch.setattr("blumfeld.client.cluster.ClusterClient", Mock(return_value=AsyncMock()))
    monkeypatch.setattr("blumfeld.launch.seed.schemas.load_schemas", steps.load_schemas)
    monkeypatch.setattr("blumfeld.launch.seed.seed_file.apply_seed", steps.apply_seed)
    return steps


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("seed", "has_registry", "loads_schemas", "uses_registry"),
    [
        ("plain", True, False, False),
        ("encoded", True, False, True),
        ("encoded", False, False, False),
        ("schemas", True, True, True),
        ("copy", True, True, True),
        ("copy", False, True, False),
    ],
)
async def test_a_start_uses_the_registry_only_for_schemas(steps, seed, has_registry, loads_schemas, uses_registry):
    await apply_seed_at("unused.invalid:1", read_seed(SEEDS[seed]), {}, Mock() if has_registry else None)
    options = steps.apply_seed.call_args.kwargs
    assert steps.load_schemas.called == loads_schemas
    assert (options["registry"] is not None) == uses_registry
    assert options["undo_failure"], "a corrected seed would skip a partly written topic"


@pytest.mark.parametrize(
    ("is_filled", "created", "skipped"),
    [(True, ["a"], []), (True, [], ["a"]), (False, ["a"], ["_schemas"]), (False, [], ["a, _schemas"])],
)
async def test_a_start_names_the_topics_whose_records_it_has_skipped(steps, caplog, is_filled, created, skipped):
    steps.load_schemas.return_value, steps.apply_seed.return_value = is_filled, created
    await apply_seed_at("unused.invalid:1", read_seed(SEEDS["copy"]), {})
    assert [message.rpartition(": ")[2] for message in caplog.messages] == skipped
