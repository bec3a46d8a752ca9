"""Convert a test's expected value to a pattern.

A pattern consists of dicts, lists, scalars, `SomeFields`, `OneOf`, `Default`, `Branch` and `Check`. An object that
could never equal decoded data is rejected, because it would make every negative assertion pass.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from difflib import get_close_matches
from enum import Enum
from itertools import product
from typing import Any, Final

from blumfeld.testing.helpers import values

_PROBES: Final[tuple[object, ...]] = (object(), "", 0, 0.0, {}, [])


class Misfit(ValueError):
    """The error raised when no record with a certain schema can match a pattern."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"{path}: {reason}")
        self.path = path


class SomeFields(dict[str, Any]):
    """The pattern of an object that may have other fields too."""


@dataclass(frozen=True, slots=True)
class OneOf:
    """Several encodings of one expected value. Data matches if it matches any of them."""

    options: list[Any]

    def __repr__(self) -> str:
        return repr(self.options[0])


@dataclass(frozen=True, slots=True)
class Default:
    """The value that a schema supplies for a field that the test omitted."""

    value: Any


@dataclass(frozen=True, slots=True)
class Branch:
    """The pattern of a value in an Avro union, whose branch the test named."""

    name: str
    value: Any


@dataclass(frozen=True, slots=True, eq=False)
class Check:
    """A matcher, which is offered each form of a value, or a predicate, which receives only the decoded value."""

    accepts: Callable[[Any], object]
    label: str
    is_matcher: bool = False

    def __repr__(self) -> str:
        return self.label


ANYTHING: Final = Check(lambda _: True, "<ANY>")


def to_pattern(expected: Any, path: str, *, partial: bool = False) -> Any:
    """Convert an expected value to a pattern. With `partial`, its objects may have other fields too.

    Raises TypeError if the value contains an object that cannot be compared with decoded data.
    """
    if isinstance(expected, Enum):
        return to_pattern(expected.value, path)
    if expected is ...:
        return ANYTHING
    if expected is None or isinstance(expected, str | int | float | bytes | values.TextScalar):
        return expected
    if isinstance(expected, bytearray | memoryview):
        return bytes(expected)
    if isinstance(expected, Mapping):
        fields = {_name(key): to_pattern(item, f"{path}.{key}", partial=partial) for key, item in expected.items()}
        return SomeFields(fields) if partial else fields
    if isinstance(expected, list | tuple):
        return [to_pattern(item, f"{path}[{index}]", partial=partial) for index, item in enumerate(expected)]
    if values.message_name(expected):
        from blumfeld.schemas.protobuf.json_printer import JsonPrinter

        printer = JsonPrinter([expected.DESCRIPTOR.file.pool], as_json=True)
        return to_pattern(printer.message(expected), path, partial=partial)
    if values.is_model(expected):  # the service may serialize the model with any of these options
        dumps = [
            values.dump_model(expected, as_json=as_json, by_alias=by_alias, exclude_none=exclude_none)
            for as_json, by_alias, exclude_none in product((False, True), (False, True), (False, not partial))
        ]
        return OneOf([to_pattern(dump, path, partial=partial) for dump in {repr(d): d for d in dumps}.values()])
    if is_matcher(expected):
        return _matcher_pattern(expected, path, partial)
    if (attributes := values.dataclass_fields(expected)) is not None:
        return to_pattern(attributes, path, partial=partial)
    if callable(expected) and not isinstance(expected, type):
        return predicate(expected, path)
    raise TypeError(
        f"{path}: cannot compare a record with {type(expected).__name__} {expected!r:.60}; use JSON values, a "
        "dataclass, a pydantic model, datetime, UUID, Decimal, a predicate or a matcher such as mock.ANY"
    )


def predicate(function: Callable[[Any], object], path: str) -> Check:
    """Wrap a predicate. Raises TypeError for a coroutine function, whose result would always be true."""
    problem = f"{path}: expected a regular function, got the coroutine function {function!r}"
    if inspect.iscoroutinefunction(function):
        raise TypeError(problem)

    def accepts(actual: object) -> object:
        __tracebackhide__ = True
        if inspect.iscoroutine(result := function(actual)):
            result.close()
            raise TypeError(problem)
        return result

    return Check(accepts, str(getattr(function, "__name__", function)))


def is_matcher(expected: Any) -> bool:
    """Return whether an object defines `==` for values of other types, as `mock.ANY` and `pytest.approx` do."""
    if callable(expected) and not isinstance(expected, type):
        return False
    equals: Any = type(expected).__eq__
    try:
        return any(equals(expected, probe) is not NotImplemented for probe in _PROBES)
    except Exception:  # noqa: BLE001  a matcher that expects a particular type
        return True


def _matcher_pattern(matcher: Any, path: str, partial: bool) -> Any:
    # The fields of dirty-equals' IsDict and IsPartialDict are unpacked, so that schemas and differences apply to them.
    fields = getattr(matcher, "expected_values", None)
    if isinstance(fields, dict) and not (getattr(matcher, "strict", True) or getattr(matcher, "ignore", True)):
        pattern = to_pattern(fields, path, partial=partial)
        return SomeFields(pattern) if getattr(matcher, "partial", False) else pattern
    with suppress(Exception):
        _ = matcher == _PROBES[0]  # so that dirty-equals does not print a value from an earlier comparison
    if (label := repr(matcher)) == ANYTHING.label:
        return ANYTHING
    if label == repr(_PROBES[0]):
        label = type(matcher).__name__  # dirty-equals prints the last value that matched
    return Check(lambda actual: matcher == actual, label, is_matcher=True)


def _name(key: object) -> str:
    """Return a mapping's key as JSON spells it."""
    key = key.value if isinstance(key, Enum) else key
    return json.dumps(key) if key is None or isinstance(key, int | float) else values.to_text(key)


def fitting(attempts: Iterable[Callable[[], Any]]) -> Any:
    """Return the patterns of all attempts that succeed. If none does, raise the `Misfit` with the deepest path."""
    options, errors = [], []
    for attempt in attempts:
        try:
            options.append(attempt())
        except Misfit as error:
            errors.append(error)
    if not options:
        raise max(errors, key=lambda error: len(error.path))
    return options[0] if len(options) == 1 else OneOf(options)


def unknown_field(path: str, name: str, owner: str, names: Iterable[str]) -> Misfit:
    """Return the error for a field that a schema does not have."""
    names = list(names)
    close = get_close_matches(name, names, n=1)
    hint = f"did you mean {close[0]}?" if close else f"its fields are {', '.join(names[:30])}"
    return Misfit(f"{path}.{name}", f"{owner} has no such field; {hint}")


def missing_field(path: str, name: str, owner: str) -> Misfit:
    """Return the error for a required field that the expected value omits."""
    return Misfit(f"{path}.{name}", f"{owner} requires this field; add it, or pass partial=True to ignore it")
