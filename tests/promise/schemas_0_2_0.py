"""Record registrations with commit 633ba604: `python -m tests.promise.schemas_0_2_0 > schemas-0.2.0.json`."""

from __future__ import annotations

import json

from blumfeld.testing import Cluster
from tests.promise.requests import call_registry

COLOR = {"type": "enum", "name": "Color", "symbols": ["RED"]}
REFERENCES = {"references": [{"name": "Color", "subject": "color", "version": 1}]}
PLACE = 'syntax = "proto3"; package shop; message Place { map<string, int32> floors = 1; } // a comment'


def shirt(color):
    return {"name": "Shirt", "type": "record", "fields": [{"name": "color", "type": color}]}


REGISTRATIONS = (
    ("color", COLOR, {}),
    # Today the second of each of these pairs would find the first, or inherit its metadata.
    ("shirt", shirt("Color"), REFERENCES),
    ("shirt", shirt(COLOR), {}),
    ("coat", shirt(COLOR), {}),
    ("coat", shirt("Color"), REFERENCES),
    ("time", {"type": "long", "connect.version": 1, "logicalType": "timestamp-millis"}, {}),
    ("time", {"type": "long", "logicalType": "timestamp-millis", "connect.version": 1}, {}),
    ("count", {"type": "int"}, {"metadata": {"properties": {"major": "1"}}}),
    ("count", {"type": "int"}, {}),
    ("count", {"type": "long"}, {"metadata": {"properties": {"major": "2"}}}),
    ("count", {"type": "long"}, {}),
    ("count", {"type": "long"}, {"metadata": {"properties": {"major": "3"}}}),
    ("place", PLACE, {"schemaType": "PROTOBUF"}),
    ("stars", {"type": "number", "maximum": 5.0, "multipleOf": 0.01}, {"schemaType": "JSON"}),
)

if __name__ == "__main__":
    with Cluster(registry=True) as cluster:
        registrations = []
        for subject, schema, fields in REGISTRATIONS:
            body = {"schema": schema if isinstance(schema, str) else json.dumps(schema), **fields}
            status, entry = call_registry(cluster.registry.url, f"POST /subjects/{subject}/versions", body)
            assert status == 200, entry
            registrations.append([subject, body, entry])
        records = [[record.key.decode(), record.value.decode()] for record in cluster.kafka.consume("_schemas")]
    print(json.dumps({"registrations": registrations, "records": records}, indent=1))
