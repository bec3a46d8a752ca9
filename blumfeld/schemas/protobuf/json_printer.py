"""Conversion of Protobuf messages to Protobuf's JSON mapping, with the field names of the `.proto` file.

The library's `json_format` is not used, because it fails on values that the mapping cannot express, and prints some
different values alike.

Invariant: `json_parser` restores every printed value, except NaN payloads and unknown fields. A value that the mapping
cannot express is printed in its raw form:
- An `Any`, `Timestamp`, `Duration` or `FieldMask` is printed as an ordinary message.
- A `Value` is printed as an ordinary message with `"@type": "google.protobuf.Value"`. So is a `Value` that holds an
  object with that entry.
- A proto2 string that is not UTF-8 is printed as `{"bytes": ...}`.
"""

from __future__ import annotations

import json
import math
import re
import struct
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from google.protobuf import message_factory
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError

from blumfeld.client.typed_values import NumberText, SparseMessage
from blumfeld.schemas.protobuf.descriptors import default_of, has_label, map_value

ANY: Final = "google.protobuf.Any"
DURATION: Final = "google.protobuf.Duration"
FIELD_MASK: Final = "google.protobuf.FieldMask"
LIST_VALUE: Final = "google.protobuf.ListValue"
NULL_VALUE: Final = "google.protobuf.NullValue"
STRUCT: Final = "google.protobuf.Struct"
TIMESTAMP: Final = "google.protobuf.Timestamp"
VALUE: Final = "google.protobuf.Value"
TEXT_TYPES: Final = (DURATION, FIELD_MASK, TIMESTAMP)
FREE_FORM_TYPES: Final = (LIST_VALUE, STRUCT, VALUE)
MAX_DEPTH: Final = 100
"""The maximum number of messages that enclose a message. Protobuf's binary parsers have the same limit."""

_LONG_TYPES: Final = (FieldDescriptor.CPPTYPE_INT64, FieldDescriptor.CPPTYPE_UINT64)
_TIMESTAMP_SECONDS: Final = range(-62_135_596_800, 253_402_300_800)  # the years 1 to 9999
_MAX_DURATION_S: Final = 315_576_000_000
_MASK_PATH: Final = re.compile(r"(?>[^_,]|_[a-z])*+")


def is_wrapper(descriptor: Any) -> bool:
    """Return whether a message type is a wrapper such as `google.protobuf.Int64Value`."""
    return bool(descriptor.file.name == "google/protobuf/wrappers.proto")


def has_own_form(descriptor: Any) -> bool:
    """Return whether the JSON form of a message type is something other than an object of its fields."""
    return descriptor.full_name in (ANY, *TEXT_TYPES, *FREE_FORM_TYPES) or is_wrapper(descriptor)


def new_packed_message(type_url: str, pools: Sequence[Any]) -> Any:
    """Create an empty message of the type that an `Any` names, or return None if no descriptor pool has the type."""
    for pool in pools if "\0" not in type_url else ():  # the library's lookup ends at a null character
        with suppress(KeyError):
            return message_factory.GetMessageClass(pool.FindMessageTypeByName(type_url.rpartition("/")[2]))()
    return None


class _Layout(NamedTuple):
    """How a field is printed. `entry` describes the values of a map, and is None for other fields."""

    name: str
    is_extension: bool
    is_repeated: bool
    entry: Any


def _layout_of(field: Any) -> _Layout:
    name = f"[{field.full_name}]" if field.is_extension else field.name
    return _Layout(name, field.is_extension, has_label(field, "repeated"), map_value(field))


class JsonPrinter:
    """A converter from messages to JSON values. Its methods raise ValueError.

    Args:
        pools: The descriptor pools in which the type of an `Any` is looked up.
        as_json: If False, 64-bit integers are `int` and bytes are `bytes`, except in extensions and within the JSON
            forms of well-known types.
        marks_types: Whether the JSON form has the classes of `typed_values.py` instead of plain dicts and strings.
    """

    def __init__(self, pools: Sequence[Any], *, as_json: bool, marks_types: bool = False) -> None:
        self._pools = pools
        self._as_json = as_json
        self._marks_types = marks_types
        # Reading a descriptor costs more than converting a value, so both of these are kept by descriptor.
        self._defaults: dict[Any, dict[str, Any]] = {}
        self._layouts: dict[Any, _Layout] = {}
        self._json: JsonPrinter = self if as_json else JsonPrinter(pools, as_json=True)

    def message(self, message: Any, depth: int = 0) -> Any:
        """Convert a message that `depth` other messages enclose."""
        if depth > MAX_DEPTH:
            raise ValueError(f"the messages exceed the limit of {MAX_DEPTH} levels of nesting")
        descriptor = message.DESCRIPTOR
        name = descriptor.full_name
        if not name.startswith("google.protobuf."):
            return self.fields(message, depth)
        if name == ANY:
            return self._json.unpack(message, depth) or self.fields(message, depth)
        if name in TEXT_TYPES:
            return message.ToJsonString() if _has_text_form(message) else self.fields(message, depth)
        if is_wrapper(descriptor):
            return self._json.item(descriptor.fields_by_name["value"], message.value, depth)
        fields = self._json.fields(message, depth)
        if name == VALUE:
            return next(iter(fields.values())) if _is_json_value(message) else {"@type": VALUE, **fields}
        if name == STRUCT:
            return fields.get("fields", {})
        return fields.get("values", []) if name == LIST_VALUE else fields

    def fields(self, message: Any, depth: int = 0) -> dict[str, Any]:
        """Convert the fields that are set in a message."""
        fields: dict[str, Any] = {}
        for field, value in message.ListFields():
            if (layout := self._layouts.get(field)) is None:
                layout = self._layouts[field] = _layout_of(field)
            name, is_extension, is_repeated, entry = layout
            printer = self._json if is_extension else self
            if not is_repeated:
                fields[name] = printer.item(field, value, depth)
            elif entry is None:
                fields[name] = [printer.item(field, item, depth) for item in value]
            else:
                fields[name] = {_key(key): printer.item(entry, value[key], depth) for key in _sorted_keys(field, value)}
        return self._sparse(fields, message.DESCRIPTOR) if self._marks_types else fields

    def _sparse(self, fields: dict[str, Any], descriptor: Any) -> SparseMessage:
        if descriptor not in self._defaults:
            implicit = (field for field in descriptor.fields if not field.has_presence)
            self._defaults[descriptor] = {field.name: self._default(field) for field in implicit}
        sparse = SparseMessage(fields)
        sparse.defaults = self._defaults[descriptor]
        return sparse

    def _default(self, field: Any) -> Any:
        value = default_of(field)
        return self.item(field, value, 0) if isinstance(value, int | bytes) else value

    def item(self, field: Any, value: Any, depth: int) -> Any:
        """Convert the value of a singular field, or one item of a repeated field."""
        if isinstance(value, str):
            return value
        if field.message_type is not None:
            return self.message(value, depth + 1)
        if (enum := field.enum_type) is not None:
            if value not in enum.values_by_number:
                return value
            return None if enum.full_name == NULL_VALUE else enum.values_by_number[value].name
        if isinstance(value, bytes):
            data = b64encode(value).decode() if self._as_json else value
            return data if field.type == field.TYPE_BYTES else {"bytes": data}
        if isinstance(value, float):
            if not math.isfinite(value):
                return json.dumps(value)
            return _shortest_float32(value) if field.type == field.TYPE_FLOAT else value
        if self._as_json and field.cpp_type in _LONG_TYPES:
            return NumberText(value) if self._marks_types else str(value)
        return value

    def unpack(self, message: Any, depth: int) -> dict[str, Any] | None:
        """Convert the message in an `Any`, or return None if its type is unknown or its bytes do not match."""
        packed = new_packed_message(message.type_url, self._pools)
        if packed is not None:
            with suppress(DecodeError, ValueError):
                packed.ParseFromString(message.value)
                if packed.IsInitialized():
                    value = self.message(packed, depth + 1)
                    if has_own_form(packed.DESCRIPTOR):
                        return {"@type": message.type_url, "value": value}
                    fields = {"@type": message.type_url, **value}
                    return self._sparse(fields, packed.DESCRIPTOR) if self._marks_types else fields
        return None


def _has_text_form(message: Any) -> bool:
    if message.DESCRIPTOR.full_name == FIELD_MASK:
        is_valid = all(_MASK_PATH.fullmatch(path) and not any(map(str.isupper, path)) for path in message.paths)
        return is_valid and message.paths != [""]  # one empty path would print like no path
    seconds, nanos = message.seconds, message.nanos
    if message.DESCRIPTOR.full_name == TIMESTAMP:
        return seconds in _TIMESTAMP_SECONDS and 0 <= nanos < 10**9
    return bool(abs(seconds) <= _MAX_DURATION_S and abs(nanos) < 10**9 and seconds * nanos >= 0)


def _is_json_value(value: Any) -> bool:
    """Return whether a `Value` can be printed as the JSON value that it holds."""
    kind = value.WhichOneof("kind")
    if kind == "struct_value":
        entries = value.struct_value.fields
        return "@type" not in entries or entries["@type"].string_value != VALUE
    return kind is not None and value.null_value == 0 and math.isfinite(value.number_value)


def _sorted_keys(field: Any, entries: Any) -> list[Any]:
    """Sort the keys of a map, because the library's order differs from process to process."""
    keys = list(entries)
    if any(isinstance(key, bytes) for key in keys):
        raise ValueError(f"a key of the map {field.full_name} is not valid UTF-8")
    return sorted(keys)


def _key(key: Any) -> str:
    return json.dumps(key) if isinstance(key, bool) else str(key)


def _shortest_float32(value: float) -> float:
    """Round a 32-bit float to the fewest digits, from six upwards, that identify it."""
    packed = struct.pack("<f", value)
    for digits in (6, 7, 8):
        rounded = float(f"{value:.{digits}g}")
        with suppress(OverflowError):
            if struct.pack("<f", rounded) == packed:
                return rounded
    return float(f"{value:.9g}")
