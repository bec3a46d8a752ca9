"""Build an example of an Avro schema.

The example is written in the binary encoding, so that the codec supplies the JSON forms of unions and logical types.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from blumfeld.console.examples.limits import MAX_CHARS, TEXT, NoValue, Steps, TooLarge
from blumfeld.protocol.primitives import encode_varint
from blumfeld.schemas.avro.model import Type
from blumfeld.schemas.codecs.avro import AvroCodec
from blumfeld.schemas.codecs.avro_logical import logical_type

_UUID: Final = UUID("3f2b8c1e-5d4a-4e6f-9a7b-0c1d2e3f4a5b")
_DAY_S: Final = 86_400
_PER_SECOND: Final = {"millis": 10**3, "micros": 10**6, "nanos": 10**9}
_CONSTANTS: Final = {"null": b"", "boolean": b"\1", "float": struct.pack("<f", 1.5), "double": struct.pack("<d", 1.5)}


def build(codec: AvroCodec, now_s: int, *, is_minimal: bool) -> Any:
    """Return an example in its JSON form. A minimal one has nulls and empty collections. Raises ValueError."""
    steps = Steps()

    def encode(schema: Type, enclosing: tuple[Type, ...]) -> bytes:
        steps.take(len(enclosing))
        if schema.kind == "record":
            if schema in enclosing:
                raise NoValue
            return b"".join(encode(field.type, (*enclosing, schema)) for field in schema.fields)
        if schema.kind == "union":
            branches = sorted(enumerate(schema.children), key=lambda pair: (pair[1].kind == "null") != is_minimal)
            for index, branch in branches:
                with suppress(NoValue):
                    return encode_varint(index) + encode(branch, enclosing)
            raise NoValue
        if schema.kind in ("array", "map"):
            if not is_minimal:
                with suppress(NoValue):
                    key = _sized(b"key") if schema.kind == "map" else b""
                    return encode_varint(1) + key + encode(schema.children[0], enclosing) + b"\0"
            return b"\0"
        return _scalar(schema, now_s)

    if codec.root.kind == "bytes" and not codec.root.properties:
        return TEXT  # this schema's payload has no length prefix
    return codec.decode(encode(codec.root, ()), as_json=True)


def _scalar(schema: Type, now_s: int) -> bytes:
    logical = logical_type(schema)
    if schema.kind in _CONSTANTS:
        return _CONSTANTS[schema.kind]
    if schema.kind == "enum":
        if not schema.symbols:
            raise NoValue
        return encode_varint(0)
    if schema.kind in ("int", "long"):
        family, _, unit = logical.removeprefix("local-").partition("-")
        if logical == "date":
            return encode_varint(now_s // _DAY_S)
        if family == "timestamp" and schema.kind == "long" and unit in _PER_SECOND:
            return encode_varint(now_s * _PER_SECOND[unit])
        if (logical, schema.kind) in (("time-millis", "int"), ("time-micros", "long")):
            return encode_varint(now_s % _DAY_S * _PER_SECOND[unit])
        return encode_varint(1)
    if schema.size > MAX_CHARS:
        raise TooLarge
    if logical == "decimal":
        scale = schema.properties.get("scale", 0)
        unscaled = 10**scale if scale < schema.properties["precision"] else 1
        size = unscaled.bit_length() // 8 + 1
        if schema.kind == "bytes":
            return _sized(unscaled.to_bytes(size))
        return unscaled.to_bytes(schema.size) if size <= schema.size else bytes(schema.size)
    if schema.kind == "fixed":
        return bytes(schema.size) if logical == "duration" else b"x" * schema.size
    return _sized(str(_UUID if logical == "uuid" else TEXT).encode())


def _sized(data: bytes) -> bytes:
    return encode_varint(len(data)) + data
