"""Tests the example values of the produce form."""

from __future__ import annotations

import io
import json

import fastavro
import pytest

from blumfeld.console.examples.example import example_text
from blumfeld.schemas.codecs.codec import create_codec
from blumfeld.schemas.registry_client import RegisteredSchema
from blumfeld.schemas.serde import Encoder, LoadedSchema
from tests.schemas.samples import SAMPLES

NOW_MS = 1_798_135_200_000  # 2026-12-24 18:00 UTC


def encoder(schema_type, schema, references=None):
    text = schema if schema_type == "PROTOBUF" else json.dumps(schema)
    return Encoder(LoadedSchema(RegisteredSchema(text, schema_type, id=1), create_codec(schema_type, text, references)))


def example(schema_type, schema, references=None):
    text = example_text(encoder(schema_type, schema, references), NOW_MS)
    return "no example" if text is None else json.loads(text)


def record(name, /, **types):
    return {"type": "record", "name": name, "fields": [{"name": n, "type": kind} for n, kind in types.items()]}


@pytest.mark.parametrize("name", SAMPLES)
def test_references_are_followed(name):
    sample = SAMPLES[name]
    schema = sample.versions[1] if name == "PROTOBUF" else json.loads(sample.versions[1])
    found = example(name, schema, {sample.reference_name: sample.reference})
    assert found == {"amount": 1, "customer": {"name": "example"}, "note": "example"}


def test_avro_logical_types_and_recursion():
    schema = record(
        "Order",
        id={"type": "string", "logicalType": "uuid"},
        at={"type": "long", "logicalType": "timestamp-millis"},
        day={"type": "int", "logicalType": "date"},
        time={"type": "long", "logicalType": "time-micros"},
        total={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
        rate={"type": "fixed", "name": "Rate", "size": 2, "logicalType": "decimal", "precision": 3, "scale": 3},
        state={"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
        outcome=[record("Approved", by="string"), record("Rejected", by="string")],
        tags={"type": "map", "values": ["null", "double"]},
        parent=["null", "Order"],
        parts={"type": "array", "items": "Order"},
    )
    found = example("AVRO", schema)
    assert found == {
        "id": "3f2b8c1e-5d4a-4e6f-9a7b-0c1d2e3f4a5b",
        "at": "2026-12-24T18:00:00+00:00",
        "day": "2026-12-24",
        "time": "18:00:00",
        "total": "1.00",
        "rate": "0.001",
        "state": "NEW",
        "outcome": {"Approved": {"by": "example"}},
        "tags": {"key": 1.5},
        "parent": None,
        "parts": [],
    }
    payload = encoder("AVRO", schema).encode(found)[5:]
    assert fastavro.schemaless_reader(io.BytesIO(payload), schema)["at"].timestamp() * 1000 == NOW_MS


def test_protobuf_well_known_types_oneofs_and_recursion():
    imports = "".join(f'import "google/protobuf/{name}.proto";' for name in ("timestamp", "wrappers", "any", "struct"))
    text = f"""syntax = "proto3"; {imports}
    message Order {{
      enum State {{ UNSPECIFIED = 0; NEW = 1; }}
      google.protobuf.Timestamp at = 1; google.protobuf.Int32Value count = 2; State state = 3;
      oneof payment {{ Order refund_of = 4; string card = 5; bytes voucher = 6; }}
      map<bool, float> flags = 7; repeated Order parts = 8; repeated int64 ids = 9;
      google.protobuf.Any extra = 10; google.protobuf.Struct notes = 11;
    }}"""
    assert example("PROTOBUF", text) == {
        "at": "2026-12-24T18:00:00Z",
        "count": 1,
        "state": "NEW",
        "card": "example",
        "flags": {"true": 1.5},
        "ids": [1],
        "extra": {},
        "notes": {"key": "example"},
    }


@pytest.mark.parametrize(
    ("schema", "expected"),
    [
        ({"type": "string", "format": "date-time"}, "2026-12-24T18:00:00Z"),
        ({"type": "string", "pattern": r"^(ORD|REF)-\d{3}-[^a-z]+$", "minLength": 10}, "ORD-111-AA"),
        ({"type": "string", "maxLength": 2}, "ex"),
        ({"type": "integer", "exclusiveMinimum": 10, "multipleOf": 4}, 12),
        ({"type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1}, 0.9),
        ({"type": "integer", "maximum": -3}, -3),
        ({"type": "integer", "examples": [42]}, 42),
        ({"type": "integer", "default": "invalid"}, 1),
        ({"type": "array", "items": {"type": "integer"}, "minItems": 3, "uniqueItems": True}, [1, 2, 3]),
        ({"type": "array", "items": [{"const": "a"}, {"type": ["null", "boolean"]}]}, ["a", True]),
        ({"oneOf": [{"type": "integer"}, {"type": "number"}, {"type": "string"}]}, "example"),
        ({"allOf": [{"properties": {"a": {"minimum": 5}}}, {"properties": {"a": {"type": "integer"}}}]}, {"a": 5}),
        ({"properties": {"next": {"$ref": "#"}, "all": {"items": {"$ref": "#"}}}}, {"all": []}),
        ({"$ref": "#/definitions/a~1b", "definitions": {"a/b": {"enum": ["x", "y"]}}}, "x"),
        ({"properties": {"a": {"type": "string", "not": {"const": "example"}}}}, {}),
    ],
)
def test_json_schema_keywords(schema, expected):
    assert example("JSON", schema) == expected


def doubling(levels, *, is_optional):
    """Return an Avro schema whose complete value has 2 ** levels strings."""
    schema = record("R0", text="string")
    for level in range(1, levels + 1):
        types = (schema, f"R{level - 1}")
        left, right = (["null", kind] for kind in types) if is_optional else types
        schema = record(f"R{level}", left=left, right=right)
    return schema


def test_an_example_that_is_too_large_loses_its_optional_parts():
    assert example("AVRO", doubling(20, is_optional=True)) == {"left": None, "right": None}


@pytest.mark.parametrize(
    ("schema_type", "schema"),
    [
        ("AVRO", doubling(20, is_optional=False)),
        ("AVRO", {"type": "fixed", "name": "Huge", "size": 2**31 - 1}),
        ("PROTOBUF", 'syntax = "proto2"; message Loop { required Loop next = 1; }'),
        ("JSON", False),
        ("JSON", {"$ref": "#"}),
        ("JSON", {"properties": {"next": {"$ref": "#"}}, "required": ["next"]}),
        ("JSON", {"type": "integer", "minimum": 2, "maximum": 1}),
        ("JSON", {"type": "array", "minItems": 10**12}),
        ("JSON", {"type": "string", "minLength": 10**12}),
        ("JSON", {"type": "string", "pattern": "^((a{9999}){9999}){9999}$"}),
        ("JSON", {"type": "object", "properties": 7}),
    ],
)
def test_no_invalid_or_huge_example_is_offered(schema_type, schema):
    assert example(schema_type, schema) == "no example"
