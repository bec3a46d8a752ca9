"""Tests that Avro values are never changed silently on their way to and from JSON."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest

from blumfeld.client import exact_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.console.contents import to_json_text, to_json_value, to_searchable
from blumfeld.console.schemas import avro as local_reader
from blumfeld.schemas.codecs.codec import create_codec
from blumfeld.schemas.registry_client import RegisteredSchema
from blumfeld.schemas.serde import Encoder, LoadedSchema
from tests.schemas.avro_values import UUID, Generator, sized, varint
from tests.schemas.record_copies import Copier


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": n, "type": kind} for n, kind in fields.items()]}


def logical(kind, name):
    return {"type": kind, "logicalType": name}


def decimal(precision, scale):
    return logical("bytes", "decimal") | {"precision": precision, "scale": scale}


def codec_of(schema):
    return create_codec("AVRO", json.dumps(schema))


def encode(schema, text):
    loaded = LoadedSchema(RegisteredSchema("", id=1), codec_of(schema))
    return Encoder(loaded).encode(Encoder(loaded).parse(text))[5:]


DOORS = [record("house.Locked", door="string"), record("house.Unlocked", door="string")]
LONGS = {"type": "map", "values": "long"}
COLORS = [{"type": "enum", "name": name, "symbols": ["red"]} for name in ("Paint", "Light")]
MILLIS = logical("long", "timestamp-millis")
RAW_IN_A_MAP = f'{{"map": {{"raw": {2**62}}}}}'
MORE_SEEDS = [range(max(first, 150), first + 500) for first in range(0, 10_000, 500)]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(150), *(pytest.param(s, marks=pytest.mark.full) for s in MORE_SEEDS)], ids=str)
async def test_generated_values_survive_a_copy_through_json(seeds):
    for seed in seeds:
        generator = Generator(seed)
        copier, printed = Copier(json.dumps(generator.schema)), {}
        for payload in [generator.payload() for _ in range(12)]:
            line = await copier.consume(payload)
            assert printed.setdefault(line, payload) == payload, f"seed {seed}: two values print as {line}"
            assert copier.produce(line) == payload, f"seed {seed}: {line}"


@pytest.mark.parametrize(
    ("schema", "payload", "text"),
    [
        (DOORS, b"\0\2a", '{"house.Locked": {"door": "a"}}'),
        (DOORS, b"\2\2a", '{"house.Unlocked": {"door": "a"}}'),
        ([DOORS[0], record("Rang", bell="string")], b"\2\2a", '{"bell": "a"}'),
        ([record("A", id="long"), record("B", id="string")], b"\2\2a", '{"id": "a"}'),
        (["null", DOORS[0]], b"\2\2a", '{"door": "a"}'),
        (["int", "long"], b"\0\n", "5"),
        (["int", "long"], b"\2\n", '{"long": 5}'),
        (["int", "long", LONGS], b"\2\n", '{"long": 5}'),
        (["long", LONGS], b"\2\2\x08long\n\0", '{"map": {"long": 5}}'),
        (["null", LONGS | {"values": LONGS}], b"\2\2\6map\0\0", '{"map": {"map": {}}}'),
        (
            ["null", LONGS | {"values": LONGS | {"values": LONGS}}],
            b"\2\2\6map\2\6map\0\0\0",
            '{"map": {"map": {"map": {}}}}',
        ),
        (["string", COLORS[0]], b"\2\0", '{"Paint": "red"}'),
        ([LONGS, record("map", a="long")], b"\2\n", '{"record map": {"a": 5}}'),
        (decimal(30, 18), b"\2\0", '"0.000000000000000000"'),
        (decimal(38, 2), sized((10**38 - 1).to_bytes(16)), f'"{"9" * 36}.99"'),
        (decimal(2, 1), sized((1234).to_bytes(2)), '{"raw": 1234}'),
        (decimal(2, 1), b"\0", '{"raw": ""}'),
        (logical("string", "uuid"), sized(UUID.upper().encode()), f'"{UUID.upper()}"'),
        (logical("string", "uuid"), b"\6n/a", '{"raw": "n/a"}'),
        *(
            ([decimal(6, 2), LONGS | {"values": time}], b"\2\2\6raw" + varint(2**62) + b"\0", RAW_IN_A_MAP)
            for time in (MILLIS, logical("long", "timestamp-nanos"))
        ),
        (logical("int", "date"), varint(2**31 - 1), "2147483647"),
        (logical("int", "time-millis"), varint(86_400_000), "86400000"),
        (MILLIS, varint(253_402_300_799_999), '"9999-12-31T23:59:59.999000+00:00"'),
        (MILLIS, varint(253_402_300_800_000), "253402300800000"),
        (
            record("Lease", flat="int", ends=logical("long", "timestamp-micros")),
            b"\x08" + varint(2**63 - 1),
            '{"flat": 4, "ends": 9223372036854775807}',
        ),
        ({"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"}, b"a" * 12, '"aaaaaaaaaaaa"'),
    ],
)
def test_json_forms(schema, payload, text):
    assert exact_json.dumps(codec_of(schema).decode(payload, as_json=True)) == text
    assert encode(schema, text) == payload


@pytest.mark.parametrize(
    ("schema", "text", "reason"),
    [
        (record("Event", change=DOORS), '{"change": {"door": "a"}}', "field change: .* house.Locked and house.Unl"),
        (["string", *DOORS], '{"door": "a"}', "name one"),
        ([record("A", x=DOORS), record("B", x="house.Locked")], '{"x": {"door": "a"}}', "branches A and B"),
        (COLORS, "red", "Paint and Light"),
        (["long", LONGS], '{"long": 5}', "could name the union branch long"),
        (["string", {"type": "map", "values": "string"}], '{"string": "red"}', "could name the union branch string"),
        (DOORS, '{"house.Locked": {"dor": "a"}}', "has no field dor"),
        ("double", "1e400", "expected double"),
        (record("R", note="string"), '{"note": 1.00000000000000000001}', "expected string"),
        (decimal(30, 18), "1.0000000000000000001", "without rounding"),
        (logical("string", "uuid"), '"n/a"', "uuid"),
    ],
)
def test_input_that_would_need_a_guess_or_rounding_is_refused(schema, text, reason):
    with pytest.raises(ValueError, match=reason):
        encode(schema, text)


@pytest.mark.parametrize(
    ("schema", "value", "payload", "type_name"),
    [
        (MILLIS, "1970-01-01T00:00:00.001999", b"\2", "timestamp-millis"),
        (MILLIS, "1970-01-01T00:00:00.001000", b"\2", None),
        (["null", MILLIS, "string"], "1970-01-01T00:00:00.0019Z", b"\2\2", "timestamp-millis"),
        (logical("int", "time-millis"), "00:00:00.0019", b"\2", "time-millis"),
        (logical("long", "timestamp-nanos"), "1970-01-01T00:00:00.0000000019Z", b"\2", "timestamp-nanos"),
        (
            [record("A", at=logical("int", "time-millis"), id="string"), record("B", at="string", id="int")],
            {"at": "00:00:00.0019", "id": 1},
            b"\2" + sized(b"00:00:00.0019") + b"\2",
            None,
        ),
    ],
)
def test_text_that_is_finer_than_its_type_is_truncated_with_a_warning(schema, value, payload, type_name):
    warnings = []
    assert codec_of(schema).encode(value, warn=warnings.append) == payload
    assert warnings == ([f"{value!r} was truncated to the precision of {type_name}"] if type_name else [])


def test_a_duration_without_months_is_a_timedelta():
    codec = codec_of({"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"})
    payload = b"\0\0\0\0\1\0\0\0\2\0\0\0"
    assert codec.decode(payload) == timedelta(days=1, milliseconds=2)
    assert codec.encode(codec.decode(payload)) == payload
    for raw in (b"\1" + payload[1:], b"\0" * 4 + b"\xff" * 8):
        assert codec.decode(raw) == raw
    for value in (timedelta(microseconds=1), timedelta(-1)):
        with pytest.raises(ValueError, match="expected"):
            codec.encode(value)


def test_a_datetime_object_is_truncated_as_by_other_serializers():
    assert codec_of(MILLIS).encode(datetime(1970, 1, 1, 0, 0, 0, 1999, UTC)) == varint(1)


def test_numbers_and_defaults_are_exact():
    wallet = record(
        "Wallet", ether=decimal(30, 18), fee=decimal(6, 3), tip=decimal(6, 1), at=logical("long", "timestamp-nanos")
    )
    for field, default in zip(wallet["fields"][1:], ("7", "\5", 0), strict=True):
        field["default"] = default
    codec = codec_of(wallet)
    assert codec.decode(encode(wallet, '{"ether": 40.000000000000000001}'), as_json=True) == {
        "ether": "40.000000000000000001",
        "fee": "0.055",
        "tip": "0.5",
        "at": 0,
    }
    assert codec.decode(encode(wallet, '{"ether": 0, "at": "1970-01-01T00:00:01.000000999Z"}'))["at"] == 1_000_000_999


def test_python_values_keep_their_branch_and_digits():
    codec = codec_of(record("Event", change=DOORS, price=decimal(2, 1)))
    value = codec.decode(b"\2\2a" + sized((1234).to_bytes(2)))
    assert value == {"change": {"door": "a"}, "price": Decimal("123.4")}
    assert codec.encode(value | {"price": 0}) == b"\2\2a\2\0"


def test_old_invalid_schemas_are_usable():
    parcel = record("old-shop.Parcel", kg="int", labels={"type": "array", "items": "string"})
    parcel["fields"][1]["default"] = None
    codec = codec_of(parcel)
    assert codec.decode(b"\6\0", as_json=True) == {"kg": 3, "labels": []}
    assert codec.encode({"kg": 3, "labels": []}) == b"\6\0"
    with pytest.raises(ValueError, match=r"labels of old-shop\.Parcel is missing and has no valid default"):
        codec.encode({"kg": 3})


def test_a_schema_with_comments_and_a_quoted_default_is_usable():
    text = """{"type": "record", "name": "Reading", "fields": [ // since 2.0
        {"name": "celsius", "type": "float", "default": "0.5"} /* not fahrenheit */ ]}"""
    codec = create_codec("AVRO", text)
    assert [codec.decode(codec.encode(value))["celsius"] for value in ({"celsius": 21.5}, {})] == [21.5, 0.5]


@pytest.mark.parametrize(
    ("schema", "payload"),
    [(DOORS, b"\1\2a"), (COLORS[0], b"\1"), ("string", b"\1"), ("long", b"\xff" * 10 + b"\1"), (LONGS, varint(2**62))],
)
def test_malformed_data_is_refused(schema, payload):
    with pytest.raises(ValueError):
        codec_of(schema).decode(payload)


def test_nested_ambiguous_unions_do_not_take_exponential_time():
    twins = record("A", next=["null", "A", record("B", next=["null", "A", "B"], tail="long")], tail="string")
    payload = b"\4" * 60 + b"\0" + b"\2" * 60 + b"\0"
    codec = codec_of(twins)
    assert codec.encode(codec.decode(payload, as_json=True)) == payload


async def test_an_edited_record_keeps_its_branch():
    copier = Copier(json.dumps(record("Event", change=DOORS, floor="int")))
    line = await copier.consume(b"\2\2a\2", has_base64=True)
    assert copier.produce(line.replace('"floor": 1', '"floor": 2')) == b"\2\2a\4"
    old_export = line.replace('{"house.Unlocked": {"door": "a"}}', '{"door": "a"}')
    assert old_export != line
    assert copier.produce(old_export) == b"\2\2a\2"


async def test_a_value_that_is_edited_to_null_becomes_a_tombstone():
    copier = Copier('["null", "long"]')
    line = await copier.consume(b"\2\n", has_base64=True)
    assert copier.produce(line.replace('"value": 5', '"value": null')) is None


@pytest.mark.parametrize(
    ("text", "is_match"),
    [
        (".change.door=a", True),
        ('.change."house.Unlocked".door=a', True),
        ('.change."house.Locked".door=a', False),
        (".change:unlocked", True),
        (".count=5", True),
        (".count!=5", False),
        (".total>987654321098765.42", True),
        (".total>987654321098765.43", False),
    ],
)
def test_filters_see_branches_and_all_digits(text, is_match):
    schema = record("Event", change=DOORS, count=["int", "long"], total=decimal(38, 2))
    payload = b"\2\2a\2\n" + sized((98765432109876543).to_bytes(8))
    in_console = to_searchable(to_json_value(local_reader(json.dumps(schema))(payload, False)))
    for value in (codec_of(schema).decode(payload, as_json=True), in_console):
        content = Content(Consumed("events", 0, 0, 0, None, b"", ()), {"value": value})
        assert Filter(text).matches(content) == is_match


def test_filters_and_the_console_keep_the_digits_of_json_numbers():
    text = '{"total": 987654321098765.43, "fee": 0.1}'
    content = Content(Consumed("events", 0, 0, 0, None, text.encode(), ()))
    assert Filter(".total=987654321098765.43 .total>987654321098765.4 .fee=0.10 .fee<=0.1").matches(content)
    assert not Filter(".total=987654321098765.4 OR .total<=nan").matches(content)
    assert to_json_text(to_json_value(exact_json.loads(text))) == text
