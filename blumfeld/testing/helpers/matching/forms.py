"""Apply a matcher to the forms that one value can have, such as the text "7.50" and a Decimal.

A matcher's answer for an arbitrary object is its default: False for `IsPositive()` and True for `~IsPositive()`. The
default says nothing about a value, so any form that gets the other answer decides. A matcher and its negation are
therefore decided by the same form, and never both match.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time
from decimal import Decimal
from functools import partial
from itertools import combinations
from typing import Any, Final
from uuid import UUID

from blumfeld.testing.helpers import values

EPOCH_UNITS: Final = (1, 10**3, 10**6, 10**9)
"""The units per second in which a time can be written as a number."""
_PLAUSIBLE_EPOCH_S: Final = (10**8, 10**10)  # 1973 to 2286
_DECIMAL: Final = re.compile(r"-?\d+\.\d+")
_NUMBER: Final = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_TEXT_TYPES: Final = (Decimal, date, time, UUID)
_ARBITRARY: Final = object()


class WithDefaults(dict[str, Any]):
    """A decoded message to which its unset fields were added. `stored` names the fields that the record contains."""

    stored: frozenset[str]


class JsonNumber(float):
    """A JSON number that keeps its digits, for comparison with a Decimal."""

    digits: str


class Undecided(Exception):
    """The error raised when a value neither matches a matcher nor is ruled out."""


def matches(accepts: Callable[[Any], object], actual: Any, other_forms: Sequence[object] = ()) -> bool:
    """Return whether a matcher matches a value. Raises `Undecided` with the reason if that is uncertain."""
    errors: list[Exception] = []

    def answer(form: object) -> bool | None:
        try:
            return bool(accepts(form))
        except Exception as error:  # noqa: BLE001  the matcher may handle another form
            errors.append(error)
            return None

    def decide_scalars(shape: object) -> bool | None:
        # Arbitrary items reveal a negation inside a matcher for containers, as in `Contains(~IsPositive())`.
        return _decide(answer(_map_scalars(shape, lambda _: _ARBITRARY)), map(answer, _forms(shape)))

    # The deciding form is compared last, because a matcher may capture the value that it saw.
    doubts = {
        found: reason
        for form, arbitrary, reason in _guesses(actual)
        if (found := answer(form)) is not None and found != answer(arbitrary)
    }
    shapes = [actual, *other_forms, *([_without_defaults(actual)] if isinstance(actual, dict | list) else [])]
    verdict = _decide(answer(_ARBITRARY), map(decide_scalars, shapes))
    if verdict is None:
        raise Undecided(f"the matcher gave no single answer for the forms of this value, and raised {errors[-1]!r}")
    if (not verdict) in doubts:
        raise Undecided(doubts[not verdict])
    return verdict


def _decide(default: bool | None, answers: Iterable[bool | None]) -> bool | None:
    """Return the first answer that differs from the default. Without a default, all answers must agree."""
    seen = set()
    for answer in answers:
        if default is not None and answer == (not default):
            return answer
        seen |= {answer} - {None}
    return seen.pop() if len(seen) == 1 else None


def _forms(actual: object) -> Iterator[object]:
    """Yield a value and the forms that it would have in other formats."""
    yield actual
    for convert in _CONVERSIONS:
        if (form := _map_scalars(actual, convert)) is not actual:
            yield form


def _guesses(actual: object) -> Iterator[tuple[object, object, str]]:
    """Yield what a value may also mean, each with an arbitrary value to contrast it with and an explanation."""
    guesses: list[tuple[Callable[[Any], Any], str]] = [
        (read_number, "the number is a string, so compare it with a Decimal or a string"),
        *((partial(_with_zone, index), "the record's time has no time zone") for index in (0, -1)),
        *((partial(_from_epoch, is_local), "the record may have this time as a number") for is_local in (False, True)),
    ]
    for convert, reason in guesses:
        if (form := _map_scalars(actual, convert)) is not actual:
            yield form, _map_scalars(actual, lambda _: _ARBITRARY), reason
    # `IsOneOf("1", "2")` may mean the number 2, but `IsStr()`, which accepts any text, does not.
    if (form := _map_scalars(actual, lambda item: str(to_decimal(item)) if is_number(item) else item)) is not actual:
        yield form, _map_scalars(actual, lambda item: "?" if is_number(item) else item), "the record has a number"


def _map_scalars(value: Any, convert: Callable[[Any], Any]) -> Any:
    """Convert the scalars at any depth. Return the same object if none of them changes."""
    if not isinstance(value, dict | list):
        with suppress(ValueError, ArithmeticError, OSError):
            return convert(value)
        return value
    items = list(value.values() if isinstance(value, dict) else value)
    converted = [_map_scalars(item, convert) for item in items]
    if all(new is old for new, old in zip(converted, items, strict=True)):
        return value
    return dict(zip(value, converted, strict=True)) if isinstance(value, dict) else converted


def _without_defaults(value: Any) -> Any:
    if isinstance(value, dict):
        names = value.stored if isinstance(value, WithDefaults) else value
        return {name: _without_defaults(item) for name, item in value.items() if name in names}
    return list(map(_without_defaults, value)) if isinstance(value, list) else value


def with_plain_types(value: Any) -> Any:
    """Replace each `WithDefaults` with a dict and each `JsonNumber` with a float, at any depth.

    A predicate may use a library that checks exact types, such as DeepDiff, JMESPath or PyYAML.
    """
    kind = type(value)
    if kind is dict or kind is WithDefaults:
        return {name: with_plain_types(item) for name, item in value.items()}
    if kind is list:
        return list(map(with_plain_types, value))
    return float(value) if kind is JsonNumber else value


def read_text(value: Any, kinds: tuple[type, ...] = _TEXT_TYPES) -> Any:
    """Return the object of one of `kinds` that a string spells, or else the value itself."""
    if not isinstance(value, str):
        return value
    with suppress(ValueError):
        if Decimal in kinds and _DECIMAL.fullmatch(value):
            return Decimal(value)
        if date in kinds and value[4:5] == "-":
            return (date if len(value) == len("2000-01-01") else datetime).fromisoformat(value)
        if time in kinds and value[2:3] == ":":
            return time.fromisoformat(value)
        if UUID in kinds:
            return UUID(value)
    return value


def read_number(value: Any) -> Any:
    """Return the number that a string spells as JSON would, or else the value itself."""
    with suppress(ValueError):
        if isinstance(value, str) and (_NUMBER.fullmatch(value) or _DECIMAL.fullmatch(value)):
            return float(value) if "." in value else json.loads(value)
    return value


def is_number(value: object) -> bool:
    """Return whether a value is an int or a float, but not a boolean."""
    return isinstance(value, int | float) and not isinstance(value, bool)


def to_decimal(number: float | str | Decimal) -> Decimal:
    """Convert a number to a Decimal with the digits that the record has."""
    return Decimal(number.digits if isinstance(number, JsonNumber) else str(number))


def instants(moment: datetime) -> list[datetime]:
    """Return the times that a datetime can mean. Serializers read a naive one either as UTC or as local time."""
    found = [moment if moment.tzinfo else moment.replace(tzinfo=UTC)]
    with suppress(ValueError, OverflowError, OSError):
        found += [] if moment.tzinfo else [moment.astimezone(UTC)]
    return found


def _to_text(value: Any) -> Any:
    parsed = read_text(value, (date,))  # formats spell the same time differently, as with Z and +00:00
    return values.to_text(parsed) if isinstance(parsed, values.TextScalar) else value


def _to_local_time(value: Any) -> Any:
    moment = read_text(value)
    return moment.astimezone().replace(tzinfo=None) if isinstance(moment, datetime) and moment.tzinfo else value


def _with_zone(index: int, value: Any) -> Any:
    moment = read_text(value)
    return instants(moment)[index] if isinstance(moment, datetime) and not moment.tzinfo else value


def _from_epoch(is_local: bool, value: Any) -> Any:
    earliest, latest = _PLAUSIBLE_EPOCH_S
    for unit in EPOCH_UNITS if is_number(number := read_number(value)) else ():
        if earliest <= number / unit < latest:
            return datetime.fromtimestamp(number / unit, None if is_local else UTC)
    return value


_CONVERSIONS: Final[tuple[Callable[[Any], Any], ...]] = (
    lambda value: float(value) if isinstance(value, Decimal) else value,
    lambda value: to_decimal(value) if isinstance(value, float) else value,
    _to_text,
    _to_local_time,
    # A matcher for a container may expect text for its UUIDs but objects for its times, or any other combination.
    *(partial(read_text, kinds=kinds) for count in (1, 2, 3, 4) for kinds in combinations(_TEXT_TYPES, count)),
)
