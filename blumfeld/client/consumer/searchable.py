"""Text search in the keys and values of records, both as they are stored and as the web console displays them.

The console decodes JSON escapes, normalizes whitespace, shows binary data as an integer or as hex bytes, and converts
Kafka Connect's decimals, dates and times and Spring's numeric headers. A search finds the displayed text as well as the
stored text. This module does no I/O.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from blumfeld.client import connect_json, exact_json, record_json
from blumfeld.client.dead_letter_source import NUMBER_HEADER_TRACES, readable_header
from blumfeld.client.typed_times import DistantTime, NumericTime, Temporal

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.protocol.records import Record

MAX_JSON_BYTES: Final = 1 << 20
"""The size above which a key or value is not treated as JSON."""
_SCHEMA_PREFIX_BYTES: Final = 5
_JSON_START: Final = re.compile(r"(?:\x00.{4,16}?)?\s*[{\[]", re.DOTALL)
_ESCAPES: Final = re.compile(r"\\\\|\\/|(?:\\u[0-9a-fA-F]{4})+")
_ESCAPED_ALPHANUMERIC: Final = re.compile(rb"\\u00(?:3[0-9]|[46][1-9a-f]|[57][0-9a])")
_PUNCTUATION: Final = "{}[]:,"
_ASCII_WORD: Final = re.compile(r"(?<![\\a-z0-9])[a-z0-9]+")
_WORD: Final = re.compile(r"[a-z0-9]+")
_HEX_BYTES: Final = re.compile(r"[0-9a-fA-F]{2}(?: +[0-9a-fA-F]{2})+")
_HEX_ESCAPE: Final = re.compile(rb"\\x([0-9a-f]{2})")
DIGIT: Final = re.compile(r"[0-9]")
_INTEGER: Final = re.compile(r"-?[0-9]{1,19}")
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")  # except tabs and line ends


class Content:
    """A record whose key and value are converted to text or JSON for searching. The conversions are cached.

    The `part` argument of each method is "key" or "value". `decoded` holds the parts that a schema has decoded.

    A subclass that can decode other formats overrides `text`, `parsed` and `decoded_value`.

    A filter adds to `warnings` if its result for this record is probably not what the user meant.
    """

    __slots__ = ("_decoded", "_envelopes", "_folded", "_parsed", "_payloads", "record", "warnings")

    def __init__(self, record: Consumed | Record, decoded: Mapping[str, Any] | None = None) -> None:
        self.record = record
        self.warnings: list[str] = []
        self._decoded = decoded
        self._folded: dict[tuple[str, bool], tuple[str, ...]] = {}
        self._parsed: dict[str, Any] = {}
        self._envelopes: dict[str, dict[str, Any] | None] = {}
        self._payloads: dict[str, str] = {}
        if decoded:  # text is parsed as usual, because a string may hold JSON
            self._parsed = {part: value for part, value in decoded.items() if isinstance(value, dict | list)}

    def raw(self, part: str) -> bytes | None:
        """Return the bytes of the key or value."""
        return self.record.key if part == "key" else self.record.value

    def text(self, part: str) -> str:
        """Return the key or value as text, without caching. Null becomes an empty string."""
        return to_text(self.raw(part))

    def parsed(self, part: str) -> Any:
        """Parse the record's key or value as JSON, without caching. Return None if it is not JSON."""
        return parsed(self.raw(part))

    def decoded_value(self, part: str) -> Any:
        """Return the key or value as a schema has decoded it, or None."""
        return self._decoded.get(part) if self._decoded else None

    def typed_time(self, part: str) -> Temporal | NumericTime | DistantTime | None:
        """Return the key or value if its schema declares all of it as a date or time, and otherwise None."""
        value = self.decoded_value(part)
        return value if isinstance(value, Temporal | NumericTime | DistantTime) else None

    def integer(self, part: str) -> int | None:
        """Return the key or value as a big-endian int32 or int64, or None if it is printable text or has a schema.

        Unlike `to_integer`, this also accepts large numbers, which look like any other binary data.
        """
        data = self.raw(part)
        if data is None or len(data) not in (4, 8):
            return None
        if (small := to_integer(data)) is not None:
            return small
        has_schema = self.decoded_value(part) is not None or dict(self.record.headers).get(f"__{part}_schema_id")
        return None if has_schema or _is_printable(data) else int.from_bytes(data, signed=True)

    def fields(self, part: str) -> Any:
        """Return the cached result of parsing the key or value, or None if it cannot be parsed."""
        if part not in self._parsed:
            self._parsed[part] = self.parsed(part)
        return self._parsed[part]

    def envelope(self, part: str) -> dict[str, Any] | None:
        """Return the cached result of `connect_json.converted` for the key or value."""
        if part not in self._envelopes:
            self._envelopes[part] = connect_json.converted(self.fields(part))
        return self._envelopes[part]

    def folded_payload(self, part: str) -> str:
        """Return the displayed payload of a Kafka Connect envelope in lowercase, or an empty string for other data."""
        if part not in self._payloads:
            self._payloads[part] = fold(to_text(connect_json.payload_json(self.raw(part))))
        return self._payloads[part]

    def folded(self, part: str, is_compact: bool = False) -> tuple[str, ...]:
        """Return the record's key or value as lowercase strings, for a case-insensitive search.

        The first string is the stored text. If that text contains backslashes, a second string has its JSON escape
        sequences decoded. If `is_compact` is true, whitespace is normalized in both. Text longer than MAX_JSON_BYTES
        gets no second string, and gives an empty result if `is_compact` is true.
        """
        forms = self._folded.get((part, is_compact))
        if forms is None:
            if is_compact:
                forms = tuple(
                    _compact_json(form) if _JSON_START.match(form) else " ".join(form.split())
                    for form in self.folded(part)
                    if len(form) <= MAX_JSON_BYTES
                )
            else:
                text = self.text(part)
                forms = (fold(text),)
                if "\\" in text and len(text) <= MAX_JSON_BYTES:
                    forms += (fold(_ESCAPES.sub(_unescape, text)),)
            self._folded[part, is_compact] = forms
        return forms


class Needle:
    """A text to search for, ignoring case."""

    def __init__(self, text: str) -> None:
        self._text = fold(text)
        has_layout = any(char in _PUNCTUATION or char.isspace() for char in text) and not text.isspace()
        self._compact = _compact_json(self._text) if has_layout else ""
        self._integer = int(text) if _INTEGER.fullmatch(text) else None
        self._bytes = _displayed_bytes(text)
        self._traces = [max(_ASCII_WORD.findall(self._text), key=len, default="").encode()]
        """Byte strings that let a search skip a batch without decoding it.

        If any record in a batch matches, the lowercased batch contains at least one of these strings.
        """
        self._may_be_converted = any(DIGIT.search(word) or word in "infinity" for word in _WORD.findall(self._text))
        """Whether the text can overlap a converted decimal, date or time of Kafka Connect."""
        if self._may_be_converted:
            self._traces.append(connect_json.ENVELOPE_TRACE)
        if self._integer is not None:
            self._traces += NUMBER_HEADER_TRACES
            self._traces.append((self._integer & 0xFFFFFFFF).to_bytes(4).lower())
        if self._bytes is not None:
            self._traces.append(self._bytes.lower())

    def is_in_header(self, name: str, data: bytes | None) -> bool:
        """Return whether a header's name or value contains the search text, either as stored or as displayed."""
        if self._text in fold(name) or self._text in fold(to_text(data)):
            return True
        if self._bytes is not None and self._text in fold(record_json.text(data) or ""):
            return True
        return self._integer is not None and self._text in to_text(data and readable_header(name, data))

    def is_in(self, content: Content, part: str) -> bool:
        """Return whether a record's key or value contains the search text, either as stored or as displayed."""
        for form in content.folded(part):
            if self._text in form:
                return True
        payload = content.folded_payload(part) if self._may_be_converted else ""
        if payload and (self._text in payload or (self._compact and self._compact in _compact_json(payload))):
            return True
        if self._integer is not None:
            return self._integer == content.integer(part)
        if self._bytes is not None and self._bytes in (content.raw(part) or b""):
            return True
        return bool(self._compact) and any(
            (self._compact if _JSON_START.match(form) else self._text) in form for form in content.folded(part, True)
        )

    def may_be_in(self, lowercase_payload: bytes) -> bool:
        """Return whether a batch may contain a record with the search text.

        The check uses the batch's lowercased bytes. False means that no record in the batch contains the text. True may
        be a false positive.
        """
        return any(trace in lowercase_payload for trace in self._traces) or bool(
            _ESCAPED_ALPHANUMERIC.search(lowercase_payload)
        )


def fold(text: str) -> str:
    """Convert text to lowercase for comparison. The Greek final sigma becomes an ordinary sigma."""
    return text.lower().replace("ς", "σ")


def to_text(data: bytes | None) -> str:
    """Decode UTF-8, replacing invalid bytes. Null becomes empty text."""
    return data.decode(errors="replace") if data else ""


def _displayed_bytes(text: str) -> bytes | None:
    """Convert a search text in hexadecimal notation to the bytes that it represents.

    The text must consist of hex bytes or contain hex escapes. Return None for any other text.
    """
    if _HEX_BYTES.fullmatch(text):
        return bytes.fromhex(text)
    data, escapes = _HEX_ESCAPE.subn(lambda escape: bytes([int(escape[1], 16)]), text.encode(errors="replace"))
    return data if escapes else None


def to_integer(data: bytes | None) -> int | None:
    """Decode `data` as a big-endian int32 or int64, or return None if it does not look like one.

    The data must be 4 or 8 bytes long and start with the byte 0x00 or 0xFF.
    """
    if data is None or len(data) not in (4, 8) or data[0] not in (0, 255):
        return None
    return int.from_bytes(data, signed=True)


def _is_printable(data: bytes) -> bool:
    try:
        return _CONTROL_CHARACTER.search(data.decode()) is None
    except UnicodeDecodeError:
        return False


def parsed(data: bytes | None) -> Any:
    """Parse bytes as JSON, skipping a schema registry prefix if there is one.

    Return None if the data is empty, invalid or too large.
    """
    if not data or len(data) > MAX_JSON_BYTES:
        return None
    try:
        return exact_json.loads((data if data[0] else data[_SCHEMA_PREFIX_BYTES:]).decode())
    except (ValueError, RecursionError):
        return None


def _unescape(escape: re.Match[str]) -> str:
    return escape[0] if escape[0] == "\\\\" else str(json.loads(f'"{escape[0]}"'))


def _compact_json(text: str) -> str:
    """Replace each run of whitespace with one space, and remove the spaces around JSON punctuation."""
    text = " ".join(text.split())
    for char in _PUNCTUATION:
        text = text.replace(f" {char}", char).replace(f"{char} ", char)
    return text
