"""Tests that the filters of `consume` and of the console find Avro floats and binary integers."""

import json
import math
import struct
from types import SimpleNamespace

import pytest

from blumfeld.cli.records.record_decoding import _with_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.console import schemas
from blumfeld.console.search import DecodedContent
from blumfeld.schemas.codecs.codec import create_codec
from blumfeld.schemas.registry_client import RegisteredSchema
from blumfeld.schemas.serde import LoadedSchema
from blumfeld.schemas.wire_format import HEADER_NAMES, PARTS, write_schema_id
from tests.client.consumer.comparisons import TRUE_OPERATORS, true_operators

PRINTED = "19.989999771118164"


def item(price):
    return {"type": "record", "name": "Item", "fields": [{"name": "price", "type": price}]}


PLACES = {
    "field": (".price", item("float"), {"price": 19.99}),
    "field of the key": ("key.price", item("float"), {"price": 19.99}),
    "nullable": (".price", item(["null", "float"]), {"price": 19.99}),
    "named branch": (".price", item(["double", "float"]), {"price": {"float": 19.99}}),
    "array": (".price", item({"type": "array", "items": "float"}), {"price": [19.99]}),
    "map": (".price.net", item({"type": "map", "values": "float"}), {"price": {"net": 19.99}}),
    "whole value": ("value", "float", 19.99),
    "whole key": ("key", ["null", "float"], 19.99),
}


def avro_contents(schema, value):
    """Return a record's content in `consume`, and in the console with a registry and with a local schema."""
    text = json.dumps(schema)
    loaded = LoadedSchema(RegisteredSchema(text, id=1), create_codec("AVRO", text))
    payload = loaded.codec.encode(value)
    data = write_schema_id(1) + payload
    record = Consumed("t", 0, 0, 0, data, data, ())
    local = [(schemas.Schema(part, "avsc", text, id=1), schemas.avro(text)) for part in PARTS]
    return [
        Content(*_with_json(record, dict.fromkeys(PARTS, loaded.decode(payload, as_json=True)))),
        DecodedContent("t", record, schemas.Decoder([], SimpleNamespace(cached=lambda _: loaded))),
        DecodedContent("t", record, schemas.Decoder(local)),
    ]


def plain_contents(data, headers=()):
    record = Consumed("t", 0, 0, 0, data, data, headers)
    return [Content(record), DecodedContent("t", record, schemas.Decoder([]))]


@pytest.mark.quick_sample(one_in=8)
@pytest.mark.parametrize("place", PLACES)
def test_an_avro_float_is_compared_at_32_bits(place):
    field, schema, value = PLACES[place]
    operands = {
        "=": ["19.99", PRINTED, "19.990000000000000000001"],
        "<": ["19.990002", "20", "1e39", "1e400", "9" * 400],
        ">": ["19.989998", "0", "-1e39", "-1e400"],
    }
    for content in avro_contents(schema, value):
        for order, texts in operands.items():
            for operand in texts:
                assert true_operators(field, operand, content) == TRUE_OPERATORS[order], operand
        for prefix in ("", "value:", f"{field}:"):
            assert Filter(f"{prefix}19.99").matches(content)
            assert Filter(f"{prefix}{PRINTED}").matches(content)
            assert not Filter(f"{prefix}19.991").matches(content)
        assert PRINTED in content.text("value")
        assert Filter('value>""').matches(content)


@pytest.mark.parametrize("number", [0, 0.1, -0.1, 1e-45, 16777217, 2**100, 3.4028235e38])
def test_a_float_equals_the_number_that_was_written(number):
    for content in avro_contents(item("float"), {"price": number}):
        assert true_operators(".price", number, content) == TRUE_OPERATORS["="]


def test_a_number_beyond_the_range_of_floats_is_not_infinity():
    for content in avro_contents(item("float"), {"price": math.inf}):
        assert not Filter(".price=1e39 OR .price=1e400").matches(content)


def test_a_number_below_the_range_of_floats_is_not_zero():
    for content in avro_contents(item("float"), {"price": 0}):
        assert true_operators(".price", "1e-50", content) == TRUE_OPERATORS["<"]
        assert not Filter("412e-4345").matches(content), "a part of a UUID can look like such a number"


def test_a_double_is_compared_exactly():
    for content in avro_contents(item(["float", "double"]), {"price": float(PRINTED)}):
        assert true_operators(".price", "19.99", content) == TRUE_OPERATORS["<"]
        assert not Filter("19.99 OR .price:19.99").matches(content)


@pytest.mark.parametrize("part", PARTS)
@pytest.mark.parametrize(
    ("layout", "number"),
    [
        *((">i", number) for number in (42, 20_000_000, -20_000_000, 0x39014142, 2**31 - 1, -(2**31))),
        *((">q", number) for number in (20_000_000, 1234567890123456789, 2**63 - 1, -(2**63))),
    ],
)
def test_a_binary_integer_of_any_value_is_a_number(part, layout, number):
    data = struct.pack(layout, number)
    for content in plain_contents(data):
        for order, operand in {"=": number, "<": number + 1, ">": number - 1}.items():
            assert true_operators(part, operand, content) == TRUE_OPERATORS[order]
        for search in map(Filter, (f"{part}={number}", f"{part}:{number}", f'"{number}"')):
            assert search.matches(content)
            assert search.may_match(data)


def test_binary_data_is_still_text_for_an_operand_that_is_no_number():
    for content in plain_contents(b"ab\1c"):
        assert Filter('key>"" key<b key<inf key="ab\1c"').matches(content)


@pytest.mark.parametrize("text", ["abcd", "table-42", "1234", "123\n", "a\tb ", "Zoë", "😀", "100\xa0€"])
def test_printable_text_is_no_binary_integer(text):
    number = int.from_bytes(text.encode(), signed=True)
    for content in plain_contents(text.encode()):
        assert not Filter(f"key={number} OR key:{number} OR key>9999 OR key<0").matches(content)


def test_data_with_a_schema_is_no_binary_integer():
    data = struct.pack(">i", 20_000_000)
    undecoded = plain_contents(data, [(HEADER_NAMES["key"], write_schema_id(1))])
    for content in avro_contents("string", data.decode()) + undecoded:
        assert not Filter("key=20000000 OR key:20000000 OR key>0").matches(content)
