"""Produce an enum member as the schema's symbol of the same name, which is how assertions match it."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import Any

from blumfeld.schemas.avro.model import Type
from blumfeld.testing.helpers import values


def with_symbols(data: Any, source: Any, types: list[Any]) -> Any:
    """Replace the values of enum members in `data`, the result of `to_data(source)`, with their names where they fit.

    `types` has the Avro types or Protobuf descriptors that may describe the data. Dicts are changed in place.
    """
    types = [branch for each in types for branch in (each.children if getattr(each, "kind", "") == "union" else [each])]
    if isinstance(source, Enum):
        symbols = (each.symbols if isinstance(each, Type) else getattr(each, "values_by_name", ()) for each in types)
        return source.name if any(source.name in names for names in symbols) else data
    source = source.model_dump(warnings=False) if values.is_model(source) else values.dataclass_fields(source) or source
    if isinstance(data, list) and isinstance(source, list | tuple):
        items = [item for each in types for item in (each.children if isinstance(each, Type) else [each])]
        return [with_symbols(item, original, items) for item, original in zip(data, source, strict=False)]
    if isinstance(data, dict) and isinstance(source, Mapping):
        for name, original in zip(list(data), source.values(), strict=False):
            data[name] = with_symbols(
                data[name], original, [child for each in types for child in _types_of(each, name)]
            )
    return data


def _types_of(parent: Any, name: object) -> list[Any]:
    """Return the types that a key can select: a field, the values of a map, or the union branch of that name."""
    if isinstance(parent, Type):
        named = [parent] if name == (parent.full_name or parent.kind) else []
        mapped = parent.children if parent.kind == "map" else []
        return [*named, *mapped, *(field.type for field in parent.fields if field.name == name)]
    fields = getattr(parent, "fields", ())
    name = "value" if fields and parent.GetOptions().map_entry else name
    return [field.enum_type or field.message_type for field in fields if name in (field.name, field.json_name)]
