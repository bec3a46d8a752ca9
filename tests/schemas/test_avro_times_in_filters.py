"""Tests that `consume` and the console compare Avro's dates and times by time, wherever a schema has them."""

from __future__ import annotations

import json
from itertools import product
from types import SimpleNamespace

import pytest

from blumfeld.cli.records.record_decoding import _with_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.console.schemas import Decoder, Schema
from blumfeld.console.schemas import avro as local_reader
from blumfeld.console.search import DecodedContent
from blumfeld.schemas.codecs.codec import create_codec
from blumfeld.schemas.registry_client import RegisteredSchema
from blumfeld.schemas.serde import LoadedSchema
from tests.client.consumer.comparisons import TRUE_OPERATORS, true_operators
from tests.schemas.avro_values import varint

NINE_S = 1772355600  # 2026-03-01T09:00:00Z
PER_SECOND = {"millis": 10**3, "micros": 10**6, "nanos": 10**9}
TIMESTAMPS = [f"{zone}timestamp-{unit}" for zone, unit in product(("", "local-"), PER_SECOND)]


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": n, "type": kind} for n, kind in fields.items()]}


def array(items):
    return {"type": "array", "items": items}


ZERO, ONE = varint(0), varint(1)
PLACES = {
    "field": (".at", lambda time: record("R", at=time), b"", b""),
    "nullable": (".at", lambda time: record("R", at=["null", time]), ONE, b""),
    "beside a string": (".at", lambda time: record("R", at=["string", time]), ONE, b""),
    "array": (".at", lambda time: record("R", at=array(time)), ONE, ZERO),
    "array of unions": (".at", lambda time: record("R", at=array(["string", time])), ONE + ONE, ZERO),
    "union of an array": (".at", lambda time: record("R", at=["string", array(time)]), ONE + ONE, ZERO),
    "map": (".m.k", lambda time: record("R", m={"type": "map", "values": time}), ONE + ONE + b"k", ZERO),
    "nested": (".a.at", lambda time: record("R", a=array(["null", record("N", at=time)])), ONE + ONE, ZERO),
    "whole value": ("value", lambda time: time, b"", b""),
}
"""The field of a time, the schema around its type, and the bytes before and after its number."""


def contents(name, count, place="field"):
    """Return a record's content in `consume`, and in the console with a registry and with a local schema."""
    _, schema_around, before, after = PLACES[place]
    kind = "int" if name in ("date", "time-millis") else "long"
    text, payload = json.dumps(schema_around({"type": kind, "logicalType": name})), before + varint(count) + after
    loaded = LoadedSchema(RegisteredSchema(text, id=1), create_codec("AVRO", text))
    framed = Consumed("t", 0, 0, 0, None, b"\0\0\0\0\1" + payload, ())
    return [
        Content(*_with_json(framed, {"value": loaded.decode(payload, as_json=True)})),
        DecodedContent("t", framed, Decoder([], SimpleNamespace(cached=lambda _: loaded))),
        DecodedContent("t", framed, Decoder([(Schema("value", "avsc", text, id=1), local_reader(text))])),
    ]


def assert_orders(name, count, place, operands):
    for content in contents(name, count, place):
        for order, texts in operands.items():
            for operand in texts:
                assert true_operators(PLACES[place][0], operand, content) == TRUE_OPERATORS[order], operand
        assert not [warning for warning in content.warnings if "as text" in warning]


@pytest.mark.quick_sample(one_in=60)
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("name", TIMESTAMPS)
def test_a_timestamp_is_compared_by_time_or_with_its_stored_number(name, place):
    count = NINE_S * PER_SECOND[name.rpartition("-")[2]]
    operands = {
        "=": ("2026-03-01 9:00", "2026-03-01T09:00:00Z", "2026-03-01T10:00+01:00", count),
        "<": ("2026-03-01 10:00", "2026-03-01T09:00:00.000000001", "2026-03-01 10", "2026-03-02", "2027", count + 1),
        ">": ("2026-03-01T8:00", "2026-03-01T10:00+02:00", "2026-03-01T08", "2026-03-01", "2026-03", "2026", count - 1),
    }
    assert_orders(name, count, place, operands)
    field = PLACES[place][0]
    for content in contents(name, count, place):
        assert not Filter(f"{field}=2026-03-01 OR {field}=noon OR {field}:2026-03-02").matches(content)
        midnight, unreadable = content.warnings
        assert f"Use {field}:2026-03-01 for" in midnight
        assert "'noon' as text" in unreadable
        assert Filter(f"{field}:2026-03-01").matches(content)


@pytest.mark.quick_sample(one_in=9)
@pytest.mark.parametrize("place", PLACES)
def test_a_date_is_compared_as_its_midnight(place):
    operands = {
        "=": ("2026-03-01", "2026-3-1", "2026-03-01 0:00", 20513),
        "<": ("2026-03-01 0:01", "2026-10-1", "2027", "9999", 20514),
        ">": ("2026-2-28", "2026-03-01T00:30+01:00", "2026", "1850", 20512),
    }
    assert_orders("date", 20513, place, operands)


@pytest.mark.parametrize("unit", ["millis", "micros"])
def test_a_time_of_day_is_compared_by_time(unit):
    operands = {"=": ("9:00", "10:00+01:00"), "<": ("9:01", "10"), ">": ("8:59", "08")}
    assert_orders(f"time-{unit}", 9 * 3600 * PER_SECOND[unit], "field", operands)


@pytest.mark.parametrize(
    ("name", "count", "order"),
    [
        ("timestamp-millis", 2**63 - 1, ">"),
        ("local-timestamp-micros", -(2**63), "<"),
        ("timestamp-nanos", 2**63 - 1, ">"),
        ("timestamp-nanos", -(2**63), "<"),
        ("date", 2**31 - 1, ">"),
        ("date", -622191234, ">"),
        ("date", -625821272, "<"),
    ],
)
def test_a_time_that_prints_as_a_number_is_still_ordered(name, count, order):
    assert_orders(name, count, "field", {order: ("2026-03-01", "2026-03-01 9:00", "2026"), "=": (count,)})
    assert [json.loads(content.raw("value")) for content in contents(name, count)] == [{"at": count}] * 3


def test_times_print_as_plain_values():
    texts = [content.raw("value") for content in contents("timestamp-millis", NINE_S * 1000, "whole value")]
    assert texts == [b"2026-03-01T09:00:00+00:00", b"2026-03-01T09:00:00+00:00", b"2026-03-01 09:00:00+00:00"]
