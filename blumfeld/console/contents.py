"""Detect the format of record keys and values, and render them as text, collapsible JSON or a hex dump.

This module does no I/O.

Invariant: the output has a bounded size for any input and is marked if it was truncated.
"""

from __future__ import annotations

import codecs
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

VIEWS: Final = {"": "auto-detect", "text": "text", "json": "JSON", "hex": "hex"}
"""The values of the `as` query parameter and their labels."""
LARGEST_JSON: Final = 1 << 20
"""The size in bytes above which JSON is shown as plain text."""
LINE: Final = 250
"""The maximum number of characters in a one-line summary."""
MOST_FOLDS: Final = 400
DEEPEST: Final = 30
OPEN_DEPTH: Final = 2
"""The number of JSON nesting levels that are expanded initially."""
_HEX_ROW: Final = 16
_SIGNED: Final = {4: "int32", 8: "int64"}
_CONTROLS: Final = {chr(code) for code in range(32)} - set("\t\n\r\x1b")
_FRAME: Final = 5
"""The length of the schema registry prefix: a zero magic byte and a four-byte schema ID."""


class Fold(NamedTuple):
    """One line of rendered JSON. `kind` is "line", or "opens" or "closes" for the ends of a collapsible block."""

    kind: str
    text: str
    is_open: bool = False


class Seen(NamedTuple):
    """A key or value prepared for display: collapsible JSON lines if there are any, and `text` otherwise."""

    kind: str
    line: str
    text: str = ""
    folds: Sequence[Fold] = ()
    is_truncated: bool = False
    """Whether the content was truncated."""
    problem: str = ""


class Opened(NamedTuple):
    """The result of decoding bytes with a schema or an internal record format: a JSON-like value or an error."""

    kind: str
    value: Any = None
    problem: str = ""


def seen(data: bytes | None, view: str = "", most: int = 4096, opened: Opened | None = None) -> Seen:
    """Prepare a key or value for display in the given view, truncated to `limit` bytes."""
    if data is None:
        return Seen("null", "null")
    problem = ""
    if opened is not None and view in ("", "json"):
        problem = opened.problem
        if not problem:
            return _json(opened.kind, opened.value, most)
    framed = schema_id(data) if len(data) not in _SIGNED else None  # 4 or 8 bytes are more likely an integer
    if not view:
        view = _recognised(data, framed is not None)
    start = data[:most]
    is_truncated = len(data) > most
    if view == "json":
        body = data[_FRAME:] if framed is not None and data[_FRAME:].lstrip()[:1] in (b"{", b"[") else data
        try:
            if len(body) <= LARGEST_JSON:
                value = json.loads(
                    body, object_pairs_hook=Pairs, parse_float=Number, parse_int=Number, parse_constant=Number
                )
                return _json("JSON" if body is data else f"JSON with schema ID {framed}", value, most)
            problem = problem or "The content is too large to show as JSON."
        except (ValueError, RecursionError):
            problem = problem or "The content is not valid JSON."
        view = "text"
    if view == "number":
        number = str(int.from_bytes(data, "big", signed=True))
        return Seen(_SIGNED[len(data)], number, f"{number}\n\n{hex_dump(data)}")
    if view == "text":
        text = codecs.getincrementaldecoder("utf-8")("backslashreplace").decode(start, not is_truncated)
        return Seen("text", _line(text), text, is_truncated=is_truncated, problem=problem)
    kind = "bytes" if framed is None else f"bytes with schema ID {framed}"
    return Seen(kind, start[: LINE // 3].hex(" "), hex_dump(start), is_truncated=is_truncated, problem=problem)


def schema_id(data: bytes) -> int | None:
    """Return the schema ID from a schema registry prefix, or None if the data has no such prefix."""
    if len(data) <= _FRAME or data[0]:
        return None
    return int.from_bytes(data[1:_FRAME], "big") or None


def _recognised(data: bytes, is_framed: bool) -> str:
    """Choose the view that suits the data: "json", "number", "hex" or "text"."""
    start = data[:4096]
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(start, len(start) == len(data))
    except UnicodeDecodeError:
        text = "\0"
    if is_framed and data[_FRAME:].lstrip()[:1] in (b"{", b"["):
        return "json"
    if "\0" in text or sum(letter in _CONTROLS for letter in text) * 8 > len(text):
        is_small = data[0] in (0, 255)  # small integers of either sign start with 0x00 or 0xff
        return "number" if len(data) in _SIGNED and is_small else "hex"
    return "json" if text.lstrip()[:1] in ("{", "[") and text and _is_json(data) else "text"


def _is_json(data: bytes) -> bool:
    if len(data) > LARGEST_JSON:
        return False
    try:
        json.loads(data)
    except (ValueError, RecursionError):
        return False
    return True


def _line(text: str) -> str:
    """Return the start of `text` as a single line with collapsed whitespace."""
    short = " ".join(text[: LINE * 2].split())
    return short if len(short) <= LINE and len(text) <= LINE * 2 else f"{short[:LINE]} …"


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


def plain(value: Any) -> Any:
    """Convert a decoded value to JSON-compatible types. Bytes become UTF-8 text if possible, and hex otherwise."""
    if isinstance(value, Mapping):
        return Pairs((str(key), plain(each)) for key, each in value.items())
    if isinstance(value, list | tuple | set):
        return [plain(each) for each in value]
    if isinstance(value, bytes | bytearray | memoryview):
        data = bytes(value)
        try:
            return data.decode()
        except UnicodeDecodeError:
            return data.hex()
    return value if value is None or isinstance(value, str | bool | int | float) else str(value)


def written(value: Any) -> str:
    """Serialize a value as a single line of JSON."""
    return "".join(_written(value))


def _written(value: Any) -> Iterator[str]:
    if isinstance(value, Number):
        yield value
    elif isinstance(value, Pairs):
        yield "{"
        for number, (name, each) in enumerate(value):
            yield f"{', ' if number else ''}{json.dumps(name, ensure_ascii=False)}: "
            yield from _written(each)
        yield "}"
    elif isinstance(value, list):
        yield "["
        for number, each in enumerate(value):
            if number:
                yield ", "
            yield from _written(each)
        yield "]"
    else:
        yield json.dumps(value, ensure_ascii=False)


def _json(kind: str, value: Any, most: int) -> Seen:
    """Render a value as collapsible JSON lines of about `limit` characters in total."""
    line = ""
    try:
        for piece in _written(value):
            line += piece
            if len(line) > LINE:
                break
        folds: list[Fold] = []
        room = [most]
        _fold(value, "", "", 0, folds, room)
    except RecursionError:
        return Seen(kind, _line(line), line, is_truncated=True, problem="The content is nested too deeply to show.")
    return Seen(kind, line if len(line) <= LINE else f"{line[:LINE]} …", folds=folds, is_truncated=room[0] < 0)


def _fold(value: Any, name: str, end: str, depth: int, folds: list[Fold], room: list[int]) -> None:
    """Append the rendered lines of one JSON value.

    `budget[0]` is the number of characters left. It becomes negative when content is omitted.
    """
    if isinstance(value, list) and any(isinstance(_own(each), list) or len(value) > 4 for each in value):
        brackets = "{}" if isinstance(value, Pairs) else "[]"
        folds.append(Fold("opens", name + brackets[0], depth < OPEN_DEPTH))
        for number, each in enumerate(value):
            if room[0] <= 0 or len(folds) > MOST_FOLDS or depth > DEEPEST:
                folds.append(Fold("line", f"… {len(value) - number:,} more"))
                room[0] = -1
                break
            comma = "," if number + 1 < len(value) else ""
            label = f"{json.dumps(each[0], ensure_ascii=False)}: " if isinstance(value, Pairs) else ""
            _fold(_own(each), label, comma, depth + 1, folds, room)
        folds.append(Fold("closes", brackets[1] + end))
        return
    text = written(value)
    if len(text) > max(room[0], 0):
        text, room[0] = f"{text[: max(room[0], 0)]} …", -1
    else:
        room[0] -= len(text) + len(name)
    folds.append(Fold("line", name + text + end))


def _own(each: Any) -> Any:
    """Return the value of an object's name-value pair, or an array element unchanged."""
    return each[1] if isinstance(each, tuple) else each
