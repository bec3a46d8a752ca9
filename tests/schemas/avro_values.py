"""Generates Avro schemas and encoded values from a seed, without using the code under test.

Names and values come from small pools, so that the branches of a union often accept the same JSON.
"""

from __future__ import annotations

import struct
from random import Random

FIELD_NAMES = ["id", "raw", "long", "string", "map", "shop.T1", "null"]
UUID = "0e3f5a7c-1b2d-4e6f-8a9b-0c1d2e3f4a5b"
TEXTS = ["", "red", "5", "0.05", "NaN", "1970-01-06", "é\0", "茶🍵", UUID, UUID.upper(), UUID.replace("-", "")]
INTS = [0, 5, -1, 86_399_999, 86_400_000, 2_932_896, 2_932_897, -719_162, -719_163, 2**31 - 1, -(2**31)]
LONGS = [*INTS, 2**53 + 1, 2**63 - 1, -(2**63), 253_402_300_799_999, 253_402_300_800_000, 1_700_000_000_123_456_789]
LONGS += [253_402_300_799_999_999, -62_135_596_800_000_000, -62_135_596_800_000_001, 86_400_000_000]
FLOATS = [0.0, -0.0, 5.0, 0.05, 0.5, 1e30, 5e-324, float("nan"), float("inf"), float("-inf")]
LOGICAL_TYPES = {
    "int": ["date", "time-millis"],
    "long": ["time-micros", *(f"{z}timestamp-{u}" for z in ("", "local-") for u in ("millis", "micros", "nanos"))],
    "string": ["uuid"],
}
SCALARS = ["null", "boolean", "int", "long", "float", "double", "string", "bytes", "enum", "fixed"]


def varint(number):
    rest, encoded = (number << 1) ^ (number >> 63), bytearray()
    while rest > 127:
        encoded.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*encoded, rest])


def sized(data):
    return varint(len(data)) + data


class Generator:
    """One random schema, and random values of it."""

    def __init__(self, seed):
        self._random = Random(seed)
        self._named = {}
        self.schema = self._type(self._random.choice(["record", "union", "union"]), 3)

    def _any(self, depth, excluded=()):
        kinds = SCALARS + ["record", "record", "union", "union", "union", "array", "map", "map"] * (depth > 0)
        return self._type(self._random.choice([kind for kind in kinds if kind not in excluded]), depth)

    def _type(self, kind, depth):
        random, schema = self._random, {"type": kind}
        if kind == "union":
            branches = [self._any(depth, ["union"]) for _ in range(random.randint(1, 5))]
            twins = [self._twin(branch) for branch in branches if "name" in branch and random.random() < 0.5]
            unique = {}
            for branch in branches + twins:
                unique.setdefault(branch.get("name", branch["type"]), branch)
            return list(unique.values())
        if kind in ("record", "enum", "fixed"):
            schema["name"] = self._name(schema)
        if kind == "record":
            names = random.sample(FIELD_NAMES[:5], random.randint(1, 2))
            schema["fields"] = [{"name": name, "type": self._any(depth - 1, ["null"])} for name in names]
            if random.random() < 0.2:
                schema["fields"].append({"name": "null", "type": ["null", schema["name"]], "default": None})
        elif kind in ("array", "map"):
            schema["items" if kind == "array" else "values"] = self._any(depth - 1, ["null"])
        elif kind == "enum":
            schema["symbols"] = random.sample(["red", "NaN", "green"], 2)
        elif kind == "fixed":
            schema["size"] = random.choice([3, 16])
        if kind in ("bytes", "fixed") and random.random() < 0.6:
            precision = 6 if schema.get("size") == 3 else random.choice([6, 38])
            schema |= {"logicalType": "decimal", "precision": precision, "scale": random.choice([0, 2, precision])}
        elif kind in LOGICAL_TYPES and random.random() < 0.6:
            schema["logicalType"] = random.choice(LOGICAL_TYPES[kind])
        return schema

    def _name(self, schema):
        name = f"shop.T{len(self._named)}"
        self._named[name] = schema
        return name

    def _twin(self, schema):
        """Return a type that differs from a named type only in its name."""
        twin = dict(schema)
        twin["name"] = self._name(twin)
        if "fields" in twin:
            twin["fields"] = [field | {"type": self._by_name(field["type"])} for field in twin["fields"]]
        return twin

    def _by_name(self, schema):
        if isinstance(schema, list):
            return list(map(self._by_name, schema))
        if isinstance(schema, str) or "name" in schema:
            return schema if isinstance(schema, str) else schema["name"]
        return {key: self._by_name(item) if key in ("items", "values") else item for key, item in schema.items()}

    def payload(self, schema=None):
        """Return a random value in its shortest encoding, so that different payloads are different values."""
        random, schema = self._random, schema or self.schema
        if isinstance(schema, str):
            schema = self._named.get(schema, {"type": schema})
        if isinstance(schema, list):
            index = random.randrange(len(schema))
            return varint(index) + self.payload(schema[index])
        match schema["type"]:
            case "record":
                return b"".join(self.payload(field["type"]) for field in schema["fields"])
            case "array":
                items = [self.payload(schema["items"]) for _ in range(random.randint(0, 2))]
            case "map":
                keys = random.sample(FIELD_NAMES, random.choice([0, 1, 1, 1, 2]))
                items = [sized(key.encode()) + self.payload(schema["values"]) for key in keys]
            case _:
                return self._scalar(schema)
        return (varint(len(items)) + b"".join(items) if items else b"") + b"\0"

    def _scalar(self, schema):
        random, kind = self._random, schema["type"]
        if schema.get("logicalType") == "decimal":
            limit = 10 ** schema["precision"]
            unscaled = random.choice([0, 5, -128, 128, limit - 1, 1 - limit, limit, random.randrange(-limit, limit)])
            size = schema.get("size") or max(unscaled, ~unscaled).bit_length() // 8 + 1
            data = unscaled.to_bytes(size, signed=True)
            return data if kind == "fixed" else sized(data if random.random() < 0.9 else b"")
        match kind:
            case "boolean" | "enum":
                return random.choice([b"\0", b"\1" if kind == "boolean" else b"\2"])
            case "int" | "long":
                return varint(random.choice(INTS if kind == "int" else LONGS))
            case "float" | "double":
                return struct.pack("<f" if kind == "float" else "<d", random.choice(FLOATS))
            case "string" | "bytes":
                return sized(random.choice(TEXTS).encode())
            case "fixed":
                return random.choice([b"red", b"NaN", b"\xff\0\x80"]).ljust(schema["size"], b"0")
        return b""
