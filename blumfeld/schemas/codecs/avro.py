"""The Avro codec.

When a value is represented as JSON, a union value has no wrapper that names its branch, bytes are a string of the code
points 0 to 255, a decimal is a string, and dates and times are ISO 8601 strings.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from datetime import date, time
from decimal import Decimal
from functools import cache
from io import BytesIO
from typing import Any, Final, cast
from uuid import UUID

import fastavro
from fastavro import _read_py
from fastavro.schema import SchemaParseException, UnknownType

from blumfeld.schemas.avro.schema import AvroSchema
from blumfeld.schemas.codecs.avro_writer import AvroWriter
from blumfeld.schemas.codecs.codec import Codec
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.parsing import parse

MAX_VALUES_PER_BYTE: Final = 10_000
"""The maximum number of values that an Avro record type may decode to per encoded byte.

The limit is needed because some values, such as nulls, are encoded in zero bytes.
"""
_UNKNOWN: Final = -1


class AvroCodec(Codec):
    """A codec for Avro's binary encoding."""

    schema_type = "AVRO"

    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        sizes: dict[str, int | None] = {}
        named: dict[str, Any] = {}
        try:
            # A schema without references only has to satisfy fastavro, which accepts more than a registry does.
            definition = cast("AvroSchema", parse("AVRO", text, references)).definition if references else None
            self.definition = fastavro.parse_schema(definition or json.loads(text), named)
            _min_encoded_bytes(self.definition, sizes)
            _check_expansion(named, sizes)
        except (SchemaParseException, UnknownType, ValueError, TypeError, LookupError, AttributeError) as error:
            raise InvalidSchemaError(f"Invalid Avro schema: {str(error) or type(error).__name__}") from None
        except RecursionError:
            raise InvalidSchemaError("The Avro schema is nested too deeply") from None
        self._named = named
        # The compiled reader crashes on deeply nested records; the Python reader raises an exception.
        self._read = _read_py.schemaless_reader if None in sizes.values() else fastavro.schemaless_reader
        self._is_bytes = self.definition in ("bytes", {"type": "bytes"})
        """Whether the schema is plain `bytes`, which Confluent's serializers write without a length prefix."""

    def encode(self, value: Any, message: str = "") -> bytes:
        writer = AvroWriter(self._named)
        return writer.to_bytes(value) if self._is_bytes else writer.serialize(self.definition, value)

    def resolve(self, schema: Any) -> Any:
        """Return the definition of a type within this schema: a list for a union, and a dict otherwise."""
        return self._named.get(schema, {"type": schema}) if isinstance(schema, str) else schema

    def round_trip(self, schema: Any, value: Any) -> Any:
        """Encode and decode a value of a primitive, enum or fixed type within this schema. Raises ValueError."""
        try:
            return self._read(BytesIO(AvroWriter(self._named).serialize(schema, value)), schema, None)
        except ArithmeticError as error:  # a time that Python cannot represent
            raise ValueError(str(error)) from None

    def decode_with_branches(self, payload: bytes) -> Any:
        """Decode a valid payload. A record in a union becomes a tuple of its full name and its fields."""
        return payload if self._is_bytes else self._read(BytesIO(payload), self.definition, None, True)

    def decode(self, payload: bytes, message: str = "", *, as_json: bool = False) -> Any:
        stream = BytesIO(payload)
        try:
            value = stream.read() if self._is_bytes else self._read(stream, self.definition, None)
            value = _to_json(value) if as_json else value
        except Exception as error:  # noqa: BLE001  fastavro raises many exception types on bad data
            raise ValueError(str(error) or type(error).__name__) from None
        if stream.tell() != len(payload):
            raise ValueError(f"{len(payload) - stream.tell()} bytes remain after the decoded value")
        return value


def _to_json(value: Any) -> Any:
    match value:
        case dict():
            return {name: _to_json(item) for name, item in value.items()}
        case list():
            return [_to_json(item) for item in value]
        case bytes():
            return value.decode("latin-1")
        case date() | time():
            return value.isoformat()
        case Decimal() | UUID():
            return str(value)
        case float() if not math.isfinite(value):
            return json.dumps(value)
    return value


def _check_expansion(named: Mapping[str, Any], sizes: Mapping[str, int | None]) -> None:
    """Raise ValueError if the schema's nested records would let a few bytes decode to a huge value."""

    @cache
    def count_values(name: str) -> int:
        types = [field["type"] for field in named.get(name, {}).get("fields", ())]
        names = [kind.get("name") if isinstance(kind, dict) else kind for kind in types]
        return 1 + sum(count_values(name) if isinstance(name, str) else 1 for name in names)

    for name in named:
        if count_values(name) > MAX_VALUES_PER_BYTE * (1 + (sizes.get(name) or 0)):
            raise ValueError(
                f"the Avro record {name} has too many fields that are encoded as zero bytes (such as null), so "
                "decoding it could exhaust memory"
            )


def _min_encoded_bytes(schema: Any, sizes: dict[str, int | None]) -> int:
    """Return the minimum encoded size of a value in bytes.

    The function stores the minimum size of each named type in `sizes`, or None if the type is recursive. Raises
    ValueError for an array whose items can be zero bytes long, because a tiny input could then decode to any number of
    items.
    """
    if isinstance(schema, str):
        if schema in sizes:
            if sizes[schema] == _UNKNOWN:
                sizes[schema] = None
            size = sizes[schema]
            return 1 if size is None else size
        return int(schema != "null")
    if isinstance(schema, list):
        return 1 + min((_min_encoded_bytes(item, sizes) for item in schema), default=0)
    match schema["type"]:
        case "record" | "error":
            sizes[schema["name"]] = _UNKNOWN
            size = sum(_min_encoded_bytes(item["type"], sizes) for item in schema["fields"])
            if sizes[schema["name"]] is not None:
                sizes[schema["name"]] = size
            return size
        case "array":
            if not _min_encoded_bytes(schema["items"], sizes):
                raise ValueError(
                    "an Avro array whose items are encoded as zero bytes (such as null) is not supported, because "
                    "decoding it could exhaust memory"
                )
            return 1
        case "map":
            _min_encoded_bytes(schema["values"], sizes)
            return 1
        case "fixed":
            sizes[schema["name"]] = int(schema["size"])
            return int(schema["size"])
        case "enum":
            sizes[schema["name"]] = 1
            return 1
        case kind:
            return _min_encoded_bytes(kind, sizes)
