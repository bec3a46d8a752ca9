"""Tests content type detection and the rendering and export of record data."""

from __future__ import annotations

import csv
import io
import json

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.record_json import from_fields, parse_line
from blumfeld.console.contents import MAX_JSON_LINES, DecodeResult, render_content, to_json_value
from blumfeld.console.exports import FORMATS, LARGE_VALUE_BYTES
from blumfeld.console.schemas import avro


@pytest.mark.parametrize(
    ("data", "kind", "line"),
    [
        (None, "null", "null"),
        (b"", "text", ""),
        (b"two\n  coffees", "text", "two coffees"),
        ("Grüße 🦒".encode(), "text", "Grüße 🦒"),
        (b'{"a": 1.10}', "JSON", '{"a": 1.10}'),
        (b"[1, 1e400, NaN]", "JSON", "[1, 1e400, NaN]"),
        (b"{a} [1", "text", "{a} [1"),
        (b"\0\0\0\x05", "int32", "5"),
        (b"\xff" * 7 + b"\xfe", "int64", "-2"),
        (b"\0\0\0\0\x07" + b'{"a":1}', "JSON with schema ID 7", '{"a": 1}'),
        (b"\0\0\0\0\x07\x06Ada\x02", "bytes with schema ID 7", "00 00 00 00 07 06 41 64 61 02"),
        (b"\x06Ada\x02", "bytes", "06 41 64 61 02"),
        (b"caf\xe9", "bytes", "63 61 66 e9"),
    ],
)
def test_content_type_is_detected(data: bytes | None, kind: str, line: str) -> None:
    found = render_content(data)
    assert (found.kind, found.line, found.is_truncated, found.problem) == (kind, line, False, "")


def test_requested_view_overrides_detection() -> None:
    assert render_content(b"caf\xe9", "text").text == r"caf\xe9"
    assert render_content(b'{"a":1}', "text").text == '{"a":1}'
    assert render_content(b"coffee", "hex").text == "000000  63 6f 66 66 65 65                                 coffee"
    assert render_content(b"coffee", "json")[:3] == ("text", "coffee", "coffee")
    assert render_content(b"coffee", "json").problem == "The content is not valid JSON."
    assert (
        render_content(b"\1", decoded=DecodeResult("Avro", to_json_value({"a": b"\xff", "b": [1, None]}))).line
        == '{"a": "ff", "b": [1, null]}'
    )
    assert render_content(b"\1", decoded=DecodeResult("", problem="It is damaged."))[:2] == ("bytes", "01")


@pytest.mark.slow
def test_folded_json_is_valid_and_bounded() -> None:
    value = {"a": 1, "b": [1, [2, {"c": 'x"'}], []], "d": {}, "e": {"f": {"g": None}}, "h": "\u202e"}
    found = render_content(json.dumps(value).encode())
    assert json.loads("\n".join(fold.text for fold in found.folds)) == value
    for large in ([1] * 100_000, {str(key): {"x": [key]} for key in range(5000)}, ["x" * 100_000]):
        found = render_content(json.dumps(large).encode(), limit=4000)
        assert found.is_truncated
        assert len(found.folds) < MAX_JSON_LINES * 2
        assert sum(len(fold.text) for fold in found.folds) < 20_000
        depth = [0]
        for fold in found.folds:
            depth.append(depth[-1] + {"opens": 1, "closes": -1, "line": 0}[fold.kind])
        assert (min(depth), depth[-1]) == (0, 0)


@pytest.mark.parametrize("data", [b"x", "é🦒".encode(), b"\xff\0", b'"\\\n=', b"", None])
def test_large_values_are_exported_in_chunks_and_round_trip(data: bytes | None) -> None:
    value = None if data is None else b"=" + data * (LARGE_VALUE_BYTES // max(len(data), 1) + 5)
    record = Consumed("t", 3, 7, 1000, b"=k", value, (("a", b"1"), ("a", None)))
    (line,) = b"".join(FORMATS["jsonl"].line(record)).splitlines()
    message = from_fields(parse_line(line))
    assert (message.key, message.value, message.partition, message.timestamp) == (record.key, value, 3, 1000)
    assert list(message.headers) == [("a", b"1"), ("a", None)]
    csv.field_size_limit(1 << 24)
    text = b"".join((FORMATS["csv"].head, *FORMATS["csv"].line(record))).decode("utf-8-sig")
    names, row = csv.reader(io.StringIO(text, newline=""))
    assert dict(zip(names, row, strict=True)) == {
        "time": "1970-01-01T00:00:01.000Z",
        "partition": "3",
        "offset": "7",
        "key": "'=k",
        "value": "" if value is None else "'" + value.decode(errors="backslashreplace"),
        "headers": '[{"name": "a", "value": "1"}, {"name": "a", "value": null}]',
    }
    assert len(list(FORMATS["jsonl"].line(record))) > 3 or value is None or data == b""


def test_malformed_records_cannot_crash_the_avro_decoder() -> None:
    """Cover recursive schemas and arrays that could claim billions of zero-size elements."""
    node = {"type": "record", "name": "a.Node", "fields": [{"name": "next", "type": ["null", "Node"]}]}
    read = avro(json.dumps(node))
    assert read(b"\2\2\0", False) == {"next": {"next": {"next": None}}}
    for data in (b"\2" * 1_000_000, b"\2" * 5000 + b"\0", b"", b"\4"):
        with pytest.raises(ValueError):
            read(data, False)
    assert avro('{"type": "array", "items": ["null", "int"]}')(b"\4\0\2\2\0", False) == [None, 1]
    empty = {"type": "record", "name": "Nothing", "fields": [{"name": "x", "type": "null"}]}
    twice = [{"name": "one", "type": empty}, {"name": "more", "type": {"type": "array", "items": "Nothing"}}]
    for schema in (
        *({"type": "array", "items": items} for items in ("null", empty, {"type": "fixed", "name": "f", "size": 0})),
        {"type": "record", "name": "Two", "fields": twice},
    ):
        with pytest.raises(ValueError, match="decoding it could exhaust memory"):
            avro(json.dumps(schema))
