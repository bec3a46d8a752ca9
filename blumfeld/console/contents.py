"""Detect the format of record keys and values, and render them as text, collapsible JSON or a hex dump.

This module does no I/O.

Invariant: the output has a bounded size for any input and is marked if it was truncated.
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final, NamedTuple

from blumfeld.client import connect_json, exact_json
from blumfeld.client.typed_values import NumberText, SparseMessage
from blumfeld.client.union_values import NamedBranch

VIEWS: Final = {"": "auto-detect", "text": "text", "json": "JSON", "hex": "hex"}
"""The values of the `as` query parameter and their labels."""
CONNECT_PAYLOAD: Final = "Kafka Connect payload, shown without its schema"
MAX_JSON_BYTES: Final = 1 << 20
"""The size in bytes above which JSON is shown as plain text."""
MAX_SUMMARY_CHARS: Final = 250
"""The maximum number of characters in a one-line summary."""
MAX_JSON_LINES: Final = 400
MAX_DEPTH: Final = 30
OPEN_DEPTH: Final = 2
"""The number of JSON nesting levels that are expanded initially."""
_HEX_ROW: Final = 16
_INTEGER_TYPES: Final = {4: "int32", 8: "int64"}
_CONTROL_CHARS: Final = {chr(code) for code in range(32)} - set("\t\n\r\x1b")
_PREFIX_BYTES: Final = 5
"""The length of the schema registry prefix: a zero magic byte and a four-byte schema ID."""
_JSON_TOKEN: Final = re.compile(
    r"""(?P<name>"(?>[^"\\]|\\.)*+"(?=:))
    |(?P<string>"(?>[^"\\]|\\.)*+"?)
    |(?P<number>-?[0-9][0-9.eE+-]*)
    |(?P<literal>true|false|null)
    |….*
    |.[^"0-9tfn…-]*""",
    re.VERBOSE | re.DOTALL,
)


class JsonLine(NamedTuple):
    """One line of rendered JSON.

    `kind` is "opens" for the first line of a collapsible block, "closes" for its last line, and otherwise "line".
    """

    kind: str
    text: str
    is_open: bool = False


class RenderedContent(NamedTuple):
    """A record key or value that is prepared for display, either as collapsible JSON lines or as `text`."""

    kind: str
    line: str
    text: str = ""
    folds: Sequence[JsonLine] = ()
    is_truncated: bool = False
    """Whether the content was truncated."""
    problem: str = ""

    @property
    def is_payload(self) -> bool:
        """Whether this is only the payload of a Kafka Connect envelope."""
        return self.kind == CONNECT_PAYLOAD


class DecodeResult(NamedTuple):
    """The result of decoding a record key or value: a JSON-like value or an error message."""

    kind: str
    value: Any = None
    problem: str = ""


def render_content(
    data: bytes | None, view: str = "", limit: int = 4096, decoded: DecodeResult | None = None
) -> RenderedContent:
    """Prepare a key or value for display in the given view, truncated to `limit` bytes."""
    if data is None:
        return RenderedContent("null", "null")
    problem = ""
    if decoded is not None and view in ("", "json"):
        problem = decoded.problem
        if not problem:
            return _json(decoded.kind, decoded.value, limit)
    if not view and (payload := connect_json.payload_json(data)) is not None:
        shown = render_content(payload, "json", limit)
        if not shown.problem:
            return shown._replace(kind=CONNECT_PAYLOAD)
    prefix_id = schema_id(data) if len(data) not in _INTEGER_TYPES else None  # 4 or 8 bytes are more likely an integer
    if not view:
        view = _detect_view(data, prefix_id is not None)
    start = data[:limit]
    is_truncated = len(data) > limit
    if view == "json":
        body = (
            data[_PREFIX_BYTES:]
            if prefix_id is not None and data[_PREFIX_BYTES:].lstrip()[:1] in (b"{", b"[")
            else data
        )
        try:
            if len(body) <= MAX_JSON_BYTES:
                value = json.loads(
                    body, object_pairs_hook=Pairs, parse_float=Number, parse_int=Number, parse_constant=Number
                )
                return _json("JSON" if body is data else f"JSON with schema ID {prefix_id}", value, limit)
            problem = problem or "The content is too large to show as JSON."
        except (ValueError, RecursionError):
            problem = problem or "The content is not valid JSON."
        view = "text"
    if view == "number":
        number = str(int.from_bytes(data, "big", signed=True))
        return RenderedContent(_INTEGER_TYPES[len(data)], number, f"{number}\n\n{hex_dump(data)}")
    if view == "text":
        text = codecs.getincrementaldecoder("utf-8")("backslashreplace").decode(start, not is_truncated)
        return RenderedContent("text", _summary(text), text, is_truncated=is_truncated, problem=problem)
    kind = "bytes" if prefix_id is None else f"bytes with schema ID {prefix_id}"
    return RenderedContent(
        kind, start[: MAX_SUMMARY_CHARS // 3].hex(" "), hex_dump(start), is_truncated=is_truncated, problem=problem
    )


def schema_id(data: bytes) -> int | None:
    """Return the schema ID that starts a key or value in Confluent's wire format, or None for other data."""
    if len(data) <= _PREFIX_BYTES or data[0]:
        return None
    return int.from_bytes(data[1:_PREFIX_BYTES], "big") or None


def _detect_view(data: bytes, has_prefix: bool) -> str:
    """Choose the view that suits the data: "json", "number", "hex" or "text"."""
    start = data[:4096]
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(start, len(start) == len(data))
    except UnicodeDecodeError:
        text = "\0"
    if has_prefix and data[_PREFIX_BYTES:].lstrip()[:1] in (b"{", b"["):
        return "json"
    if "\0" in text or sum(char in _CONTROL_CHARS for char in text) * 8 > len(text):
        is_small = data[0] in (0, 255)  # small integers of either sign start with 0x00 or 0xff
        return "number" if len(data) in _INTEGER_TYPES and is_small else "hex"
    if len(data) == len(start) and text.lstrip().startswith('{"'):
        return "json"  # which reports broken JSON, a common cause of a stuck consumer
    return "json" if text.lstrip()[:1] in ("{", "[") and text and _is_json(data) else "text"


def _is_json(data: bytes) -> bool:
    if len(data) > MAX_JSON_BYTES:
        return False
    try:
        json.loads(data)
    except (ValueError, RecursionError):
        return False
    return True


def _summary(text: str) -> str:
    """Return the start of `text` as a single line with collapsed whitespace."""
    short = " ".join(text[: MAX_SUMMARY_CHARS * 2].split())
    return (
        short
        if len(short) <= MAX_SUMMARY_CHARS and len(text) <= MAX_SUMMARY_CHARS * 2
        else f"{short[:MAX_SUMMARY_CHARS]} …"
    )


def hex_dump(data: bytes) -> str:
    """Format a hex dump with 16 bytes per line: the offset, the hex values and the printable characters."""
    lines = []
    for start in range(0, len(data), _HEX_ROW):
        row = data[start : start + _HEX_ROW]
        letters = "".join(chr(byte) if 0x20 <= byte < 0x7F else "·" for byte in row)
        lines.append(f"{start:06x}  {row[:8].hex(' '):23}  {row[8:].hex(' '):23}  {letters}")
    return "\n".join(lines)


# --- Collapsible JSON ---


class Number(str):
    """A JSON number kept as its source text, which preserves `1.10`, `NaN` and arbitrary precision."""

    __slots__ = ()


class Pairs(list[tuple[str, Any]]):
    """A JSON object kept as a list of name-value pairs, which preserves duplicate names."""

    __slots__ = ()


class _BranchPairs(Pairs):
    """The pair of a `NamedBranch`."""

    __slots__ = ()


class _SparsePairs(Pairs):
    """The pairs of a `SparseMessage`, which is kept for filters."""

    __slots__ = ("message",)

    def __init__(self, message: SparseMessage) -> None:
        super().__init__((name, to_json_value(item)) for name, item in message.items())
        self.message = message


def to_json_value(value: Any) -> Any:
    """Convert a decoded value to JSON-compatible types.

    Bytes become text if they are valid UTF-8, and a hex string otherwise.
    """
    if isinstance(value, SparseMessage):
        return _SparsePairs(value)
    if isinstance(value, Mapping):
        kind = _BranchPairs if isinstance(value, NamedBranch) else Pairs
        return kind((str(key), to_json_value(item)) for key, item in value.items())
    if isinstance(value, list | tuple | set):
        return [to_json_value(item) for item in value]
    if isinstance(value, bytes | bytearray | memoryview):
        data = bytes(value)
        try:
            return data.decode()
        except UnicodeDecodeError:
            return data.hex()
    if isinstance(value, Decimal):
        return Number(value) if isinstance(value, exact_json.LongNumber) else NumberText(f"{value:f}")
    return value if value is None or isinstance(value, str | bool | int | float) else str(value)


def to_searchable(value: Any) -> Any:
    """Convert the result of `to_json_value` to the dicts and numbers that a filter examines."""
    if isinstance(value, _SparsePairs):
        return value.message
    if isinstance(value, Pairs):
        kind = NamedBranch if isinstance(value, _BranchPairs) else dict
        return kind((name, to_searchable(item)) for name, item in value)
    if isinstance(value, list):
        return list(map(to_searchable, value))
    return exact_json.loads(value) if isinstance(value, Number) else value


def to_json_text(value: Any) -> str:
    """Serialize a value as a single line of JSON."""
    return "".join(_json_chunks(value))


def _json_chunks(value: Any) -> Iterator[str]:
    if isinstance(value, Number):
        yield value
    elif isinstance(value, Pairs):
        yield "{"
        for number, (name, item) in enumerate(value):
            yield f"{', ' if number else ''}{json.dumps(name, ensure_ascii=False)}: "
            yield from _json_chunks(item)
        yield "}"
    elif isinstance(value, list):
        yield "["
        for number, item in enumerate(value):
            if number:
                yield ", "
            yield from _json_chunks(item)
        yield "]"
    else:
        yield json.dumps(value, ensure_ascii=False)


def json_tokens(text: str) -> list[tuple[str | None, str]]:
    """Split JSON text into (kind, text) tokens for syntax highlighting.

    The text may be truncated. The kind of a punctuation token is None.
    """
    return [(token.lastgroup, token[0]) for token in _JSON_TOKEN.finditer(text)]


def _json(kind: str, value: Any, limit: int) -> RenderedContent:
    """Render a value as collapsible JSON lines, truncated to about `limit` characters."""
    line = ""
    try:
        for chunk in _json_chunks(value):
            line += chunk
            if len(line) > MAX_SUMMARY_CHARS:
                break
        folds: list[JsonLine] = []
        budget = [limit]
        _append_lines(value, "", "", 0, folds, budget)
    except RecursionError:
        return RenderedContent(
            kind, _summary(line), line, is_truncated=True, problem="The content is nested too deeply to show."
        )
    return RenderedContent(
        kind,
        line if len(line) <= MAX_SUMMARY_CHARS else f"{line[:MAX_SUMMARY_CHARS]} …",
        folds=folds,
        is_truncated=budget[0] < 0,
    )


def _append_lines(value: Any, name: str, end: str, depth: int, folds: list[JsonLine], budget: list[int]) -> None:
    """Append the rendered lines of one JSON value.

    `budget[0]` is the number of characters left. It becomes negative when content is omitted.
    """
    if isinstance(value, list) and any(isinstance(_item_value(item), list) or len(value) > 4 for item in value):
        brackets = "{}" if isinstance(value, Pairs) else "[]"
        folds.append(JsonLine("opens", name + brackets[0], depth < OPEN_DEPTH))
        for number, item in enumerate(value):
            if budget[0] <= 0 or len(folds) > MAX_JSON_LINES or depth > MAX_DEPTH:
                folds.append(JsonLine("line", f"… {len(value) - number:,} more"))
                budget[0] = -1
                break
            comma = "," if number + 1 < len(value) else ""
            label = f"{json.dumps(item[0], ensure_ascii=False)}: " if isinstance(value, Pairs) else ""
            _append_lines(_item_value(item), label, comma, depth + 1, folds, budget)
        folds.append(JsonLine("closes", brackets[1] + end))
        return
    text = to_json_text(value)
    if len(text) > max(budget[0], 0):
        text, budget[0] = f"{text[: max(budget[0], 0)]} …", -1
    else:
        budget[0] -= len(text) + len(name)
    folds.append(JsonLine("line", name + text + end))


def _item_value(item: Any) -> Any:
    """Return the value if `item` is a JSON object's (name, value) pair. Return an array element unchanged."""
    return item[1] if isinstance(item, tuple) else item
