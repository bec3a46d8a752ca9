"""Compare decoded data with a pattern, field by field.

A comparison has three results. No difference means a match, and a certain difference means no match. If every
difference is uncertain, the data may be what the test means, so it satisfies neither a positive nor a negative
assertion.
"""

from __future__ import annotations

import json
import operator
from collections.abc import Sequence
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from itertools import takewhile
from typing import Any, Final, NamedTuple
from uuid import UUID

from blumfeld.client.union_values import NamedBranch, without_branch_names
from blumfeld.testing.helpers.matching import forms
from blumfeld.testing.helpers.matching.patterns import Branch, Check, Default, OneOf, SomeFields

MAX_SHOWN_CHARS: Final = 500
MAX_VERBOSE_CHARS: Final = 100_000
is_verbose = False
"""Whether values are shown up to `MAX_VERBOSE_CHARS`. The pytest plugin sets it for `-vv`."""
_CONTEXT_CHARS: Final = 40
_KINDS: Final = {
    "a boolean": bool,
    "a number": int | float | Decimal,
    "a string": str,
    "an object": dict,
    "a list": list,
    "bytes": bytes,
}


class Difference(NamedTuple):
    """One reason why a record does not match. `weight` estimates the number of fields that it affects."""

    path: str
    text: str
    is_certain: bool = True
    weight: int = 1

    def __str__(self) -> str:
        return f"{self.path}: {self.text}"


def parse_json(data: bytes) -> Any:
    """Parse JSON for `compare`. Raises ValueError or RecursionError."""

    def number(digits: str) -> float:
        parsed = forms.JsonNumber(digits)
        parsed.digits = digits
        return parsed

    return json.loads(data, parse_float=number)


def is_mismatch(differences: Sequence[Difference]) -> bool:
    """Return whether differences prove that a record does not match."""
    return any(difference.is_certain for difference in differences)


def distance(differences: Sequence[Difference]) -> tuple[int, int]:
    """Return a sort key that puts the closest match first."""
    return sum(difference.weight for difference in differences if difference.is_certain), len(differences)


def size(pattern: Any) -> int:
    """Return one more than the number of values in a pattern, so that a wrong type outweighs any wrong fields."""
    if isinstance(pattern, OneOf):
        return size(pattern.options[0])
    if isinstance(pattern, Branch):
        return size(pattern.value)
    children = pattern.values() if isinstance(pattern, dict) else pattern if isinstance(pattern, list) else ()
    return 1 + sum(map(size, children))


def compare(pattern: Any, actual: Any, path: str) -> list[Difference]:
    """Return the differences between a pattern and decoded data. An exception in a predicate propagates."""
    __tracebackhide__ = True
    if isinstance(pattern, OneOf):
        return min([compare(option, actual, path) for option in pattern.options], key=distance)
    if isinstance(pattern, Check):
        return check(pattern, actual, path)
    if isinstance(pattern, Default):
        note = "; an omitted field must have its default value, unless partial=True"
        return [each._replace(text=each.text + note) for each in compare(pattern.value, actual, path)]
    if isinstance(pattern, Branch):
        if isinstance(actual, NamedBranch) and actual.name == pattern.name:
            return compare(pattern.value, actual.value, path)
        other = actual.name if isinstance(actual, NamedBranch) else _show_plain(actual)
        return [Difference(path, f"expected the union branch {pattern.name}, found {other}", weight=size(pattern))]
    if isinstance(actual, NamedBranch):
        actual = actual.value
    found: list[Difference] = []
    if isinstance(pattern, dict) and isinstance(actual, dict):
        for name, item in pattern.items():
            if name in actual:
                found += compare(item, actual[name], f"{path}.{name}")
            else:
                text = f"expected {show(item)}, but the record has no such field"
                found.append(Difference(f"{path}.{name}", text, weight=size(item)))
        if not isinstance(pattern, SomeFields):
            for name in [name for name in actual if name not in pattern]:
                shown = _show_plain(actual[name])
                text = f"found {shown}, but the expected value has no such field (partial=True ignores it)"
                found.append(Difference(f"{path}.{name}", text))
        return found
    if isinstance(pattern, list) and isinstance(actual, list):
        if len(pattern) != len(actual):
            found.append(Difference(path, f"expected {len(pattern)} item(s), found {len(actual)}"))
        for index, (item, other) in enumerate(zip(pattern, actual, strict=False)):
            found += compare(item, other, f"{path}[{index}]")
        found += [
            Difference(f"{path}[{i}]", f"{show(v)} is missing") for i, v in enumerate(pattern) if i >= len(actual)
        ]
        found += [
            Difference(f"{path}[{i}]", f"{_show_plain(v)} is extra") for i, v in enumerate(actual) if i >= len(pattern)
        ]
        return found
    actual = without_branch_names(actual)
    if _is_equal(pattern, actual):
        return []
    doubt = _doubt(pattern, actual)
    return [Difference(path, contrast(pattern, actual) + (f"; {doubt}" if doubt else ""), not doubt, size(pattern))]


def check(pattern: Check, actual: Any, path: str, other_forms: Sequence[object] = ()) -> list[Difference]:
    """Apply a predicate to a value, or a matcher to the value and its other forms."""
    __tracebackhide__ = True
    actual = without_branch_names(actual)
    try:
        is_match = (
            forms.matches(pattern.accepts, actual, other_forms) if pattern.is_matcher else pattern.accepts(actual)
        )
    except forms.Undecided as doubt:
        return [Difference(path, f"expected {pattern}, found {show(actual)}; {doubt}", is_certain=False)]
    return [] if is_match else [Difference(path, f"expected {pattern}, found {show(actual)}")]


def _is_equal(expected: Any, actual: Any) -> bool:
    """Compare two scalars. Unlike with `==`, True is not 1, NaN equals NaN, and a `TextScalar` equals its text."""
    if isinstance(expected, bool) != isinstance(actual, bool):
        return False
    with suppress(ValueError, ArithmeticError):
        if isinstance(expected, Decimal) and isinstance(actual, str | int | float):
            actual = forms.to_decimal(actual)
        elif isinstance(expected, UUID) and isinstance(actual, str):
            actual = UUID(actual)
        elif isinstance(expected, date | time) and isinstance(actual, str):
            actual = type(expected).fromisoformat(actual)
        return bool(expected == actual or (expected != expected and actual != actual))
    return False


def _doubt(expected: Any, actual: Any) -> str:
    """Return why two unequal scalars may still mean the same, or an empty string."""
    if isinstance(expected, bytes) and isinstance(actual, str):
        return "JSON has no bytes, so pass the string that represents them"
    if isinstance(expected, str) and isinstance(actual, str):
        return ""
    with suppress(ValueError, ArithmeticError, OSError):
        for one, other in ((expected, actual), (actual, expected)):
            moment, number = forms.read_text(one), forms.read_number(other)
            # Serializers write decimals as strings, but not integers.
            if isinstance(one, float) and isinstance(other, str) and one == number:
                return "only one of the two is a string"
            if isinstance(moment, datetime) and forms.is_number(number):
                seconds = [instant.timestamp() for instant in forms.instants(moment)]
                # A float cannot hold a time to the nanosecond, so the tolerance is at least a microsecond.
                if any(abs(s - number / unit) < max(1 / unit, 1e-6) for s in seconds for unit in forms.EPOCH_UNITS):
                    return "only one of the two has this time as a number"
        if isinstance(expected, datetime) and isinstance(actual, str):
            shared = set(forms.instants(expected)) & set(forms.instants(datetime.fromisoformat(actual)))
            return "only one of the two has a time zone" if shared else ""
    return ""


def contrast(expected: Any, actual: Any) -> str:
    """Describe two different values. Long text is shown from shortly before its first difference."""
    if isinstance(expected, str | bytes) and type(expected) is type(actual):
        same = sum(1 for _ in takewhile(bool, map(operator.eq, expected, actual)))
        if same > 2 * _CONTEXT_CHARS:
            start = same - _CONTEXT_CHARS
            return f"differs at index {same}: expected …{show(expected[start:])}, found …{show(actual[start:])}"
    one, other = (
        next((f" ({n})" for n, kind in _KINDS.items() if isinstance(v, kind)), "") for v in (expected, actual)
    )
    if one == other or not (one and other):
        one = other = ""
    return f"expected {show(expected)}{one}, found {show(actual)}{other}"


def show(value: object, limit: int = MAX_SHOWN_CHARS) -> str:
    """Format a pattern or decoded data like `repr`, but with times in ISO 8601 format and a limited length."""
    try:
        text = _format(value)
    except RecursionError:
        return "<deeply nested data>"
    limit = MAX_VERBOSE_CHARS if is_verbose else limit
    return text if len(text) <= limit else f"{text[:limit]}… ({len(text) - limit} more characters)"


def _show_plain(actual: object) -> str:
    return show(without_branch_names(actual))


def _format(value: object) -> str:
    if isinstance(value, OneOf):
        return _format(value.options[0])
    if isinstance(value, Default | Branch):
        return _format(value.value)
    if isinstance(value, dict):
        fields = [f"{name!r}: {_format(item)}" for name, item in value.items()]
        return f"{{{', '.join([*fields, '...'] if isinstance(value, SomeFields) else fields)}}}"
    if isinstance(value, list):
        return f"[{', '.join(map(_format, value))}]"
    if isinstance(value, forms.JsonNumber):
        return value.digits
    return value.isoformat() if isinstance(value, date | time) else repr(value)
