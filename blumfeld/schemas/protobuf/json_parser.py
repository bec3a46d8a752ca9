"""Conversion of JSON or Python values to Protobuf messages. It accepts everything that `json_printer` prints.

Invariant: a value is stored as given or rejected, except that a `float` or `double` field stores the nearest number,
and a time is rounded to nanoseconds with a warning.
"""

from __future__ import annotations

import json
import math
import re
import reprlib
import struct
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from google.protobuf import message_factory
from google.protobuf.message import DecodeError, EncodeError

from blumfeld.client.exact_json import LongNumber, to_decimal
from blumfeld.schemas.protobuf.descriptors import TYPE_NAMES, has_label, map_value
from blumfeld.schemas.protobuf.json_printer import (
    ANY,
    LIST_VALUE,
    MAX_DEPTH,
    NULL_VALUE,
    STRUCT,
    TEXT_TYPES,
    VALUE,
    has_own_form,
    is_wrapper,
    new_packed_message,
)

_SUB_NANOSECOND: Final = re.compile(r"\.[0-9]{9}0*[1-9]")
_URL_SAFE: Final = str.maketrans("-_", "+/", "= \r\n")


class _FieldError(ValueError):
    """A value does not match its field. `path` holds the steps that lead to the field, innermost first."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.path: list[str] = []

    def __str__(self) -> str:
        return f"{''.join(reversed(self.path)).removeprefix('.')[-300:]}: {self.args[0]}"


def _at(step: str, error: Exception) -> _FieldError:
    """Add a step to the start of an error's field path."""
    located = error if isinstance(error, _FieldError) else _FieldError(" ".join(str(error).split())[:1000])
    located.path.append(step)
    return located


def _expected(what: str, value: Any) -> ValueError:
    return ValueError(f"expected {what}, got {'null' if value is None else reprlib.repr(value)}")


class JsonParser:
    """A converter that fills empty messages. Its methods raise ValueError with the path of the field.

    `pools` holds the descriptor pools in which the type of an `Any` is looked up.
    """

    def __init__(self, pools: Sequence[Any], warn: Callable[[str], None] | None = None) -> None:
        self._pools = pools
        self._warn = warn

    def message(self, message: Any, value: Any, depth: int = 0) -> None:
        """Fill a message that `depth` other messages enclose."""
        if depth > MAX_DEPTH:
            raise ValueError(f"the messages exceed the limit of {MAX_DEPTH} levels of nesting")
        descriptor, is_object = message.DESCRIPTOR, isinstance(value, Mapping)
        name = descriptor.full_name
        if name == ANY and is_object and "@type" in value:
            self._pack(message, value, depth)
        elif name in TEXT_TYPES and not is_object:
            text = _text(value)
            try:
                message.FromJsonString(text)
            except OverflowError:
                raise _expected(f"a value in the range of {name}", text) from None
            if self._warn and _SUB_NANOSECOND.search(text):
                self._warn(f"{text[:60]!r} was rounded to the precision of {name}")
        elif name == VALUE and is_object and value.get("@type") == VALUE:
            self.fields(message, _without_type(value), depth)
        elif name == VALUE:
            self._field(message, descriptor.fields_by_name[_kind(value)], value, depth)
        elif name in (STRUCT, LIST_VALUE) or is_wrapper(descriptor):
            self._field(message, descriptor.fields[0], value, depth)
        else:
            self.fields(message, value, depth)

    def fields(self, message: Any, values: Any, depth: int = 0) -> None:
        """Fill a message from an object whose keys are field names, JSON names or bracketed extension names."""
        if not isinstance(values, Mapping):
            raise _expected(f"an object with the fields of {message.DESCRIPTOR.full_name}", values)
        given: dict[str, str] = {}
        for name, value in values.items():
            try:
                field = _find_field(message.DESCRIPTOR, str(name))
                if value is None and (has_label(field, "repeated") or not _is_nullable(field)):
                    continue
                slot = (field.containing_oneof or field).full_name
                if given.setdefault(slot, name) != name:
                    raise ValueError(f"only one of {given[slot]} and {name} can be set")
                self._field(message, field, value, depth)
            except (ValueError, TypeError) as error:
                raise _at(f".{name}", error) from None

    def _field(self, message: Any, field: Any, value: Any, depth: int) -> None:
        if not has_label(field, "repeated"):
            self._item(message, field, value, depth)
        elif map_value(field) is not None:
            self._map(message, field, value, depth)
        elif isinstance(value, list | tuple):
            for index, item in enumerate(value):
                try:
                    self._item(message, field, item, depth)
                except (ValueError, TypeError) as error:
                    raise _at(f"[{index}]", error) from None
        else:
            raise _expected("a list", value)

    def _item(self, message: Any, field: Any, value: Any, depth: int) -> None:
        """Set a singular field, or append to a repeated field."""
        if field.message_type is not None:
            target = _get(message, field)
            target = target.add() if has_label(field, "repeated") else target
            target.SetInParent()
            self.message(target, value, depth + 1)
        elif _is_raw_string(field, value):
            _merge(message, field, _bytes(value["bytes"]))  # the library's setters accept only UTF-8
        elif has_label(field, "repeated"):
            _get(message, field).append(_scalar(field, value))
        elif field.is_extension:
            message.Extensions[field] = _scalar(field, value)
        else:
            setattr(message, field.name, _scalar(field, value))

    def _map(self, message: Any, field: Any, values: Any, depth: int) -> None:
        if not isinstance(values, Mapping):
            raise _expected("an object", values)
        entries = _get(message, field)
        key_field, value_field = field.message_type.fields_by_name["key"], map_value(field)
        for name, value in values.items():
            try:
                text = json.dumps(name) if isinstance(name, bool) else str(name)
                is_bool = key_field.type == key_field.TYPE_BOOL
                key = _scalar(key_field, {"true": True, "false": False}.get(text, text) if is_bool else text)
                if key in entries:
                    raise ValueError("the map already has this key")
                if value_field.message_type is not None:
                    self.message(entries[key], value, depth + 1)
                elif _is_raw_string(value_field, value):
                    entry = message_factory.GetMessageClass(field.message_type)(key=key)
                    self._item(entry, value_field, value, depth)
                    _merge(message, field, entry.SerializeToString())
                else:
                    entries[key] = _scalar(value_field, value)
            except (ValueError, TypeError) as error:
                raise _at(f"[{name}]", error) from None

    def _pack(self, message: Any, value: Mapping[str, Any], depth: int) -> None:
        type_url = _text(value["@type"])
        packed, content = new_packed_message(type_url, self._pools), _without_type(value)
        if packed is None:
            raise ValueError(
                f"the schema does not define the type {type_url[:200]}. Import it, or give the serialized message as "
                '{"type_url": URL, "value": BASE64}'
            )
        if has_own_form(packed.DESCRIPTOR):
            if content.keys() != {"value"}:
                raise _expected('an object with "@type" and "value"', value)
            content = content["value"]
        self.message(packed, content, depth + 1)
        try:
            message.type_url, message.value = type_url, packed.SerializeToString(deterministic=True)
        except EncodeError as error:
            raise ValueError(str(error)) from None


def _without_type(value: Mapping[str, Any]) -> Any:
    return {name: item for name, item in value.items() if name != "@type"}


def _find_field(descriptor: Any, name: str) -> Any:
    if name in descriptor.fields_by_name:
        return descriptor.fields_by_name[name]
    if name.startswith("[") and name.endswith("]"):
        with suppress(KeyError):
            extension = descriptor.file.pool.FindExtensionByName(name[1:-1])
            if extension.containing_type is descriptor:
                return extension
    for field in descriptor.fields:
        if field.json_name == name:
            return field
    names = ", ".join(list(descriptor.fields_by_name)[:20]) or "none"
    raise ValueError(f"{descriptor.full_name} has no such field. Its fields are: {names}")


def _get(message: Any, field: Any) -> Any:
    return message.Extensions[field] if field.is_extension else getattr(message, field.name)


def _is_nullable(field: Any) -> bool:
    """Return whether null is a value of the field, rather than a way to leave it unset."""
    named_type = field.message_type or field.enum_type
    return named_type is not None and named_type.full_name in (VALUE, NULL_VALUE)


def _is_raw_string(field: Any, value: Any) -> bool:
    return bool(field.type == field.TYPE_STRING and isinstance(value, Mapping) and value.keys() == {"bytes"})


def _merge(message: Any, field: Any, data: bytes) -> None:
    """Add a length-delimited field to a message through the binary parser."""
    head = bytearray()
    for number in (field.number << 3 | 2, len(data)):
        rest = number
        while rest > 0x7F:
            head.append(rest & 0x7F | 0x80)
            rest >>= 7
        head.append(rest)
    try:
        message.MergeFromString(bytes(head) + data)
    except DecodeError:
        raise ValueError("the string must be valid UTF-8") from None


def _kind(value: Any) -> str:
    """Return the field of `google.protobuf.Value` that holds a value."""
    match value:
        case None:
            return "null_value"
        case bool():
            return "bool_value"
        case int() if abs(value) >= 1 << 1023 or value not in (float(value), to_decimal(float(value))):
            raise ValueError(f"{VALUE} holds numbers as doubles, which would round this integer. Use a string")
        case int() | float() | LongNumber():
            return "number_value"
        case Mapping():
            return "struct_value"
        case list() | tuple():
            return "list_value"
    return "string_value"


def _scalar(field: Any, value: Any) -> Any:
    match field.cpp_type:
        case field.CPPTYPE_STRING if field.type == field.TYPE_BYTES:
            return _bytes(value)
        case field.CPPTYPE_STRING if isinstance(value, bytes) and field.containing_type.full_name == VALUE:
            return b64encode(value).decode()
        case field.CPPTYPE_STRING:
            return _text(value)
        case field.CPPTYPE_BOOL:
            if not isinstance(value, bool):
                raise _expected("true or false", value)
            return value
        case field.CPPTYPE_FLOAT | field.CPPTYPE_DOUBLE:
            return _float(value, TYPE_NAMES[field.type])
        case field.CPPTYPE_ENUM:
            return _enum(field.enum_type, value)
    return _integer(value, TYPE_NAMES[field.type])


def _text(value: Any) -> str:
    if isinstance(value, datetime):
        return (value if value.tzinfo else value.replace(tzinfo=UTC)).isoformat()
    if isinstance(value, date | time | Decimal | UUID) and not isinstance(value, LongNumber):
        return str(value)
    if not isinstance(value, str):
        raise _expected("a string", value)
    value.encode()  # rejects unpaired surrogates
    return value


def _bytes(value: Any) -> bytes:
    if isinstance(value, bytes | bytearray):
        return bytes(value)
    if isinstance(value, str) and "=" not in value.rstrip("= \r\n"):
        text = value.translate(_URL_SAFE)
        with suppress(ValueError):
            return b64decode(text + "=" * (-len(text) % 4), validate=True)
    raise _expected("bytes in base64", value)


def _number(value: Any) -> Decimal | None:
    if isinstance(value, int | float | Decimal | str) and not isinstance(value, bool):
        with suppress(ArithmeticError):
            return Decimal(value) if isinstance(value, str) else to_decimal(value)
    return None


def _integer(value: Any, type_name: str) -> int:
    size = 1 << int(type_name[-2:])
    lowest = 0 if type_name.startswith(("uint", "fixed")) else -size // 2
    number = _number(value)
    if number is None or not (number.is_finite() and lowest <= number < lowest + size and number == int(number)):
        raise _expected(f"an integer from {lowest} to {lowest + size - 1}", value)
    return int(number)


def _float(value: Any, type_name: str) -> float:
    number = _number(value)
    if number is None:
        raise _expected("a number", value)
    with suppress(OverflowError):
        rounded = float(number)
        if type_name == "float":
            rounded = struct.unpack("<f", struct.pack("<f", rounded))[0]
        if math.isfinite(rounded) == number.is_finite():
            return rounded
    raise _expected(f"a number in the range of a {type_name}", value)


def _enum(enum: Any, value: Any) -> int:
    if value is None and enum.full_name == NULL_VALUE:
        return 0
    if isinstance(value, str) and value in enum.values_by_name:
        return int(enum.values_by_name[value].number)
    if (number := _number(value)) is None or not number.is_finite():
        names = ", ".join(list(enum.values_by_name)[:20])
        raise ValueError(f"{enum.full_name} has no value {reprlib.repr(value)}. Use one of {names}")
    return _integer(value, "int32")  # the library rejects an unknown number if the enum is closed
