"""Export records as CSV or as JSON lines.

CSV is for spreadsheets. JSON lines are valid input for `blumfeld produce --json` and for the seed files that preload a
cluster. This module does no I/O.

Invariants:
- A line holds the complete record: byte for byte in JSON, and as text in CSV, decoded if possible.
- A large value is written in chunks, so it is never copied as a whole.
- In CSV, text that a spreadsheet would evaluate as a formula gets a leading `'`. Text is always quoted, so that an
  empty string differs from null.
"""

from __future__ import annotations

import codecs
import json
import re
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.record_json import to_fields
from blumfeld.console import texts
from blumfeld.console.contents import DecodeResult, render_content, to_json_text
from blumfeld.schemas.wire_format import read_frame

LARGE_VALUE_BYTES: Final = 256 << 10
"""The size in bytes from which a value is written in chunks."""
_CHUNK_BYTES: Final = 3 << 14  # a multiple of three, so base64 chunks need no padding
_FORMULA_START: Final = re.compile(r"[=+\-@\t\r\n＝＋－＠]")
_NUMBER: Final = re.compile(r"[+-]?[0-9]+(?:\.[0-9]+)?")


def json_line(record: Consumed) -> Iterator[bytes]:
    """Encode a record as one line of JSON, in the format of `blumfeld consume --json`.

    Yield the line in chunks.
    """
    value = record.value
    if value is None or len(value) < LARGE_VALUE_BYTES:
        yield json.dumps(to_fields(record), ensure_ascii=False).encode() + b"\n"
        return
    fields = to_fields(replace(record, value=None))
    del fields["value"]
    yield json.dumps(fields, ensure_ascii=False).encode()[:-1]
    if _is_text(value):
        yield b', "value": "'
        yield from (json.dumps(chunk, ensure_ascii=False).encode()[1:-1] for chunk in _text(value))
    else:
        yield b', "value_base64": "'
        yield from (b64encode(value[start : start + _CHUNK_BYTES]) for start in range(0, len(value), _CHUNK_BYTES))
    yield b'"}\n'


def as_shown(record: Consumed, decoded: Mapping[str, DecodeResult | None], view: str) -> Consumed:
    """Replace a binary key and value with the text that a page decodes them to in this view, without truncating it."""
    key, value = _as_shown(record.key, decoded["key"], view), _as_shown(record.value, decoded["value"], view)
    return record if key is record.key and value is record.value else replace(record, key=key, value=value)


def _as_shown(data: bytes | None, decoded: DecodeResult | None, view: str) -> bytes | None:
    if data is None or view in ("text", "hex"):
        return data
    if decoded is not None and not decoded.problem:
        text = decoded.value if isinstance(decoded.value, str) else to_json_text(decoded.value)
        return text.encode(errors="backslashreplace")
    # Without a schema, a page still decodes integers and JSON after a schema ID. No text starts as they do.
    if not data.startswith((b"\0", b"\xff")):
        return data
    shown = render_content(data, view, limit=0)
    if shown.kind in ("int32", "int64"):
        return shown.line.encode()
    is_json, frame = bool(shown.folds), read_frame(data)
    return frame.body if frame and is_json else data


def csv_line(record: Consumed) -> Iterator[bytes]:
    """Encode a record as one CSV row, and yield the row in chunks."""
    yield f'"{texts.timestamp(record.timestamp)}",{record.partition},{record.offset},'.encode()
    yield from _cell(record.key)
    yield b","
    yield from _cell(record.value)
    yield b","
    if record.headers:
        fields = to_fields(record)
        headers = fields.get("header_list", fields["headers"])
        yield from _cell(json.dumps(headers, ensure_ascii=False).encode())
    yield b"\r\n"


def _cell(data: bytes | None) -> Iterator[bytes]:
    """Yield a quoted CSV cell, or nothing for null."""
    if data is None:
        return
    yield b'"'
    is_first = True
    for chunk in _text(data):
        if is_first and _FORMULA_START.match(chunk) and not (len(data) < 40 and _NUMBER.fullmatch(chunk)):
            yield b"'"
        is_first = False
        yield chunk.replace('"', '""').encode()
    yield b'"'


def _text(data: bytes) -> Iterator[str]:
    """Decode bytes as UTF-8 in chunks, with backslash escapes for invalid bytes."""
    decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
    for start in range(0, len(data), _CHUNK_BYTES):
        chunk = decoder.decode(data[start : start + _CHUNK_BYTES], start + _CHUNK_BYTES >= len(data))
        if chunk:
            yield chunk


def _is_text(data: bytes) -> bool:
    decoder = codecs.getincrementaldecoder("utf-8")()
    try:
        for start in range(0, len(data), _CHUNK_BYTES):
            decoder.decode(data[start : start + _CHUNK_BYTES], start + _CHUNK_BYTES >= len(data))
    except UnicodeDecodeError:
        return False
    return True


class Format(NamedTuple):
    """An export file format."""

    title: str
    media_type: str
    head: bytes
    line: Callable[[Consumed], Iterator[bytes]]
    is_decoded: bool = False
    """Whether `line` expects the result of `as_shown`."""


FORMATS: Final = {
    "jsonl": Format("JSON lines", "application/x-ndjson", b"", json_line),
    "csv": Format(
        "CSV",
        "text/csv; charset=utf-8",
        codecs.BOM_UTF8 + b'"time","partition","offset","key","value","headers"\r\n',  # the BOM makes Excel read UTF-8
        csv_line,
        is_decoded=True,
    ),
}
"""The export formats by file extension."""
