"""Tests the warning of `blumfeld produce --json` about a schema ID that is not one of the topic's subject."""

from __future__ import annotations

import pytest

from blumfeld.cli.records.subject_check import SubjectCheck
from blumfeld.client.producing import Message
from blumfeld.schemas.registry_client import RegistryError
from blumfeld.schemas.serde import Serde
from blumfeld.schemas.wire_format import write_schema_id
from blumfeld.testing import Cluster
from tests.cli.shell import blumfeld
from tests.cli.simulated_records import REGISTRY_URL, simulated_commands
from tests.schemas.memory_registry import MemoryRegistry

LATEST_ID = 1


class Lookups:
    """A registry that gives one response to every request."""

    def __init__(self, response):
        self.response, self.count = response, 0

    def with_timeout(self, _):
        return self

    def request(self, *_path, **_query):
        self.count += 1
        if isinstance(self.response, Exception):
            raise self.response
        return self.response


@pytest.mark.parametrize(
    ("ids", "response", "requests", "warning"),
    [
        ([LATEST_ID], [], 0, ""),
        ([7, 8, 7], ["bills-value", "orders-value"], 2, ""),
        ([7, 8], ["people-value"], 1, "ID 7, which belongs to people-value and not to orders-value"),
        ([7, 8], RegistryError("Not found", 404, 40403), 1, "ID 7, which belongs to no subject"),
        ([7, 8], RegistryError("Forbidden", 403, 40301), 1, ""),
        ([7, 8], RegistryError("No such route", 404, 404), 1, ""),
    ],
)
def test_lookups_and_warnings(capsys, ids, response, requests, warning):
    registry, encoders = Lookups(response), {"value": Serde(MemoryRegistry('"int"')).encoder(LATEST_ID)}
    check = SubjectCheck(registry, "orders")
    for schema_id in ids:
        check.check(Message(write_schema_id(schema_id) + b"\2", key=write_schema_id(99)), encoders)
    assert registry.count == requests
    errors = capsys.readouterr().err
    assert warning in errors if warning else not errors


@pytest.mark.slow
def test_an_export_of_another_registry_gets_advice_that_works():
    line = '{"value": 1, "value_schema_id": 1, "value_base64": "AAAAAAEC"}'
    with Cluster(registry=True) as cluster:
        cluster.registry.register("people-value", '"int"', "AVRO")
        cluster.registry.register("orders-value", '"long"', "AVRO")
        command = ("produce", "orders", "--json", "-q", "--registry", cluster.registry.url)
        warned = blumfeld(*command, stdin=line, bootstrap=cluster.bootstrap_servers)
        advised = blumfeld(*command, "--value-schema=orders-value", stdin=line, bootstrap=cluster.bootstrap_servers)
        assert [record.value_schema_id for record in cluster.kafka.consume("orders", decode=True)] == [1, 2]
    assert warned.returncode == 0
    assert "belongs to people-value" in warned.stderr
    assert not advised.stderr


def test_a_key_is_checked_after_a_value_that_needs_no_lookup(capsys):
    encoder = Serde(MemoryRegistry('"int"')).encoder(LATEST_ID)
    message = Message(write_schema_id(LATEST_ID) + b"\2", key=write_schema_id(7) + b"\2")
    SubjectCheck(Lookups(["orders-value"]), "orders").check(message, {"value": encoder, "key": encoder})
    assert "belongs to orders-value and not to orders-key" in capsys.readouterr().err


@pytest.mark.slow
def test_produce_warns_of_an_unknown_id_and_sends_the_record_unchanged():
    with simulated_commands() as cli:
        topic = cli.topic(schemas=['"int"'])
        result = cli.run("produce", topic, "--json", "--registry", REGISTRY_URL, stdin=b'{"value_base64": "AAAAAAcC"}')
        assert [record.value for record in cli.kafka.consume(topic)] == [write_schema_id(7) + b"\2"]
    assert "ID 7, which belongs to no subject" in result.err


def test_a_soft_deleted_version_still_belongs_to_its_subject(capsys):
    registry, encoders = Lookups(None), {"value": Serde(MemoryRegistry('"int"')).encoder(LATEST_ID)}
    registry.request = lambda *_, deleted=False: ["orders-value"] if deleted else []
    SubjectCheck(registry, "orders").check(Message(write_schema_id(7) + b"\2"), encoders)
    assert capsys.readouterr().err == ""
