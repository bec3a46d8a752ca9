"""Check that a pattern fits a JSON schema.

A JSON schema does not change the data, and a producer need not validate it. Records are therefore compared as plain
JSON, and the schema serves only to detect mistakes in the expected value.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from difflib import get_close_matches
from functools import reduce
from typing import TYPE_CHECKING, Any, Final

from blumfeld.testing.helpers import values
from blumfeld.testing.helpers.matching.patterns import Check, Misfit, OneOf, SomeFields, unknown_field

if TYPE_CHECKING:
    from blumfeld.schemas.codecs.json_schema import JsonCodec

_UNKNOWN: Final = object()
"""Stands for a part of the pattern that has no single JSON form."""
_STRUCTURAL_KEYWORDS: Final = ("type", "required", "additionalProperties", "minItems", "maxItems")
_MISSPELLING_SIMILARITY: Final = 0.8


def validate(codec: JsonCodec, pattern: Any, path: str) -> None:
    """Raise `Misfit` if no valid document can match a pattern, or if the pattern misspells a declared property."""
    instance = _to_instance(pattern)
    _check_spelling(codec, [codec.documents[0]], instance, path)
    for error in codec.errors(instance):
        if _is_certain(error):
            hint = "; add it, or pass partial=True to ignore it" if error.validator == "required" else ""
            raise Misfit(path + error.json_path.removeprefix("$"), error.message[:300] + hint)


def _to_instance(pattern: Any) -> Any:
    if isinstance(pattern, dict):
        return type(pattern)({name: _to_instance(item) for name, item in pattern.items()})
    if isinstance(pattern, list):
        return list(map(_to_instance, pattern))
    if isinstance(pattern, Check | OneOf | Decimal):
        return _UNKNOWN
    return values.to_text(pattern) if isinstance(pattern, values.TextScalar) else pattern


def _is_certain(error: Any) -> bool:
    """Return whether a validation error applies to every document that matches the pattern."""
    instance = error.instance
    if error.context:  # anyOf or oneOf, which fails only if every branch does
        branches = {inner.relative_schema_path[0] for inner in error.context}
        return branches == {inner.relative_schema_path[0] for inner in error.context if _is_certain(inner)}
    if instance is _UNKNOWN or (error.validator == "required" and isinstance(instance, SomeFields)):
        return False
    is_open = any(item is _UNKNOWN or isinstance(item, SomeFields) for item in _walk(instance))
    return error.validator in _STRUCTURAL_KEYWORDS or not is_open


def _walk(value: Any) -> Iterator[Any]:
    yield value
    for child in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
        yield from _walk(child)


def _check_spelling(codec: JsonCodec, schemas: list[Any], instance: Any, path: str) -> None:
    """Raise `Misfit` for a name that resembles a declared property. Validation allows it in most schemas."""
    schemas = _expand(codec, schemas)
    if isinstance(instance, list):
        for index, item in enumerate(instance):
            _check_spelling(codec, [schema.get("items") for schema in schemas], item, f"{path}[{index}]")
    elif isinstance(instance, dict):
        declared = [schema["properties"] for schema in schemas if isinstance(schema.get("properties"), dict)]
        names = [name for properties in declared for name in properties]
        is_map = any(schema.get("additionalProperties") or schema.get("patternProperties") for schema in schemas)
        for name, item in instance.items():
            if name in names:
                _check_spelling(codec, [properties.get(name) for properties in declared], item, f"{path}.{name}")
            elif not is_map and (close := get_close_matches(name, names, n=1, cutoff=_MISSPELLING_SIMILARITY)):
                raise unknown_field(path, name, "the schema", close)


def _expand(codec: JsonCodec, schemas: list[Any]) -> list[dict[str, Any]]:
    """Return schemas together with those that they combine or refer to. A `$ref` is looked up in every document."""
    found: dict[int, dict[str, Any]] = {}
    pending = list(schemas)
    while pending:
        if not isinstance(schema := pending.pop(), dict) or id(schema) in found:
            continue
        found[id(schema)] = schema
        pending += [branch for keyword in ("allOf", "anyOf", "oneOf") for branch in schema.get(keyword, ())]
        pending += [schema.get("then"), schema.get("else")]
        if isinstance(reference := schema.get("$ref"), str):
            name, _, pointer = reference.partition("#")
            for document in codec.documents[bool(name) :]:
                with suppress(LookupError, TypeError):
                    pending.append(reduce(operator.getitem, pointer.split("/")[1:], document))
    return list(found.values())
