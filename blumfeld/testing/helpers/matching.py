"""Match consumed records against a test's expected value, key and headers, and format records for failure messages."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from types import EllipsisType
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from blumfeld.testing.helpers import arguments
from blumfeld.testing.helpers.arguments import Key

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.testing.registry import SchemaRegistry

Expected: TypeAlias = Key | Callable[[Any], object] | EllipsisType
"""Exact bytes or text, a dict or list that is compared as JSON, a predicate on the bytes, or `...` for anything."""
ExpectedHeaders: TypeAlias = Mapping[str, Expected] | Iterable[tuple[str, Expected]]
MAX_SHOWN_CHARS: Final = 100


class Matcher:
    """A predicate on records. Its string form describes the expected record."""

    def __init__(
        self, value: Expected, key: Expected, headers: ExpectedHeaders | None, registry: SchemaRegistry | None = None
    ) -> None:
        self._registry = registry
        self._descriptions: list[str] = []
        self._value = self._record_predicate("value", value)
        self._key = self._record_predicate("key", key)
        self._headers = [
            (name, self._predicate(f"header {name}", expected)) for name, expected in arguments.header_pairs(headers)
        ]
        self._descriptions += [f"header {name}" for name, check in self._headers if check is _anything]

    def __call__(self, record: Consumed) -> bool:
        # The value comes last, so that its predicate sees only records of the expected kind.
        return bool(
            all(any(name == found and check(data) for found, data in record.headers) for name, check in self._headers)
            and self._key(record)
            and self._value(record)
        )

    def __str__(self) -> str:
        return " and ".join(self._descriptions) or "any value"

    def format_record(self, record: Consumed) -> str:
        """Format a record as one line, decoding its key and value if they have a registry schema."""
        decoded = (
            {part: self._registry._try_decode(record, part) for part in ("key", "value")} if self._registry else {}
        )
        return format_record(replace(record, **{part: found.value for part, found in decoded.items() if found}))

    def _record_predicate(self, part: str, expected: object) -> Callable[[Consumed], object]:
        """Return a predicate that tests a record's key or value against `expected`.

        Data with a registry schema is decoded first, unless `expected` is bytes or None.
        """
        registry = self._registry
        if registry is None or isinstance(expected, bytes | bytearray | memoryview | EllipsisType | None):
            matches = self._predicate(part, expected)
            return lambda record: matches(getattr(record, part))
        try:
            matches_bytes = self._predicate(part, expected)
        except TypeError:  # only a schema can encode values such as numbers and datetimes
            if callable(expected):
                raise
            self._descriptions.append(f"{part} {_brief(expected)}")
            matches_bytes = _nothing

        def matches_decoded(record: Consumed) -> object:
            decoded = registry._try_decode(record, part, as_json=not callable(expected))
            if decoded is None:
                return matches_bytes(getattr(record, part))
            if callable(expected):
                return expected(decoded.value)
            stored = registry._as_stored(record, part, expected)
            return stored is not None and _is_same_json(stored.value, decoded.value)

        return matches_decoded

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


def _nothing(data: bytes | None) -> bool:
    return False


def _is_json_of(data: bytes | None, document: object) -> bool:
    try:
        return _is_same_json(json.loads(data or b""), document)
    except (ValueError, RecursionError):
        return False


def _is_same_json(one: object, other: object) -> bool:
    """Return whether two parsed JSON values are equal. Unlike with `==`, `true` does not equal 1."""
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
