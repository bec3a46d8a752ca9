"""The keywords of each JSON Schema draft, and the values that they accept.

The `jsonschema` library is not used to validate schemas because its running time is not bounded (it compares the
members of an `enum` pairwise), and because it does not resolve references. The tests check this module against that
library.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from blumfeld.schemas.json_schema.model import ALL_TYPES, is_number, type_of

DEFAULT_DRAFT: Final = 7
_DRAFT: Final = re.compile(r"https?://json-schema\.org/(?:draft-0([467])|draft/(2019|2020)-\d\d)/schema#?")


class Shape(NamedTuple):
    """A rule for the valid values of a JSON Schema keyword: a description and a predicate."""

    description: str
    accepts: Callable[[Any], bool]


def _is_names(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(item, str) for item in value)


def _is_types(value: Any) -> bool:
    names = [value] if isinstance(value, str) else value
    return _is_names(names) and bool(names) and ALL_TYPES.issuperset(names)


SCHEMA: Final = Shape("a schema", lambda value: isinstance(value, dict | bool))
SCHEMA_LIST: Final = Shape("a non-empty array of schemas", lambda value: isinstance(value, list) and bool(value))
SCHEMA_MAP: Final = Shape("an object of schemas", lambda value: isinstance(value, dict))
_STRING: Final = Shape("a string", lambda value: isinstance(value, str))
_BOOLEAN: Final = Shape("true or false", lambda value: isinstance(value, bool))
_NUMBER: Final = Shape("a number", is_number)
_COUNT: Final = Shape("a non-negative integer", lambda value: type_of(value) == "integer" and value >= 0)

_DRAFT_4: Final = {
    "type": Shape(f"one or more of {', '.join(sorted(ALL_TYPES))}", _is_types),
    "enum": Shape("an array", lambda value: isinstance(value, list)),
    "required": Shape("an array of strings", _is_names),
    "multipleOf": Shape("a positive number", lambda value: _NUMBER.accepts(value) and value > 0),
    "items": Shape("a schema or an array of schemas", lambda value: isinstance(value, dict | bool | list)),
    "dependencies": Shape(
        "an object of schemas or arrays of strings",
        lambda value: isinstance(value, dict) and all(SCHEMA.accepts(v) or _is_names(v) for v in value.values()),
    ),
    **dict.fromkeys(("$ref", "$schema", "pattern", "title", "description", "format"), _STRING),
    **dict.fromkeys(("minimum", "maximum"), _NUMBER),
    **dict.fromkeys(("exclusiveMinimum", "exclusiveMaximum", "uniqueItems"), _BOOLEAN),
    **dict.fromkeys(("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"), _COUNT),
    **dict.fromkeys(("additionalItems", "additionalProperties", "not"), SCHEMA),
    **dict.fromkeys(("allOf", "anyOf", "oneOf"), SCHEMA_LIST),
    **dict.fromkeys(("properties", "patternProperties", "definitions", "$defs"), SCHEMA_MAP),
}
_DRAFT_6: Final = _DRAFT_4 | {
    "$id": _STRING,
    "const": Shape("a value", lambda _: True),
    **dict.fromkeys(("exclusiveMinimum", "exclusiveMaximum"), _NUMBER),
    **dict.fromkeys(("contains", "propertyNames"), SCHEMA),
}
_DRAFT_7: Final = _DRAFT_6 | dict.fromkeys(("if", "then", "else"), SCHEMA)
_DRAFT_2019: Final = {keyword: shape for keyword, shape in _DRAFT_7.items() if keyword != "dependencies"} | {
    "dependentSchemas": SCHEMA_MAP,
    "dependentRequired": Shape(
        "an object of arrays of strings", lambda value: isinstance(value, dict) and all(map(_is_names, value.values()))
    ),
    **dict.fromkeys(("$anchor", "$recursiveRef"), _STRING),
    **dict.fromkeys(("minContains", "maxContains"), _COUNT),
    **dict.fromkeys(("unevaluatedItems", "unevaluatedProperties"), SCHEMA),
}
_DRAFT_2020: Final = {
    **{keyword: shape for keyword, shape in _DRAFT_2019.items() if keyword not in ("additionalItems", "$recursiveRef")},
    "items": SCHEMA,
    "prefixItems": SCHEMA_LIST,
    **dict.fromkeys(("$dynamicAnchor", "$dynamicRef"), _STRING),
}
KEYWORDS: Final = {4: _DRAFT_4 | {"id": _STRING}, 6: _DRAFT_6, 7: _DRAFT_7, 2019: _DRAFT_2019, 2020: _DRAFT_2020}


def ignores_id(schema: dict[str, Any], draft: int) -> bool:
    """Return whether a subschema's `$id` leaves the base URI unchanged, as it does beside a `$ref` up to draft 7.

    A subschema with its own definitions is a bundled document, and its `$ref` is meant to point into that document.
    """
    return draft <= 7 and "$ref" in schema and "definitions" not in schema and "$defs" not in schema


def draft_of(schema: Any, default: int) -> int:
    """Return the JSON Schema draft that a schema declares, or `default` if it declares no known draft."""
    declared = schema.get("$schema") if isinstance(schema, dict) else None
    match = _DRAFT.fullmatch(declared) if isinstance(declared, str) else None
    return int(match[1] or match[2]) if match else default
