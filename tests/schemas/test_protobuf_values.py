"""Tests of the JSON form of Protobuf values, including round trips over generated schemas."""

from __future__ import annotations

import asyncio
import math
import random
import struct
from decimal import Decimal
from itertools import count
from types import SimpleNamespace

import pytest
from google.protobuf import json_format, message_factory

from blumfeld.cli.records.record_decoding import RecordDecoder
from blumfeld.cli.records.record_encoding import RecordEncoder
from blumfeld.cli.records.record_output import render_json
from blumfeld.client import exact_json, record_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.schemas.codecs.codec import create_codec
from blumfeld.schemas.parsing import parse
from blumfeld.schemas.protobuf.descriptors import SCALARS, TYPE_NAMES, has_label, map_value
from blumfeld.schemas.registry_client import RegisteredSchema
from blumfeld.schemas.wire_format import write_indexes, write_schema_id
from tests.schemas.record_copies import Copier

FILES = ("any", "duration", "field_mask", "struct", "timestamp", "wrappers")
IMPORTS = "".join(f'import "google/protobuf/{name}.proto";' for name in FILES)
WELL_KNOWN = [
    f"google.protobuf.{name}"
    for name in (
        *("Any", "Duration", "FieldMask", "Timestamp", "Struct", "Value", "ListValue", "NullValue"),
        *("BoolValue", "BytesValue", "DoubleValue", "FloatValue", "Int64Value", "StringValue", "UInt32Value"),
    )
]
NAMES = ["user_id", "userId", "UserId", "USER_ID", "USERID", "user__id", "a", "b_1", "b1", "value", "bytes", "type_url"]
TEXTS = ["", "a", "a_b", "aB", "a,b", "a_1", "NaN", "1", "true", "é\0\n😀", "@type", "google.protobuf.Value"]
FLOATS = [0.0, -0.0, 0.1, 1.0, 1e-45, 16777216.0, 3.4028234663852886e38, math.inf, -math.inf, math.nan]
INTEGERS = [0, 0, 1, -1, 10**9 - 1, 10**9, 2**53 + 1, -62135596800, 253402300799, 253402300800, 315576000000]


def codec_of(body, syntax="proto3"):
    return create_codec("PROTOBUF", f'syntax = "{syntax}"; {IMPORTS} message M {{ {body} }} enum E {{ Z = 0; }}')


def random_schema(rng):
    is_proto3, serial = rng.random() < 0.6, count()

    def message(name):
        names, numbers = rng.sample(NAMES, len(NAMES)), rng.sample(range(1, 300), 12)

        def type_name():
            return rng.choice(rng.choice([list(SCALARS), WELL_KNOWN, WELL_KNOWN[:6], ["A", "B", "Color", "string"]]))

        def field(start):
            return f"{start} {names.pop()} = {numbers.pop()};"

        key = rng.choice(["string", "bool", "sint64", "uint32"])
        labels = ["repeated", "optional", "" if is_proto3 else "optional"]
        body = [field(f"{rng.choice(labels)} {type_name()}") for _ in range(rng.randint(1, 6))]
        body += [field(f"map<{key}, {type_name()}>"), f"oneof o {{ {field(type_name())} {field(type_name())} }}"]
        if not is_proto3:
            body.append(f"optional group G{next(serial)} = 300 {{ optional int32 n = 1 [default = 1]; }}")
            body.append(f"extensions 500; extend {name} {{ {rng.choice(labels)} {type_name()} more = 500; }}")
        return f"message {name} {{ {' '.join(body)} }}"

    enum = "enum Color { option allow_alias = true; RED = 0; BLUE = -1; NAVY = -1; NaN = 1; }"
    return f'syntax = "proto{2 + is_proto3}"; package p; {IMPORTS} {message("A")} {message("B")} {enum}'


def random_scalar(rng, field):
    name = TYPE_NAMES[field.type]
    if name in ("float", "double"):
        code = f"<{name[0]}"
        drawn = struct.unpack(code, rng.randbytes(struct.calcsize(code)))[0]
        return rng.choice(FLOATS) if math.isnan(drawn) or rng.random() < 0.6 else drawn
    if name == "enum":
        return rng.choice([*field.enum_type.values_by_number, *([] if field.enum_type.is_closed else [7])])
    if name in ("string", "bytes", "bool"):
        return rng.choice({"string": TEXTS, "bytes": [b"", b"\xff\xfe", b"abc"], "bool": [False, True]}[name])
    size = 1 << int(name[-2:])
    lowest = 0 if name.startswith(("uint", "fixed")) else -size // 2
    return rng.choice([n for n in (*INTEGERS, lowest, lowest + size - 1) if lowest <= n < lowest + size])


def fill(rng, message, depth=0):
    """Set random fields through the library alone, without regard to the rules of well-known types."""
    descriptor = message.DESCRIPTOR
    pool = descriptor.file.pool
    if descriptor.full_name == "google.protobuf.Any" and rng.random() < 0.7:
        name = rng.choice(["p.A", "p.B", *WELL_KNOWN[:7], *WELL_KNOWN[8:]])
        packed = fill(rng, message_factory.GetMessageClass(pool.FindMessageTypeByName(name))(), depth + 1)
        message.type_url = f"x.io/{name}"
        message.value = b"\xff" if rng.random() < 0.1 else packed.SerializeToString(deterministic=True)
        return message
    for field in (*descriptor.fields, *pool.FindAllExtensions(descriptor)):
        if depth > 4 or rng.random() < (0.6 if descriptor.file.package == "p" else 0.4):
            continue
        if field.name == "type_url" and descriptor.file.package != "p":
            message.type_url = "x.io/hr.Pay"
            continue
        target = message.Extensions[field] if field.is_extension else getattr(message, field.name)
        if (entry := map_value(field)) is not None:
            for _ in range(rng.randint(1, 2)):
                key = random_scalar(rng, field.message_type.fields_by_name["key"])
                if entry.message_type is None:
                    target[key] = random_scalar(rng, entry)
                else:
                    fill(rng, target[key], depth + 1)
        elif has_label(field, "repeated"):
            for _ in range(rng.randint(1, 2)):
                if field.message_type is None:
                    target.append(random_scalar(rng, field))
                else:
                    fill(rng, target.add(), depth + 1)
        elif field.message_type is not None:
            target.SetInParent()
            fill(rng, target, depth + 1)
        elif field.is_extension:
            message.Extensions[field] = random_scalar(rng, field)
        else:
            setattr(message, field.name, random_scalar(rng, field))
    return message


async def check_round_trips(seed):
    rng = random.Random(seed)
    text = parse("PROTOBUF", random_schema(rng)).text
    schema = RegisteredSchema(text, "PROTOBUF", id=1)
    registry = SimpleNamespace(schema=lambda *_: schema, version=lambda *_: schema, referenced_texts=lambda _: {})
    consumer = RecordDecoder(SimpleNamespace(create_optional_client=lambda: registry, is_selected=True))
    unset = {"key": None, "value": None}
    producer = RecordEncoder(registry, "t", unset, unset, uses_header=False)
    codec, printed = create_codec("PROTOBUF", text), {}
    for name in ["p.A", "p.B"] * 10:
        message = fill(rng, message_factory.GetMessageClass(codec.message_type(name))())
        payload = message.SerializeToString(deterministic=True)
        data = write_schema_id(1) + codec.write_message_type(name) + payload
        record = Consumed("t", 0, 0, 0, None, data, ())
        fields = record_json.to_fields(record) | (await consumer.decode(record))[1]
        del fields["value_base64"]
        line = render_json(fields)
        assert fields["value_message"] == name, (seed, line)
        assert producer.from_fields(record_json.parse_line(line.encode())).value == data, (seed, line)
        assert printed.setdefault(line, data) == data, (seed, line)
        assert codec.encode(codec.decode(payload, name), name) == payload, (seed, line)


MORE_SEEDS = [pytest.param(range(n, n + 65), marks=[pytest.mark.full, pytest.mark.slow]) for n in range(15, 600, 65)]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(15), *MORE_SEEDS])
def test_consumed_json_reproduces_the_record(seeds):
    for seed in seeds:
        asyncio.run(check_round_trips(seed))


@pytest.mark.slow
def test_values_that_the_json_mapping_expresses_are_printed_as_by_the_library():
    rng, compared = random.Random(1), 0
    for _ in range(15):
        codec = create_codec("PROTOBUF", random_schema(rng))
        descriptor = codec.message_type("p.A")
        for _ in range(20):
            message = fill(rng, message_factory.GetMessageClass(descriptor)())
            options = {"descriptor_pool": descriptor.file.pool}
            payload = message.SerializeToString(deterministic=True)
            try:
                theirs = json_format.MessageToDict(message, preserving_proto_field_name=True, **options)
                restored = json_format.ParseDict(theirs, type(message)(), **options)
            except Exception:  # the library fails in many ways on the values that need a raw form
                continue
            if restored.SerializeToString(deterministic=True) == payload:
                ours = codec.decode(payload, as_json=True)
                if "'@type': 'google.protobuf.Value'" not in repr(theirs):
                    assert ours == theirs
                    compared += 1
    assert compared > 50


def test_an_any_of_another_subject_shows_its_type_url_and_bytes():
    codec = codec_of("int32 actor = 1; google.protobuf.Any detail = 2;")
    payload = b"\x08\x02\x12\x11\x0a\x0bx.io/hr.Pay\x12\x02\x08\x07"
    value = {"actor": 2, "detail": {"type_url": "x.io/hr.Pay", "value": "CAc="}}
    assert (codec.decode(payload, as_json=True), codec.encode(value)) == (value, payload)
    assert codec.decode(payload)["detail"]["value"] == b"\x08\x07"


RAW_VALUE = {"@type": "google.protobuf.Value"}


@pytest.mark.parametrize(
    ("type_name", "value"),
    [
        ("Timestamp", "9999-12-31T23:59:59.999999999Z"),
        ("Timestamp", {"seconds": "253402300800"}),
        ("Timestamp", {"nanos": -1}),
        ("Duration", {"seconds": "9223372036854775807"}),
        ("Duration", {"seconds": "1", "nanos": -1}),
        ("FieldMask", {"paths": ["userId"]}),
        ("FieldMask", {"paths": ["a,b"]}),
        ("Any", {"type_url": "x.io/M", "value": "/w=="}),
        ("Any", {"@type": "x.io/google.protobuf.Timestamp", "value": {"nanos": -1}}),
        ("Value", RAW_VALUE),
        ("Value", RAW_VALUE | {"number_value": "NaN"}),
        ("Value", RAW_VALUE | {"struct_value": RAW_VALUE | {"a": None}}),
    ],
)
def test_raw_forms_are_printed_and_accepted(type_name, value):
    codec = codec_of(f"google.protobuf.{type_name} a = 1; int32 b = 2;")
    assert codec.decode(codec.encode({"a": value, "b": 1}), as_json=True) == {"a": value, "b": 1}


def test_a_proto2_string_keeps_bytes_that_are_not_utf8():
    codec = codec_of("optional string a = 1; repeated string b = 2; map<int32, string> c = 3;", "proto2")
    raw = {"bytes": "/w=="}
    value, payload = {"a": raw, "b": ["x", raw], "c": {"1": raw}}, b"\n\1\xff\x12\1x\x12\1\xff\x1a\5\x08\1\x12\1\xff"
    assert (codec.decode(payload, as_json=True), codec.encode(value)) == (value, payload)


def test_nesting_is_limited_and_a_deeper_any_stays_raw():
    codec = codec_of("google.protobuf.Any a = 1; M m = 2;")
    payload, value = b"", {}
    for _ in range(150):
        payload, value = codec.encode({"a": {"type_url": "/M", "value": payload}}), {"m": value}
    assert codec.encode(codec.decode(payload, as_json=True)) == payload
    with pytest.raises(ValueError, match="100 levels of nesting"):
        codec.encode(value)


@pytest.mark.parametrize(
    ("type_name", "given", "stored"),
    [
        ("int64", exact_json.loads("9007199254740993.0"), 2**53 + 1),
        ("uint64", "1.8446744073709551615e19", 2**64 - 1),
        ("double", exact_json.loads("0.10000000000000000001"), 0.1),
        ("google.protobuf.Value", exact_json.loads("0.10000000000000000001"), 0.1),
        ("float", 3.4028235e38, 3.4028235e38),
        ("string", Decimal("1.50"), "1.50"),
        ("bytes", "_-8", b"\xff\xef"),
        ("E", 7, 7),
    ],
)
def test_other_spellings_are_accepted(type_name, given, stored):
    codec = codec_of(f"{type_name} a_b = 1;")
    assert codec.decode(codec.encode({"aB": given})) == {"a_b": stored}


@pytest.mark.parametrize(
    ("declaration", "text", "message"),
    [
        ("int64", "1.00000000000000000001", "a: expected an integer"),
        ("int32", "1e999999999", "a: expected an integer"),
        ("float", '"1e39"', "range of a float"),
        ("double", "1e400", "range of a double"),
        ("double", "true", "expected a number"),
        ("string", "0.10000000000000000001", "expected a string"),
        ("string", '{"bytes": "/w=="}', "must be valid UTF-8"),
        ("bytes", '"a!b?cd"', "base64"),
        ("E", "1.5", "expected an integer"),
        ("M", "[]", "an object with the fields of M"),
        ("repeated M", '[{}, {"b": 1}]', r"a\[1\]\.b: M has no such field"),
        ("map<int32, bool>", '{"1": true, "01": false}', "already has this key"),
        ("google.protobuf.Struct", '{"id": 9007199254740993}', r"a\[id\]: .* would round"),
        ("google.protobuf.Any", '{"@type": "x.io/hr.Pay"}', "does not define the type x.io/hr.Pay"),
    ],
)
def test_a_value_that_would_change_is_rejected(declaration, text, message):
    with pytest.raises(ValueError, match=message):
        codec_of(f"{declaration} a = 1;").encode({"a": exact_json.loads(text)})


def test_a_field_or_a_oneof_is_set_only_once():
    codec = codec_of("int32 user_id = 1; oneof o { int32 a = 2; google.protobuf.Value b = 3; }")
    for value in ({"user_id": 1, "userId": 2}, {"a": 1, "b": None}):
        with pytest.raises(ValueError, match="only one of"):
            codec.encode(value)
    assert codec.decode(codec.encode({"a": None, "b": None})) == {"b": None}


def test_a_duration_is_rounded_to_nanoseconds_with_a_warning():
    codec, warnings = codec_of("google.protobuf.Duration a = 1;"), []
    assert codec.decode(codec.encode({"a": f"{0.1 + 0.2}s"}, warn=warnings.append)) == {"a": "0.300s"}
    assert warnings == ["'0.30000000000000004s' was rounded to the precision of google.protobuf.Duration"]


async def test_the_order_of_map_entries_is_not_an_edit():
    copier = Copier('syntax = "proto3"; message M { map<string, int32> m = 1; }', "PROTOBUF")
    payload = b"\0" + b"\n\5\n\1a\x10\1" + b"\n\5\n\1b\x10\2" + b"\x10\5"  # the last field is unknown
    fields = exact_json.loads(await copier.consume(payload, has_base64=True))
    for entries in ({"a": 1, "b": 2}, {"b": 2, "a": 1}):
        assert copier.produce(exact_json.dumps(fields | {"value": {"m": entries}})) == payload


@pytest.mark.parametrize("as_json", [True, False])
@pytest.mark.parametrize(
    ("kind", "keys"),
    [
        ("map<string, int32>", "B a b c d e f é"),
        ("map<sint64, int32>", "-10 -9 0 2 9 10 100"),
        ("map<bool, int32>", "false true"),
        ("google.protobuf.Struct", "a b c d e f g h"),
    ],
)
def test_a_map_is_printed_in_the_order_of_its_keys(kind, keys, as_json):
    codec = codec_of(f"{kind} m = 1;")
    payload = codec.encode({"m": dict.fromkeys(reversed(keys.split()), 1)})
    assert list(codec.decode(payload, as_json=as_json)["m"]) == keys.split()


@pytest.mark.parametrize(
    ("indexes", "name"),
    [((0, 0), "M.Step"), ((0, 1), "M.Step"), ((0, 0, 0), "M.Step.Part"), ((0, 1, 0), "M.Step.Part"), ((0, 2), "M.End")],
)
def test_indexes_that_lead_to_a_map_entry_are_read_without_counting_entries(indexes, name):
    codec = codec_of("map<string, string> labels = 1; message Step { message Part {} } message End {}")
    assert codec.read_message_type(write_indexes(indexes))[0] == name
    assert codec.write_message_type("M.Step") == write_indexes((0, 1))
