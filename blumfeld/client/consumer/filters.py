"""What somebody looks for in records, as a line of text: `coffee key:table-4 header.waiter=Ada .amount>10 -cancelled`.

All terms must hold. A word or "several words" are looked for everywhere; `key`, `value`, `header` and `header.NAME` say
where; `.customer.name` is a field of a value that is JSON, `key.id` one of a key, and in a list that of any element.
`:` means contains, in small letters or capitals; there are `=`, `!=`, `<`, `<=`, `>` and `>=`; `-` before a term: not.

Pure. Invariants: every text is a filter; nothing of it is run, and a record costs a few passes over its bytes, whatever
was typed. A field that is not there is `null`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.protocol.records import Record

LARGEST_JSON: Final = 1 << 20
"""Bytes; fields of larger texts are not looked at."""
MOST_TERMS: Final = 20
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
    """A record as filters see it: what they ask for is worked out once.

    Who knows more of its bytes overrides `low` and `parsed`.
    """

    __slots__ = ("_low", "_parsed", "record")

    def __init__(self, record: Consumed | Record) -> None:
        self.record = record
        self._low: dict[str, bytes] = {}
        self._parsed: dict[str, Any] = {}

    def raw(self, part: str) -> bytes | None:
        """The key or the value."""
        return self.record.key if part == "key" else self.record.value

    def low(self, part: str) -> bytes:
        """The same in small letters; nothing where there is none."""
        if part not in self._low:
            self._low[part] = (self.raw(part) or b"").lower()
        return self._low[part]

    def fields(self, part: str) -> Any:
        """The key or the value as what its JSON means; None where it is none."""
        if part not in self._parsed:
            self._parsed[part] = self.parsed(part)
        return self._parsed[part]

    def parsed(self, part: str) -> Any:
        """What `fields` says."""
        return parsed(self.raw(part))


def parsed(data: bytes | None) -> Any:
    """What JSON means; None for what is none, or too large."""
    if not data or len(data) > LARGEST_JSON:
        return None
    try:
        return json.loads(data.decode())
    except (ValueError, RecursionError):
        return None


class Term(NamedTuple):
    """One condition. `part` is empty where all of a record is meant; `needles`: the text in small letters, as bytes."""

    is_negated: bool
    part: str
    path: tuple[str, ...]
    operator: str
    text: str
    number: float | None
    """The text, if it is one."""
    needles: tuple[bytes, ...]

    def holds(self, content: Content) -> bool:
        """Whether it does, for one record."""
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
            return self._is_any([None if value is None else value.decode(errors="replace") for value in values])
        if self.path:
            return self._is_any(list(_found(content.fields(self.part), self.path)))
        raw = content.raw(self.part)
        if self.operator == ":":
            return self._is_in(content.low(self.part))
        return self._is_any([None if raw is None else raw.decode(errors="replace")])

    def _is_in(self, low: bytes) -> bool:
        return any(needle in low for needle in self.needles)

    def _is_any(self, found: list[Any]) -> bool:
        if self.operator == "!=":
            return not any(self._equals(each) for each in found or [None])
        return any(map(self._compares, found or [None]))

    def _compares(self, found: Any) -> bool:
        if self.operator == ":":
            return found is not None and self.text.casefold() in _said(found).casefold()
        if self.operator == "=":
            return self._equals(found)
        if found is None or isinstance(found, bool | dict | list):
            return False
        ours, theirs = self.number, _number(found)
        if ours is not None and theirs is not None:
            order = (theirs > ours) - (theirs < ours)
        elif isinstance(found, str):
            order = (found > self.text) - (found < self.text)
        else:
            return False
        return order in _ORDERS[self.operator]

    def _equals(self, found: Any) -> bool:
        if isinstance(found, int | float) and not isinstance(found, bool):
            return self.number == found
        return _said(found) == self.text

    def needed(self) -> list[tuple[bytes, ...]]:
        """Of each of these, one must be among a batch's bytes (in small letters), else no record of it is found."""
        if self.is_negated or self.operator not in ":=" or self.text == "null" or not self.text:
            return []
        if not self.path or self.part == "header":
            return [self.needles]
        if self.text in ("true", "false") or not _PLAIN.fullmatch(self.text):  # JSON may write it in other ways
            return []
        return [self.needles]


class Filter:
    """The terms of a text. `text`: as it was given."""

    def __init__(self, text: str) -> None:
        self.text = text.strip()
        self.terms = tuple(_terms(self.text))
        self._needed = [needles for term in self.terms for needles in term.needed()]

    def __bool__(self) -> bool:
        return bool(self.terms)

    def matches(self, content: Content) -> bool:
        """Whether a record has all that is looked for. One that is nested too deeply to look into has not."""
        try:
            return all(term.holds(content) for term in self.terms)
        except RecursionError:
            return False

    def may_match(self, payload: bytes) -> bool:
        """Whether records whose bytes these are need to be opened. Not for who overrides `Content.parsed`."""
        if not self._needed:
            return True
        low = payload.lower()
        return all(any(needle in low for needle in needles) for needles in self._needed)


def _terms(text: str) -> Iterator[Term]:
    for count, found in enumerate(_TERM.finditer(text)):
        if count == MOST_TERMS:
            raise ValueError(f"at most {MOST_TERMS} words can be looked for at once; “several words” in quotes are one")
        operator, part = (found["operator"] or ":").strip(), found["part"] or ""
        path = tuple(quoted or plain for quoted, plain in _NAME.findall(found["path"] or ""))
        wanted = found["text"]
        if len(wanted) > 1 and wanted[0] == wanted[-1] == '"':
            wanted = re.sub(r"\\(.)", r"\1", wanted[1:-1], flags=re.DOTALL)
        if found["operator"] and not part and not path:  # `:)` is a text like any other
            operator, wanted = ":", found["operator"] + wanted
        elif path and not part:
            part = "value"
        yield Term(bool(found["negation"]), part, path, operator, wanted, _number(wanted), _needles(wanted))


def _needles(text: str) -> tuple[bytes, ...]:
    """What to look for in bytes whose ASCII letters are small: other letters may be there in either form."""
    forms = (text.lower(), text.upper())
    return tuple(dict.fromkeys(form.encode(errors="replace").lower() for form in forms))


def _found(value: Any, path: tuple[str, ...]) -> Iterator[Any]:
    """What is at a path; in a list without such a number, at that path of any element."""
    if not path:
        yield value
        if isinstance(value, list):
            yield from value
    elif isinstance(value, dict):
        whole = ".".join(path)
        if whole in value:
            yield from _found(value[whole], ())
        elif path[0] in value:
            yield from _found(value[path[0]], path[1:])
    elif isinstance(value, list):
        if path[0].isascii() and path[0].isdecimal() and len(path[0]) < 10:
            if int(path[0]) < len(value):
                yield from _found(value[int(path[0])], path[1:])
        else:
            for each in value:
                yield from _found(each, path)


def _said(value: Any) -> str:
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
