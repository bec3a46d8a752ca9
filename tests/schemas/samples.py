"""Two versions of an order schema in each format. Both versions reference a customer schema."""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from blumfeld.schemas.registry_client import RegistryClient


class Sample(NamedTuple):
    schema_type: str
    reference_name: str
    reference: str
    versions: tuple[str, str]

    def register(self, client: RegistryClient, topic: str, count: int = 2) -> list[int]:
        """Register the reference and the first `count` versions for a topic's values, and return the versions' IDs."""
        client.register(f"{topic}-customer", self.reference, self.schema_type)
        return [
            client.register(f"{topic}-value", text, self.schema_type, self.references(topic))
            for text in self.versions[:count]
        ]

    def references(self, topic: str) -> list[dict[str, Any]]:
        return [{"name": self.reference_name, "subject": f"{topic}-customer", "version": 1}]


def _avro(name: str, *fields: dict[str, Any]) -> str:
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": fields})


def _json(name: str, /, **properties: Any) -> str:
    closed = {"type": "object", "additionalProperties": False}
    return json.dumps({"$id": f"https://shop.example/{name}", **closed, "properties": properties})


_FIELDS = ({"name": "amount", "type": "int"}, {"name": "customer", "type": "shop.Customer"})
_PROPERTIES = {"amount": {"type": "integer"}, "customer": {"$ref": "https://shop.example/customer.json"}}
_PROTO = """syntax = "proto3"; package shop; import "shop/customer.proto";
message Order { int32 amount = 1; Customer customer = 2; %s }
message Refund { message Line { int64 cents = 1; bytes receipt = 2; } }"""

SAMPLES = {
    "AVRO": Sample(
        "AVRO",
        "shop.Customer",
        _avro("Customer", {"name": "name", "type": "string"}),
        (_avro("Order", *_FIELDS), _avro("Order", *_FIELDS, {"name": "note", "type": "string", "default": ""})),
    ),
    "PROTOBUF": Sample(
        "PROTOBUF",
        "shop/customer.proto",
        'syntax = "proto3"; package shop; message Customer { string name = 1; }',
        (_PROTO % "", _PROTO % "string note = 3;"),
    ),
    "JSON": Sample(
        "JSON",
        "https://shop.example/customer.json",
        _json("customer.json", name={"type": "string"}),
        (_json("order.json", **_PROPERTIES), _json("order.json", **_PROPERTIES, note={"type": "string"})),
    ),
}
ORDERS = (
    {"amount": 7, "customer": {"name": "Müller"}},
    {"amount": 300, "customer": {"name": "Ada"}, "note": "no sugar"},
)
"""A value for each version."""
