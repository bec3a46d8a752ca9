"""Match consumed records against a test's expected value, key and headers, and format records for failure messages."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Iterable, Mapping
from types import EllipsisType
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.testing import arguments
from blumfeld.testing.arguments import Value

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed

Expected: TypeAlias = Value | Callable[[bytes | None], object] | EllipsisType
"""Exact bytes or text, a dict or list that is compared as JSON, a predicate on the bytes, or `...` for anything."""
ExpectedHeaders: TypeAlias = Mapping[str, Expected] | Iterable[tuple[str, Expected]]
MAX_SHOWN_CHARS: Final = 100


class Matcher:
    """A predicate on records. Its string form describes the expected record."""

    def __init__(self, value: Expected, key: Expected, headers: ExpectedHeaders | None) -> None:
        self._descriptions: list[str] = []
        self._value = self._predicate("value", value)
        self._key = self._predicate("key", key)
        self._headers = [
            (name, self._predicate(f"header {name}", expected)) for name, expected in arguments.header_pairs(headers)
        ]
        self._descriptions += [f"header {name}" for name, check in self._headers if check is _anything]

    def __call__(self, record: Consumed) -> bool:
        # The value comes last, so that its predicate sees only records of the expected kind.
        return bool(
            all(any(name == found and check(data) for found, data in record.headers) for name, check in self._headers)
            and self._key(record.key)
            and self._value(record.value)
        )

    def __str__(self) -> str:
        return " and ".join(self._descriptions) or "any value"

    def _predicate(self, label: str, expected: object) -> Callable[[bytes | None], object]:
        if expected is ...:
            return _anything
        if inspect.iscoroutinefunction(expected):  # its result would always be true
            raise TypeError(f"{label}: expected a regular function, got the coroutine function {expected!r}")
        if callable(expected):
            self._descriptions.append(f"{label} matching {getattr(expected, '__name__', expected)}")
            return expected
        if isinstance(expected, Mapping | list):
            document = json.loads(arguments.value(label, expected) or b"")
            self._descriptions.append(f"JSON {label} {_brief(document)}")
            return lambda data: _is_json_of(data, document)
        exact = arguments.data(label, expected)
        self._descriptions.append(f"{label} {_brief(exact)}")
        return lambda data: data == exact


def _anything(data: bytes | None) -> bool:
    return True


def _is_json_of(data: bytes | None, document: object) -> bool:
    try:
        return _is_same_json(json.loads(data or b""), document)
    except (ValueError, RecursionError):
        return False


def _is_same_json(one: object, other: object) -> bool:
    """Compare parsed JSON. Unlike `==`, this distinguishes true from 1 and false from 0."""
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(_is_same_json(one[name], other[name]) for name in one)
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(_is_same_json, one, other))
    return one == other and isinstance(one, bool) == isinstance(other, bool)


def format_record(record: Consumed) -> str:
    """Format a record as one line with its partition, offset, key, value and headers."""
    line = f"{record.partition}:{record.offset}  key {_brief(record.key)}  value {_brief(record.value)}"
    headers = ", ".join(f"{name}={_brief(value)}" for name, value in record.headers)
    return f"{line}  headers {_shorten(headers, 4 * MAX_SHOWN_CHARS)}" if headers else line


def _brief(value: object) -> str:
    return _shorten(repr(value), MAX_SHOWN_CHARS)


def _shorten(text: str, limit: int) -> str:
    return text if len(text) <= limit else f"{text[:limit]}…"
