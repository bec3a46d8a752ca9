"""Tests that a Protobuf record keeps its message type when a copy is encoded with another version of its schema."""

from __future__ import annotations

import pytest

from blumfeld.cli.records.record_encoding import RecordEncoder
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.console import schema_fields
from blumfeld.schemas.serde import Serde
from tests.schemas.memory_registry import MemoryRegistry

OLD = 'syntax = "proto3"; message Order { int32 cents = 1; } message Refund { int32 cents = 1; }'
NEW = OLD.replace("1;", "1; string note = 2;")
RENAMED = NEW.replace("Refund", "Credit")


class ProtobufRegistry(MemoryRegistry):
    def request(self, *arguments, **options):
        return super().request(*arguments, **options) | {"schemaType": "PROTOBUF"}


@pytest.mark.parametrize(
    ("latest", "schema_option", "message_option", "expected", "warning"),
    [
        (NEW, "2", None, "Refund", ""),
        (NEW, "2", "Order", "Order", ""),
        (RENAMED, "2", None, "Order", "has no message Refund"),
        (RENAMED, "2", "Credit", "Credit", ""),
        (NEW, None, "Refund", "Refund", ""),
        (NEW, None, "Order", "Refund", "--value-message needs --value-schema"),
    ],
    ids=["kept", "converted", "missing", "renamed", "repeated", "no schema option"],
)
def test_an_exported_refund(capsys, latest, schema_option, message_option, expected, warning):
    registry = ProtobufRegistry(OLD, latest)
    schemas, messages = {"key": None, "value": schema_option}, {"key": None, "value": message_option}
    encoder = RecordEncoder(registry, "orders", schemas, messages, uses_header=False)
    sent = encoder.from_fields({"value": {"cents": 450}, "value_schema_id": 1, "value_message": "Refund"})
    assert Serde(registry).decode(sent.value).message == expected
    errors = capsys.readouterr().err
    assert warning in errors if warning else not errors


@pytest.mark.parametrize(("latest", "expected"), [(NEW, "Refund"), (RENAMED, "Order")], ids=["kept", "missing"])
def test_a_refund_that_gets_a_new_field_in_the_console(latest, expected):
    serde, warnings = Serde(ProtobufRegistry(OLD, latest)), []
    record = Consumed("orders", 0, 0, 0, None, serde.encoder(1, message="Refund").encode({"cents": 450}), ())
    data, _ = schema_fields.encode(serde, "orders", "value", '{"note": "cold"}', record, warnings.append)
    assert serde.decode(data).message == expected
    assert bool(warnings) == (expected != "Refund")
