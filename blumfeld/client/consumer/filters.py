"""The record filter language, such as `coffee key:table-4 header.waiter=Ada .amount>10 -cancelled`.

A record must match all terms. A word or "quoted phrase" is searched for in the key, the value and the headers. The
prefixes `key`, `value`, `header` and `header.NAME` restrict the search. `.customer.name` selects a field of a JSON
value and `key.id` a field of a JSON key; in a list, any element may match. The operator `:` is a case-insensitive
substring match; the others are `=`, `!=`, `<`, `<=`, `>` and `>=`. A leading `-` negates a term.

Invariants:
- Any text with at most MAX_TERMS terms is a valid filter, and no part of it is executed as code.
- Matching takes a bounded number of passes over a record's bytes, regardless of the filter.
- A missing field equals `null`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.protocol.records import Record

MAX_JSON_BYTES: Final = 1 << 20
"""The size above which a key or value is not parsed as JSON."""
MAX_TERMS: Final = 20
_TERM: Final = re.compile(
    r"""\s*(?P<negation>-(?=\S))?
    (?:(?P<part>key|value|header)?(?P<path>(?:\.(?:"[^"]*"|[^\s.:=<>!"]+))*)(?P<operator>!=|<=|>=|:\s*|[=<>]))?
    (?P<text>"(?:[^"\\]|\\.)*"|\S+|(?(operator)|(?!)))""",
    re.VERBOSE | re.DOTALL,
)
_NAME: Final = re.compile(r'"([^"]*)"|([^."]+)')
_PLAIN: Final = re.compile(r"[A-Za-z][A-Za-z0-9_]*")
_ORDERS: Final = {"<": (-1,), "<=": (-1, 0), ">": (1,), ">=": (0, 1)}


class Content:
    """A record with cached lowercase and parsed forms of its key and value.

    A subclass that can decode other formats overrides `low` and `parsed`.
    """

    __slots__ = ("_low", "_parsed", "record")

    def __init__(self, record: Consumed | Record) -> None:
        self.record = record
        self._low: dict[str, bytes] = {}
        self._parsed: dict[str, Any] = {}

    def raw(self, part: str) -> bytes | None:
        """Return the bytes of `part`, which is "key" or "value"."""
        return self.record.key if part == "key" else self.record.value

    def low(self, part: str) -> bytes:
        """Return the key or value in lowercase, or empty bytes if it is null."""
        if part not in self._low:
            self._low[part] = (self.raw(part) or b"").lower()
        return self._low[part]

    def fields(self, part: str) -> Any:
        """Return the cached result of parsing the key or value, or None if it cannot be parsed."""
        if part not in self._parsed:
            self._parsed[part] = self.parsed(part)
        return self._parsed[part]

    def parsed(self, part: str) -> Any:
        """Parse the key or value, without caching."""
        return parsed(self.raw(part))


def parsed(data: bytes | None) -> Any:
    """Parse JSON. Return None if the data is empty, invalid or too large."""
    if not data or len(data) > MAX_JSON_BYTES:
        return None
    try:
        return json.loads(data.decode())
    except (ValueError, RecursionError):
        return None


class Term(NamedTuple):
    """One filter condition. An empty `part` selects the whole record. `needles` is the text as lowercase bytes."""

    is_negated: bool
    part: str
    path: tuple[str, ...]
    operator: str
    text: str
    number: float | None
    """The text as a number, or None if the text is not numeric."""
    needles: tuple[bytes, ...]

    def matches(self, content: Content) -> bool:
        """Return whether a record satisfies this term."""
        return self._is_found(content) != self.is_negated

    def _is_found(self, content: Content) -> bool:
        record = content.record
        if not self.part:
            return (
                self._is_in(content.low("value"))
                or self._is_in(content.low("key"))
                or any(
                    self._is_in(name.encode().lower()) or self._is_in((v or b"").lower()) for name, v in record.headers
                )
            )
        if self.part == "header":
            name = ".".join(self.path)
            values = [value for key, value in record.headers if not name or key == name]
            if self.operator == ":" and not name:
                values += [key.encode() for key, _ in record.headers]
            return self._matches_any([None if value is None else value.decode(errors="replace") for value in values])
        if self.path:
            return self._matches_any(list(_values_at(content.fields(self.part), self.path)))
        raw = content.raw(self.part)
        if self.operator == ":":
            return self._is_in(content.low(self.part))
        return self._matches_any([None if raw is None else raw.decode(errors="replace")])

    def _is_in(self, low: bytes) -> bool:
        return any(needle in low for needle in self.needles)

    def _matches_any(self, values: list[Any]) -> bool:
        if self.operator == "!=":
            return not any(self._equals(element) for element in values or [None])
        return any(map(self._compares, values or [None]))

    def _compares(self, value: Any) -> bool:
        if self.operator == ":":
            return value is not None and self.text.casefold() in _as_text(value).casefold()
        if self.operator == "=":
            return self._equals(value)
        if value is None or isinstance(value, bool | dict | list):
            return False
        operand, actual = self.number, _number(value)
        if operand is not None and actual is not None:
            order = (actual > operand) - (actual < operand)
        elif isinstance(value, str):
            order = (value > self.text) - (value < self.text)
        else:
            return False
        return order in _ORDERS[self.operator]

    def _equals(self, value: Any) -> bool:
        if isinstance(value, int | float) and not isinstance(value, bool):
            return self.number == value
        return _as_text(value) == self.text

    def required_needles(self) -> list[tuple[bytes, ...]]:
        """Return groups of byte strings; a lowercased batch can match only if it contains one string of each group."""
        if self.is_negated or self.operator not in ":=" or self.text == "null" or not self.text:
            return []
        if not self.path or self.part == "header":
            return [self.needles]
        # JSON may encode this text in other ways.
        if self.text in ("true", "false") or not _PLAIN.fullmatch(self.text):
            return []
        return [self.needles]


class Filter:
    """A parsed filter expression. `text` holds the original expression."""

    def __init__(self, text: str) -> None:
        self.text = text.strip()
        self.terms = tuple(_terms(self.text))
        self._required_needles = [needles for term in self.terms for needles in term.required_needles()]

    def __bool__(self) -> bool:
        return bool(self.terms)

    def matches(self, content: Content) -> bool:
        """Return whether a record satisfies all terms. A record that is nested too deeply does not match."""
        try:
            return all(term.matches(content) for term in self.terms)
        except RecursionError:
            return False

    def may_match(self, payload: bytes) -> bool:
        """Return False if no record in this payload can match. Do not use with subclasses that override
        `Content.parsed`.
        """
        if not self._required_needles:
            return True
        low = payload.lower()
        return all(any(needle in low for needle in needles) for needles in self._required_needles)


def _terms(text: str) -> Iterator[Term]:
    for count, matched in enumerate(_TERM.finditer(text)):
        if count == MAX_TERMS:
            raise ValueError(
                f"a filter can have at most {MAX_TERMS} terms; put a phrase in quotes to count it as one term"
            )
        operator, part = (matched["operator"] or ":").strip(), matched["part"] or ""
        path = tuple(quoted or plain for quoted, plain in _NAME.findall(matched["path"] or ""))
        term_text = matched["text"]
        if len(term_text) > 1 and term_text[0] == term_text[-1] == '"':
            term_text = re.sub(r"\\(.)", r"\1", term_text[1:-1], flags=re.DOTALL)
        if matched["operator"] and not part and not path:  # An operator without a field, such as `:)`, is plain text.
            operator, term_text = ":", matched["operator"] + term_text
        elif path and not part:
            part = "value"
        yield Term(bool(matched["negation"]), part, path, operator, term_text, _number(term_text), _needles(term_text))


def _needles(text: str) -> tuple[bytes, ...]:
    """Return the byte strings to find in ASCII-lowercased data, in which non-ASCII letters may have either case."""
    forms = (text.lower(), text.upper())
    return tuple(dict.fromkeys(form.encode(errors="replace").lower() for form in forms))


def _values_at(value: Any, path: tuple[str, ...]) -> Iterator[Any]:
    """Yield the values at a JSON path. A non-numeric path segment is applied to every element of a list."""
    if not path:
        yield value
        if isinstance(value, list):
            yield from value
    elif isinstance(value, dict):
        dotted_name = ".".join(path)
        if dotted_name in value:
            yield from _values_at(value[dotted_name], ())
        elif path[0] in value:
            yield from _values_at(value[path[0]], path[1:])
    elif isinstance(value, list):
        if path[0].isascii() and path[0].isdecimal() and len(path[0]) < 10:
            if int(path[0]) < len(value):
                yield from _values_at(value[int(path[0])], path[1:])
        else:
            for element in value:
                yield from _values_at(element, path)


def _as_text(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, default=str)


def _number(value: Any) -> float | None:
    if not isinstance(value, str):
        return value if isinstance(value, int | float) else None
    try:
        return int(value) if len(value) < 40 else None
    except ValueError:
        try:
            return float(value)
        except ValueError:
            return None
