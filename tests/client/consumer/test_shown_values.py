"""Tests that a path and value that a terminal or the console shows finds its record."""

from __future__ import annotations

import json
from base64 import b64encode
from random import Random

import pytest

from blumfeld.client.connect_json import payload_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Field, Filter
from blumfeld.console.contents import Number, render_content
from blumfeld.console.field_columns import cells
from tests.client.connect_records import PRICE, VALUE, envelope

NAMES = ("id", "op", "payload", "schema", "type", "größe", "two words")
LEAVES = (
    ({"type": "string"}, lambda random: random.choice(("u", "", "Müller", 'a "b"', "struct", "12", "null"))),
    ({"type": "boolean"}, lambda random: random.random() < 0.5),
    ({"type": "int64"}, lambda random: random.randint(-(2**63), 2**63)),
    ({"type": "double"}, lambda random: random.choice((0.1, -2.5, 1e-07, 1e22, "NaN"))),
    (PRICE, lambda random: b64encode(random.randbytes(random.randint(1, 12))).decode()),
    *(
        ({"type": "int32", "name": name}, lambda random: random.choice((20513, -1, 2146033979, -2147472691, 10**7)))
        for name in ("io.debezium.time.Date", "org.apache.kafka.connect.data.Date")
    ),
    *(
        ({"type": "int64", "name": f"io.debezium.time.{name}"}, lambda random: random.randint(-(10**13), 10**13))
        for name in ("Timestamp", "NanoTimestamp", "MicroTime", "MicroDuration")
    ),
    ({"type": "string", "name": "io.debezium.time.ZonedTimestamp"}, lambda _: "2026-03-01T07:30:00.000000Z"),
)


def generate(random, depth):
    """Return a schema and a function that generates its values."""
    kind = random.choice(("struct", "struct", "array", "map", "leaf")) if depth else "leaf"
    if kind == "leaf":
        schema, value = random.choice(LEAVES)
        return schema, lambda: value(random) if random.random() < 0.9 else None
    if kind == "struct":
        fields = {name: generate(random, depth - 1) for name in random.sample(NAMES, 3)}
        schema = {"type": kind, "fields": [field | {"field": name} for name, (field, _) in fields.items()]}
        return schema, lambda: {name: value() for name, (_, value) in fields.items()}
    items, item = generate(random, depth - 1)
    if kind == "array":
        return {"type": kind, "items": items}, lambda: [item(), item()]
    return {"type": kind, "keys": {"type": "string"}, "values": items}, lambda: {random.choice(NAMES): item()}


def leaves(shown, path=""):
    if isinstance(shown, dict | list):
        for name, item in shown.items() if isinstance(shown, dict) else enumerate(shown):
            yield from leaves(item, f'{path}."{name}"' if " " in str(name) else f"{path}.{name}")
    elif path:
        yield path, shown if isinstance(shown, str) else json.dumps(shown)


def content_of(value=None, key=None, headers=()):
    return Content(Consumed("t", 0, 0, 0, key, value, headers))


def matches(text, value=None, key=None, headers=()):
    """Apply a filter, and check that its prefilter does not lose a match."""
    wanted = Filter(text)
    is_match = wanted.matches(content_of(value, key, headers))
    batch = b"".join([key or b"", value or b"", *(name.encode() + (data or b"") for name, data in headers)])
    assert wanted.may_match(batch) or not is_match, text
    return is_match


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_shown_path_and_value_finds_its_record(seed):
    random = Random(seed)
    for _ in range(25):
        schema, payload = generate(random, 3)
        part, data = random.choice(("key", "value")), envelope(schema, payload())
        record, line = {part: data}, payload_json(data).decode()
        assert line.startswith(render_content(data).line.removesuffix(" …"))
        for shown_path, text in leaves(json.loads(line, parse_float=Number, parse_int=Number)):
            operand, path = json.dumps(text, ensure_ascii=False), shown_path
            if shown_path.startswith((".payload", ".schema")):  # the envelope may have the same path
                path = f".payload{shown_path}"
            for field in (part + path, f"{part}.payload{shown_path}"):
                assert matches(f"{field}={operand} -{field}!={operand}", **record), (line, field)
                assert not matches(f"{field}=other", **record), (line, field)
            if isinstance(text, Number):
                assert matches(f"{operand} {part}{path}>={text} {part}{path}<={text}", **record), (line, path)
                assert matches(f"{part}{path}:{text}", **record), (line, path)
            [cell] = cells([Field.parse(part + path)], content_of(**record))
            assert cell == text, (line, path)


@pytest.mark.parametrize(
    "text",
    [
        *(".op=r", ".op!=d", "-.op!=r", "-.op=null", ".before=null", ".missing=null", ".after!=null", ".op:R"),
        *("-.type=struct", ".schema.type=struct", ".payload!=null", 'value>""', '.after.price>""'),
    ],
)
def test_negations_and_tests_for_existence(text):
    assert matches(text, VALUE)


def test_a_payload_with_its_own_payload_and_schema():
    data = envelope(None, {"id": 1, "schema": "public", "payload": {"id": 2, "n": 3}})
    assert matches(
        ".schema=public .payload.schema=public -.schema!=public .payload.id=1 .payload.id!=2 .payload.n=3", data
    )
    assert matches(".id=1 .id!=2 .payload.payload.id=2 .payload.payload.id!=1", data)
    columns = [Field.parse(path) for path in (".schema", ".payload", ".payload.id")]
    assert cells(columns, content_of(data)) == ["public", '{"id": 2, "n": 3}', "1"]


@pytest.mark.parametrize("name", ["payload", "schema"])
def test_a_null_column_does_not_make_the_envelope_null(name):
    data = envelope({"type": "struct", "fields": [{"field": name, "type": "string"}]}, {name: None})
    assert matches(f".{name}!=null -.{name}=null .payload.{name}=null", data)


@pytest.mark.parametrize(("stored", "shown"), [("1.0E-7", "0.00000010"), ("1.5E10", "15000000000"), ("2.50", "2.50")])
def test_a_double_has_its_displayed_spelling(stored, shown):
    data = b'{"schema": null, "payload": {"x": %b}}' % stored.encode()
    assert payload_json(data).decode() == f'{{"x": {shown}}}'
    assert matches(f".x:{shown} .x={shown} .x:{float(stored)} -.x:9", data)
    assert cells([Field.parse(".x")], content_of(data)) == [shown]


@pytest.mark.parametrize(("name", "count"), [("Date", 10**7), ("Timestamp", 10**15)])
@pytest.mark.parametrize("operand", ["2026", "2026-03", "2026-03-01", '"2026-03-01 9:00"'])
def test_a_date_outside_the_years_1_to_9999_keeps_its_order(name, count, operand):
    schema = {"type": "struct", "fields": [{"field": "at", "type": "int64", "name": f"io.debezium.time.{name}"}]}
    assert matches(f".at>{operand} -.at<={operand} .at<infinity .at={count}", envelope(schema, {"at": count}))
    assert matches(f".at<{operand} -.at>={operand} .at>-infinity .at=-{count}", envelope(schema, {"at": -count}))


def test_a_header_that_is_not_utf_8_matches_its_escapes():
    headers = [("id", b"Ab\xff\xfec")]
    for term in (r"Ab\xff\xfec", r"header:b\xff", r"header.id:\xfe", r"header.id=Ab\xff\xfec", r"-header.id=\xff"):
        assert matches(term, headers=headers), term
    assert not matches(r"xff OR header.id:ff OR header.id!=Ab\xff\xfec", headers=headers)
    assert cells([Field.parse("header.id")], content_of(headers=headers)) == [r"Ab\xff\xfec"]


@pytest.mark.parametrize("others", [{}, {"schema": "v1"}, {"schema": None, "id": 1}])
def test_json_that_is_no_envelope_keeps_its_paths(others):
    assert matches(".op=null .op!=u .payload.op=u", json.dumps({"payload": {"op": "u"}} | others).encode())


@pytest.mark.parametrize(
    ("name", "data", "number"),
    [
        ("x-original-partition", b"\0\0\0\6", 6),
        ("kafka_dlt-original-offset", (300).to_bytes(8), 300),
        ("kafka_original-timestamp", b"\xff" * 8, -1),
        ("retry_topic-attempts", b"\3", 3),
        ("retry_topic-backoff-timestamp", (1781100000000).to_bytes(6), 1781100000000),
        ("x-original-partition", b"1234", 1234),
    ],
)
def test_a_numeric_header_of_spring_matches_its_number(name, data, number):
    headers, field = [("other", None), (name, data)], f"header.{name}"
    terms = (f'"{number}"', f"header:{number}", f"header={number}", f"{field}:{number}", f"{field}={number}")
    for term in (*terms, f"-{field}!={number}", f"{field}>{number - 1}", f"-{field}>{number}", "header.other=null"):
        assert matches(term, headers=headers), term
    assert matches(f'{field}="{data.decode(errors="replace")}"', headers=headers)
    assert cells([Field.parse(field)], content_of(headers=headers)) == [str(number)]


def test_other_binary_headers_are_not_numbers():
    assert not matches("6 OR header.partition=6", headers=[("partition", b"\0\0\0\6")])
