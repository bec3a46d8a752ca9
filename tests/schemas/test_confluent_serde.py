"""Tests that confluent-kafka reads the records that `Serde` encodes, and the reverse."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format, message_factory

from blumfeld.schemas.protobuf.compiler import compile_file
from blumfeld.schemas.registry_client import RegistryClient
from blumfeld.schemas.serde import Serde
from blumfeld.testing import unique_name
from tests.schemas.registry_fixture import registry_fixture  # noqa: F401
from tests.schemas.samples import ORDERS, SAMPLES

pytestmark = pytest.mark.slow


LINE = {"cents": 1 << 60, "receipt": b"\xff\0"}


@pytest.mark.parametrize("uses_header", [False, pytest.param(True, marks=pytest.mark.full)])
@pytest.mark.parametrize(
    ("schema_type", "message", "value"),
    [*((name, "", ORDERS[1]) for name in SAMPLES), ("PROTOBUF", "shop.Refund.Line", LINE)],
)
def test_both_directions(registry: RegistryClient, schema_type: str, message: str, value: Any, uses_header: bool):
    topic, sample, serde = unique_name("orders"), SAMPLES[schema_type], Serde(registry)
    schema_id = sample.register(registry, topic)[1]
    # confluent-kafka cannot use the latest version for a nested message.
    settings = {"auto.register.schemas": bool(message), "use.latest.version": not message}
    if uses_header:
        settings["schema.id.serializer"] = header_schema_id_serializer
    their_value = value
    with SchemaRegistryClient({"url": registry.url}) as client:
        if schema_type == "PROTOBUF":
            pool = compile_file(sample.versions[1], {sample.reference_name: sample.reference}).file.pool
            message_class = message_factory.GetMessageClass(pool.FindMessageTypeByName(message or "shop.Order"))
            their_value = message_class(**value)
            serialize, deserialize = (
                ProtobufSerializer(message_class, client, settings),
                ProtobufDeserializer(message_class),
            )
        elif schema_type == "AVRO":
            serialize, deserialize = AvroSerializer(client, conf=settings), AvroDeserializer(client)
        else:
            serialize = JSONSerializer(client.get_schema(schema_id), client, conf=settings)
            deserialize = JSONDeserializer(None, schema_registry_client=client)

        context = SerializationContext(topic, MessageField.VALUE, [])
        theirs = serialize(their_value, context)
        assert bool(context.headers) == uses_header
        assert serde.decode(theirs, "value", context.headers).value == value

        encoder = serde.latest(topic, "value", message)
        ours, *headers = encoder.encode_with_header(value) if uses_header else (encoder.encode(value),)
        assert (ours, headers) == (theirs, context.headers) or schema_type == "JSON"
        read = deserialize(ours, SerializationContext(topic, MessageField.VALUE, headers))
    if schema_type == "PROTOBUF":
        assert json_format.MessageToDict(read) == json_format.MessageToDict(their_value)
    else:
        assert read == value


def test_avro_logical_types(registry: RegistryClient):
    moment = datetime(1969, 3, 4, 5, 6, 7, 8000, tzinfo=UTC)
    decimal = {"logicalType": "decimal", "precision": 9, "scale": 2}
    fields = {
        "price": ({"type": "bytes", **decimal}, Decimal("-1.29")),
        "total": ({"type": "fixed", "name": "Total", "size": 8, **decimal}, Decimal("1234567.80")),
        "id": ({"type": "string", "logicalType": "uuid"}, UUID(int=7)),
        "day": ({"type": "int", "logicalType": "date"}, moment.date()),
        "opens": ({"type": "int", "logicalType": "time-millis"}, time(8, 30)),
        "closes": ({"type": "long", "logicalType": "time-micros"}, time(22, 0, 0, 1)),
        "at": (["null", {"type": "long", "logicalType": "timestamp-millis"}], moment),
        "local": ({"type": "long", "logicalType": "local-timestamp-micros"}, moment.replace(tzinfo=None)),
        "days": ({"type": "map", "values": {"type": "int", "logicalType": "date"}}, {"a": date(2030, 1, 2)}),
        "raw": ("bytes", bytes(range(256))),
    }
    schema = {"type": "record", "name": "All", "fields": [{"name": n, "type": f[0]} for n, f in fields.items()]}
    value = {name: field[1] for name, field in fields.items()}
    topic, serde = unique_name("orders"), Serde(registry)
    with SchemaRegistryClient({"url": registry.url}) as client:
        theirs = AvroSerializer(client, json.dumps(schema))(value, SerializationContext(topic, MessageField.VALUE))
    assert serde.decode(theirs).value == value
    as_json = json.loads(json.dumps(serde.decode(theirs, as_json=True).value))
    assert (as_json["price"], as_json["at"]) == ("-1.29", "1969-03-04T05:06:07.008000+00:00")
    assert serde.latest(topic).encode(value) == serde.latest(topic).encode(as_json) == theirs
