"""Convert dataclasses, pydantic models and other Python objects to data that JSON or a schema can encode."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from datetime import date, time
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from blumfeld.client.exact_json import read_number
from blumfeld.client.union_values import UnionDict

TextScalar = date | time | Decimal | UUID
"""The types that are written as text unless a schema has a type for them. A datetime is a date."""


def to_text(value: object) -> str:
    """Return a date or time in ISO 8601 format, and the string form of any other value."""
    return value.isoformat() if isinstance(value, date | time) else str(value)


def to_data(value: Any, *, as_json: bool = False, exact_floats: bool = False) -> Any:
    """Replace dataclasses and models with dicts, and enums with their values, at any depth.

    With `as_json`, each `TextScalar` becomes a string. With `exact_floats`, a Decimal becomes a JSON number
    instead. Objects of other types are returned unchanged.
    """

    def convert(item: Any) -> Any:
        if isinstance(item, Enum):
            return convert(item.value)
        if is_model(item):
            return convert(dump_model(item, as_json=as_json and not exact_floats))
        if isinstance(item, UnionDict):
            return UnionDict(convert(dict(item)), item.branch)
        if (fields := item if isinstance(item, Mapping) else dataclass_fields(item)) is not None:
            return {to_text(k) if isinstance(k, TextScalar) else convert(k): convert(v) for k, v in fields.items()}
        if isinstance(item, list | tuple):
            return list(map(convert, item))
        if exact_floats and isinstance(item, Decimal) and item.is_finite():
            return read_number(str(item))
        return to_text(item) if as_json and isinstance(item, TextScalar) else item

    return convert(value)


def dataclass_fields(value: Any) -> dict[str, Any] | None:
    """Return the fields of a dataclass instance, or None for any other object."""
    if not dataclasses.is_dataclass(value) or isinstance(value, type):
        return None
    return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}


def is_model(value: object) -> bool:
    """Return whether a value is an instance of a pydantic model."""
    return hasattr(type(value), "model_dump")


def dump_model(model: Any, *, as_json: bool, **options: bool) -> Any:
    """Return the data of a pydantic model. Unless `as_json` is set, bytes and each `TextScalar` keep their types."""
    native = model.model_dump(warnings=False, **options)
    try:
        document = model.model_dump(mode="json", warnings=False, **options)
    except ValueError:  # the model holds a matcher or binary data
        return native
    return document if as_json else _with_native_scalars(document, native)


def _with_native_scalars(document: Any, native: Any) -> Any:
    if isinstance(document, dict) and isinstance(native, dict):
        return dict(zip(document, map(_with_native_scalars, document.values(), native.values()), strict=False))
    if isinstance(document, list) and isinstance(native, list | tuple):
        return list(map(_with_native_scalars, document, native))
    return native if isinstance(native, bytes | float | TextScalar) else document


def message_name(value: object) -> str:
    """Return the full name of a generated Protobuf message's type, or an empty string for other values."""
    return str(getattr(getattr(value, "DESCRIPTOR", None), "full_name", ""))
