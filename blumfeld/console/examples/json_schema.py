"""Build a candidate example of a JSON schema.

Keywords such as `not` and `if` are ignored, so the caller must validate the candidate.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final
from urllib.parse import unquote

from blumfeld.client.exact_json import to_decimal
from blumfeld.console.examples.limits import MAX_CHARS, TEXT, NoValue, Steps, TooLarge
from blumfeld.console.examples.patterns import matching
from blumfeld.schemas.codecs.json_schema import JsonCodec

_FORMATS: Final = {
    "email": "ada@example.com",
    "hostname": "example.com",
    "uri": "https://example.com",
    "uri-reference": "https://example.com",
    "ipv4": "192.0.2.1",
    "ipv6": "2001:db8::1",
    "uuid": "3f2b8c1e-5d4a-4e6f-9a7b-0c1d2e3f4a5b",
    "duration": "PT1S",
}
_IMPLIED_TYPES: Final = {
    "object": ("properties", "required", "additionalProperties"),
    "array": ("items", "prefixItems", "minItems"),
    "number": ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"),
}
_MAX_EXPONENT: Final = 400


def build(codec: JsonCodec, now: str, *, is_minimal: bool, branch: int) -> Any:
    """Return a candidate. Raises ValueError.

    A minimal candidate has only the required parts, and ignores `examples` and `default`, which may be invalid.
    `branch` is the alternative of each `oneOf` and `anyOf` to try first.
    """
    try:
        return _Builder(codec, now, is_minimal, branch).value([codec.documents[0]], ())
    except (TypeError, AttributeError, LookupError, ArithmeticError):  # another registry may accept malformed keywords
        raise NoValue from None


class _Builder:
    def __init__(self, codec: JsonCodec, now: str, is_minimal: bool, branch: int) -> None:
        self._is_minimal, self._branch = is_minimal, branch
        self._formats = _FORMATS | {"date-time": now, "date": now[:10], "time": now[11:]}
        self._steps = Steps()
        self._named = dict(codec.references)
        self._document_of: dict[int, Any] = {}
        """The document that contains each subschema, by the subschema's `id`."""
        for document in codec.documents:
            for part in _objects(document):
                self._document_of[id(part)] = document
                for name in (part.get("$id"), part.get("id"), f"#{part.get('$anchor')}"):
                    if isinstance(name, str):
                        self._named.setdefault(name.removesuffix("#"), part)

    def value(self, schemas: list[Any], enclosing: tuple[int, ...], variant: int = 0) -> Any:
        """Return a value for all of `schemas`. `variant` makes the items of an array differ."""
        parts, pending = self._flatten(schemas, enclosing)
        return self._choose(parts, pending, enclosing, variant)

    def _flatten(self, schemas: list[Any], enclosing: tuple[int, ...]) -> tuple[list[Any], list[list[Any]]]:
        """Follow `$ref` and `allOf`. Return the schemas that all apply, and their lists of alternatives."""
        parts: list[Any] = []
        waiting = list(schemas)
        while waiting:
            schema = waiting.pop(0)
            self._steps.take(len(enclosing))
            if schema is False:
                raise NoValue
            if isinstance(schema, dict) and not any(schema is part for part in parts):
                parts.append(schema)
                waiting += [self._resolve(schema)] if "$ref" in schema else []
                waiting += schema.get("allOf", ())
        return parts, [part[keyword] for part in parts for keyword in ("oneOf", "anyOf") if keyword in part]

    def _resolve(self, schema: Mapping[str, Any]) -> Any:
        uri, _, fragment = schema["$ref"].partition("#")
        target = self._document_of[id(schema)]
        if uri:
            suffix = f"/{uri.removeprefix('./')}"
            names = [name for name in self._named if f"/{name}".endswith(suffix) or suffix.endswith(f"/{name}")]
            target = self._named[uri if uri in self._named else names[0]]
        if fragment and not fragment.startswith("/"):
            return self._named[f"#{fragment}"]
        for step in unquote(fragment).split("/")[1:]:
            target = target[int(step) if isinstance(target, list) else step.replace("~1", "/").replace("~0", "~")]
        return target

    def _choose(self, parts: list[Any], pending: list[list[Any]], enclosing: tuple[int, ...], variant: int) -> Any:
        if not pending:
            return self._typed(parts, enclosing, variant)
        options = sorted(pending[0], key=lambda option: (option == {"type": "null"}) != self._is_minimal)
        first = self._branch % len(options)
        for option in options[first:] + options[:first]:
            with suppress(NoValue):
                more, nested = self._flatten([option], enclosing)
                return self._choose(parts + more, pending[1:] + nested, enclosing, variant)
        raise NoValue

    def _typed(self, parts: list[Any], enclosing: tuple[int, ...], variant: int) -> Any:
        merged = {keyword: value for part in reversed(parts) for keyword, value in part.items()}
        if "const" in merged:
            return merged["const"]
        if not self._is_minimal and not variant:
            if merged.get("examples"):
                return merged["examples"][0]
            if merged.get("default") not in (None, "", [], {}):
                return merged["default"]
        if "enum" in merged:
            return merged["enum"][variant % len(merged["enum"])]
        implied = [kind for kind, keywords in _IMPLIED_TYPES.items() if merged.keys() & keywords]
        kinds = merged.get("type", implied or "string")
        kinds = [kinds] if isinstance(kinds, str) else kinds
        for kind in sorted(kinds, key=lambda kind: (kind == "null") != self._is_minimal):
            with suppress(NoValue):
                if kind in ("object", "array"):
                    identity = id(parts[-1])
                    if identity in enclosing:
                        raise NoValue
                    if kind == "object":
                        return self._object(parts, merged, (*enclosing, identity), variant)
                    return self._array(merged, (*enclosing, identity))
                if kind in ("integer", "number"):
                    return _number(
                        merged,
                        variant,
                        is_integer=any(part.get("type") == "integer" for part in parts) or kind == "integer",
                    )
                return self._string(merged, variant) if kind == "string" else None if kind == "null" else not variant
        raise NoValue

    def _object(self, parts: list[Any], merged: Mapping[str, Any], enclosing: tuple[int, ...], variant: int) -> Any:
        required = [name for part in parts for name in part.get("required", ())]
        declared = [name for part in parts for name in part.get("properties", ())]
        result: dict[str, Any] = {}
        least = merged.get("minProperties", 0)
        extra = [f"key{number + 1}" for number in range(min(least, MAX_CHARS))]
        for name in dict.fromkeys([*declared, *required, *extra]):
            if name in required or len(result) < least or (name in declared and not self._is_minimal):
                schemas = [part["properties"][name] for part in parts if name in part.get("properties", ())]
                try:
                    result[name] = self.value(schemas or [merged.get("additionalProperties")], enclosing, variant)
                except NoValue:
                    if name in required:
                        raise
        return result

    def _array(self, merged: Mapping[str, Any], enclosing: tuple[int, ...]) -> list[Any]:
        prefix, rest = merged.get("prefixItems", []), merged.get("items")
        if isinstance(rest, list):
            prefix, rest = rest, merged.get("additionalItems")
        least = max(merged.get("minItems", 0), "contains" in merged)
        wanted = least if self._is_minimal else max(least, min(len(prefix) or 1, merged.get("maxItems", MAX_CHARS)))
        result = []
        for index in range(wanted):
            schemas = [prefix[index] if index < len(prefix) else rest, None if index else merged.get("contains")]
            try:
                result.append(self.value(schemas, enclosing, index if merged.get("uniqueItems") else 0))
            except NoValue:
                if index < least:
                    raise
                break
        return result

    def _string(self, merged: Mapping[str, Any], variant: int) -> str:
        least = merged.get("minLength", 0)
        if least > MAX_CHARS:
            raise TooLarge
        if "pattern" in merged:
            return matching(merged["pattern"], max(least, 1) + variant, self._steps)
        if merged.get("format") in self._formats:
            return self._formats[merged["format"]]
        return f"{variant or ''}{TEXT}".ljust(least, "x")[: merged.get("maxLength")]


def _number(merged: Mapping[str, Any], variant: int, *, is_integer: bool) -> int | Decimal:
    """Return a number near 1 that is within the bounds."""

    def exact(keyword: str) -> Fraction | None:
        if isinstance(merged.get(keyword, True), bool):
            return None
        number = to_decimal(merged[keyword])
        if abs(number.adjusted()) > _MAX_EXPONENT:
            raise NoValue
        return Fraction(number)

    def bound(keyword: str, sign: int) -> tuple[Fraction, bool] | None:
        """Return the tighter bound of one side, multiplied by `sign`, and whether it is exclusive."""
        exclusive = f"exclusive{keyword.title()}"
        given = [(exact(keyword), merged.get(exclusive) is True), (exact(exclusive), True)]  # draft 4 has flags
        return max(((sign * number, is_open) for number, is_open in given if number is not None), default=None)

    def first_multiple(side: tuple[Fraction, bool], step: Fraction) -> int:
        return math.floor(side[0] / step) + 1 if side[1] else math.ceil(side[0] / step)

    low, high, divisor = bound("minimum", 1), bound("maximum", -1), exact("multipleOf")
    if is_integer:
        steps = [Fraction(divisor.numerator if divisor else 1)]
    else:
        steps = [divisor] if divisor else [Fraction(1, 10**digits) for digits in range(20)]
    for step in steps:
        count = math.ceil(1 / step)
        count = count if high is None else min(count, -first_multiple(high, step))
        count = count if low is None else max(count, first_multiple(low, step))
        if high is None or count <= -first_multiple(high, step):
            number = (count + variant) * step
            return number.numerator if number.denominator == 1 else Decimal(number.numerator) / number.denominator
    raise NoValue


def _objects(document: Any) -> Iterator[dict[str, Any]]:
    pending = [document]
    while pending:
        item = pending.pop()
        if isinstance(item, dict):
            yield item
            pending += item.values()
        elif isinstance(item, list):
            pending += item
