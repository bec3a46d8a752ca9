"""Compare decoded data with a pattern, field by field.

A comparison has three results. No difference means a match, and a certain difference means no match. If every
difference is uncertain, the data may be what the test means, so it satisfies neither a positive nor a negative
assertion.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time
from decimal import Decimal
from itertools import takewhile
from typing import Any, Final, NamedTuple
from uuid import UUID

from blumfeld.testing.helpers import values
from blumfeld.testing.helpers.matching.patterns import Branch, Check, Default, OneOf, SomeFields

MAX_SHOWN_CHARS: Final = 500
MAX_VERBOSE_CHARS: Final = 100_000
is_verbose = False
"""Whether values are shown up to `MAX_VERBOSE_CHARS`. The pytest plugin sets it for `-vv`."""
_CONTEXT_CHARS: Final = 40
_DECIMAL: Final = re.compile(r"-?\d+\.\d+")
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


class WithDefaults(dict[str, Any]):
    """A decoded message to which its unset fields were added. `stored` names the fields that the record contains."""

    stored: frozenset[str]


class UnionRecord(dict[str, Any]):
    """A decoded record in an Avro union. `branch` is the record's full name."""

    branch: str


class _JsonNumber(float):
    """A JSON number that keeps its digits, for comparison with a Decimal."""

    digits: str


def parse_json(data: bytes) -> Any:
    """Parse JSON for `compare`. Raises ValueError or RecursionError."""

    def number(digits: str) -> float:
        parsed = _JsonNumber(digits)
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
        if isinstance(actual, UnionRecord) and actual.branch == pattern.name:
            return compare(pattern.value, actual, path)
        other = actual.branch if isinstance(actual, UnionRecord) else show(actual)
        return [Difference(path, f"expected the union branch {pattern.name}, found {other}", weight=size(pattern))]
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
                text = f"found {show(actual[name])}, but the expected value has no such field (partial=True ignores it)"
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
        found += [Difference(f"{path}[{i}]", f"{show(v)} is extra") for i, v in enumerate(actual) if i >= len(pattern)]
        return found
    if _is_equal(pattern, actual):
        return []
    doubt = _doubt(pattern, actual)
    return [Difference(path, contrast(pattern, actual) + (f"; {doubt}" if doubt else ""), not doubt, size(pattern))]


def check(pattern: Check, actual: Any, path: str, other_forms: Sequence[object] = ()) -> list[Difference]:
    """Apply a matcher or predicate to a value and, if the matcher is selective, to the value's other forms."""
    __tracebackhide__ = True
    text = f"expected {pattern}, found {show(actual)}"
    if not pattern.is_selective:
        return [] if pattern.accepts(actual) else [Difference(path, text)]
    errors = []
    forms = [actual, *other_forms, *_other_forms(actual)]
    for form in forms:
        try:
            if pattern.accepts(form):
                return []
        except Exception as error:  # noqa: BLE001  the matcher may accept another form
            errors.append(error)
    if len(errors) == len(forms):
        return [Difference(path, f"{text}; the comparison raised {errors[0]!r}", is_certain=False)]
    with suppress(Exception):
        if isinstance(actual, str) and _DECIMAL.fullmatch(actual) and pattern.accepts(float(actual)):
            return [Difference(path, f"{text}, which is a string; compare it with a Decimal", is_certain=False)]
    return [Difference(path, text)]


def _other_forms(actual: object) -> Iterator[object]:
    """Yield the forms that a value would have in other formats, so that one matcher works for all formats."""
    if isinstance(actual, dict | list):
        yield _converted(actual, Decimal, float)
        yield _converted(actual, values.TextScalar, values.to_text)
        yield _converted(actual, str, lambda text: next(_other_forms(text), text))
        yield _converted(actual, WithDefaults, lambda message: {name: message[name] for name in message.stored})
    if isinstance(actual, Decimal):
        yield float(actual)
    if isinstance(actual, datetime) and actual.tzinfo:
        with suppress(ValueError, OverflowError, OSError):
            yield actual.astimezone().replace(tzinfo=None)
    if isinstance(actual, values.TextScalar):
        yield values.to_text(actual)
    elif isinstance(actual, float):
        yield _to_decimal(actual)
    elif isinstance(actual, str) and _DECIMAL.fullmatch(actual):
        yield Decimal(actual)
    elif isinstance(actual, str) and actual[4:5] == "-":
        with suppress(ValueError):
            yield (parsed := (date if len(actual) == len("2000-01-01") else datetime).fromisoformat(actual))
            yield from _other_forms(parsed)


def _converted(value: Any, kind: Any, convert: Callable[[Any], Any]) -> Any:
    """Convert the values of one type at any depth."""
    value = convert(value) if isinstance(value, kind) else value
    if isinstance(value, dict):
        return {name: _converted(item, kind, convert) for name, item in value.items()}
    return [_converted(item, kind, convert) for item in value] if isinstance(value, list) else value


def _to_decimal(number: float | str | Decimal) -> Decimal:
    return Decimal(number.digits if isinstance(number, _JsonNumber) else str(number))


def _is_equal(expected: Any, actual: Any) -> bool:
    """Compare two scalars. Unlike with `==`, True is not 1, NaN equals NaN, and a `TextScalar` equals its text."""
    if isinstance(expected, bool) != isinstance(actual, bool):
        return False
    with suppress(ValueError, ArithmeticError):
        if isinstance(expected, Decimal) and isinstance(actual, str | int | float):
            actual = _to_decimal(actual)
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
    if not isinstance(expected, datetime) or isinstance(actual, bool):
        return ""
    with suppress(ValueError, OverflowError, OSError):
        if isinstance(actual, int | float):
            seconds = [moment.timestamp() for moment in instants(expected)]
            if any(abs(second * unit - actual) < 1 for second in seconds for unit in (1, 10**3, 10**6)):
                return "the record has this time as a number, so pass a number"
        elif isinstance(actual, str) and set(instants(expected)) & set(instants(datetime.fromisoformat(actual))):
            return "only one of the two has a time zone"
    return ""


def instants(moment: datetime) -> list[datetime]:
    """Return the times that a datetime can mean. Serializers read a naive one either as UTC or as local time."""
    found = [moment if moment.tzinfo else moment.replace(tzinfo=UTC)]
    with suppress(ValueError, OverflowError, OSError):
        found += [] if moment.tzinfo else [moment.astimezone(UTC)]
    return found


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
    return value.isoformat() if isinstance(value, date | time) else repr(value)
