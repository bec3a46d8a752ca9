"""Validate values with the `jsonschema` library, which is adapted to read a schema as the registry does.

The library by itself computes with binary floats, uses Python's regular expressions, and knows only one spelling of
each `$schema`. It also selects the class for a subschema by its `$schema`. The adapted classes are therefore registered
under private URIs, which a copy of the schema names in every subschema. Other users of the library are not affected.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from functools import cache, partial
from typing import Any, Final
from urllib.parse import urljoin

import jsonschema
from jsonschema import ValidationError, validators
from referencing import Registry, Resource
from referencing.exceptions import NoSuchResource
from referencing.jsonschema import DRAFT4, DRAFT6, DRAFT7, DRAFT201909, DRAFT202012

from blumfeld.client.exact_json import LongNumber, to_decimal
from blumfeld.schemas.json_schema import numbers, regex
from blumfeld.schemas.json_schema.keywords import DEFAULT_DRAFT, draft_of, ignores_id

_DRAFTS: Final[dict[int, tuple[Any, Any]]] = {
    4: (jsonschema.Draft4Validator, DRAFT4),
    6: (jsonschema.Draft6Validator, DRAFT6),
    7: (jsonschema.Draft7Validator, DRAFT7),
    2019: (jsonschema.Draft201909Validator, DRAFT201909),
    2020: (jsonschema.Draft202012Validator, DRAFT202012),
}
_DATA: Final = ("enum", "const", "default", "examples", "dependentRequired")
_NAMED_SCHEMAS: Final = ("properties", "patternProperties", "definitions", "$defs", "dependencies", "dependentSchemas")


class Validator:
    """A validator for one JSON schema. `references` maps names to the JSON values of referenced schemas."""

    def __init__(self, document: Any, references: Mapping[str, Any]) -> None:
        draft = draft_of(document, DEFAULT_DRAFT)
        self._named: dict[str, Resource[Any]] = {}
        for name, reference in references.items():
            own_draft = draft_of(reference, draft)
            self._named[name] = _DRAFTS[own_draft][1].create_resource(_adapt(reference, own_draft, is_root=True))
        root = _DRAFTS[draft][1].create_resource(_adapt(document, draft, is_root=True))
        bases = {resource.id() or "" for resource in (root, *self._named.values())}
        aliases = [(urljoin(base, name), resource) for name, resource in self._named.items() for base in bases]
        # The library's default registry would download unknown references.
        registry = Registry(retrieve=self._find).with_resources([*aliases, *self._named.items()])
        self._validator = _validator_class(draft)(root.contents, registry=registry)

    def errors(self, value: Any) -> list[ValidationError]:
        """Return the reasons why a value is invalid. An invalid schema can cause any exception."""
        return list(self._validator.iter_errors(_with_exact_numbers(value)))

    def _find(self, uri: str) -> Resource[Any]:
        """Return the reference whose name the library has resolved against another base URI."""
        names = [name for name in self._named if f"/{uri}".endswith(f"/{name.removeprefix('./')}")]
        if not names:
            raise NoSuchResource(uri)
        return self._named[max(names, key=len)]


class _Copy(dict[str, Any]):
    """An adapted part of a schema. Error messages show the original, and a JSON pointer can use its keys."""

    def __init__(self, original: dict[str, Any]) -> None:
        self._original = original
        self.applicable: list[tuple[str, Any]] = []
        """The keywords that validation applies."""

    def __repr__(self) -> str:
        return repr(_with_exact_numbers(self._original))

    def __missing__(self, key: str) -> Any:
        return {name.original: item for name, item in self.items() if isinstance(name, _Pattern)}[key]


class _Pattern(str):
    """A key of `patternProperties` in Python's syntax. Several of the library's keywords pass these keys to `re`."""

    original: str

    def __repr__(self) -> str:
        return repr(self.original)


def _translated(pattern: str) -> str:
    with suppress(ValueError):  # `re` rejects such a pattern too, but only when a value needs it
        key = _Pattern(regex.translate(pattern))
        key.original = pattern
        return key
    return pattern


def _with_exact_numbers(value: Any) -> Any:
    """Copy a value, with a Decimal for each float. Python would compare a float by its binary value."""
    if isinstance(value, dict):
        return type(value)({name: _with_exact_numbers(item) for name, item in value.items()})
    if isinstance(value, list):
        return list(map(_with_exact_numbers, value))
    is_finite = isinstance(value, Decimal) or (isinstance(value, float) and math.isfinite(value))
    return LongNumber(to_decimal(value)) if is_finite else value


def _adapt(schema: Any, draft: int, *, is_root: bool = False) -> Any:
    """Copy a schema for the library. Unknown keywords are read as schemas too, because a `$ref` can point into them."""
    if isinstance(schema, list):
        return [_adapt(item, draft) for item in schema]
    if not isinstance(schema, dict):
        return _with_exact_numbers(schema)
    copy = _Copy(schema)
    for keyword, value in schema.items():
        if keyword in _DATA:
            copy[keyword] = _with_exact_numbers(value)
        elif keyword in _NAMED_SCHEMAS and isinstance(value, dict):
            copy[keyword] = _Copy(value)
            for name, item in value.items():
                copy[keyword][_translated(name) if keyword == "patternProperties" else name] = _adapt(item, draft)
        else:
            copy[keyword] = _adapt(value, draft)
    copy["$schema"] = _validator_class(draft).META_SCHEMA["$id"]
    copy.applicable = list(copy.items())
    if draft <= 7 and "$ref" in copy:
        copy.applicable = [("$ref", copy["$ref"])]
        if is_root or not ignores_id(schema, draft):
            del copy["$ref"]  # the library ignores every $id beside a $ref
    return copy


def _applicable(schema: dict[str, Any]) -> Iterable[tuple[str, Any]]:
    return schema.applicable if isinstance(schema, _Copy) and schema.applicable else schema.items()


def _multiple_of(validator: Any, divisor: Any, value: Any, _: Any) -> Iterator[ValidationError]:
    if not divisor > 0:
        raise ValueError("multipleOf must be a positive number")
    if validator.is_type(value, "number") and not numbers.is_multiple(to_decimal(value), to_decimal(divisor)):
        yield ValidationError(f"{value!r} is not a multiple of {divisor!r}")


def _pattern(validator: Any, pattern: str, value: Any, _: Any) -> Iterator[ValidationError]:
    if validator.is_type(value, "string") and not regex.search(pattern, value):
        yield ValidationError(f"{value!r} does not match {pattern!r}")


def _extra_items(check: Callable[..., Any], validator: Any, rule: Any, value: Any, schema: Any) -> Iterator[Any]:
    """Apply a keyword for extra items. jsonschema before 4.19.2 sorts them for its message, which can fail."""
    try:
        yield from check(validator, rule, value, schema) or ()
    except TypeError as error:
        if "'<' not supported" not in str(error):
            raise
        yield ValidationError(f"{value!r} has items that are not allowed")


def _is_integer(_: Any, value: Any) -> bool:
    return (
        numbers.is_integer(value) if isinstance(value, Decimal) else isinstance(value, int) and type(value) is not bool
    )


@cache
def _validator_class(draft: int) -> Any:
    standard = _DRAFTS[draft][0]
    keywords = {**standard.VALIDATORS, "multipleOf": _multiple_of, "pattern": _pattern}
    for name in keywords.keys() & {"additionalItems", "unevaluatedItems"}:
        keywords[name] = partial(_extra_items, keywords[name])
    adapted: Any = validators.create(
        standard.META_SCHEMA,
        keywords,
        # In draft 4, a number with a fraction or an exponent is never an integer.
        type_checker=standard.TYPE_CHECKER if draft == 4 else standard.TYPE_CHECKER.redefine("integer", _is_integer),
        id_of=standard.ID_OF,
        applicable_validators=_applicable,
    )
    uri = f"urn:blumfeld:json-schema:{draft}"
    adapted.META_SCHEMA = {"$id": uri, "id": uri}
    return validators.validates(uri)(adapted)
