"""Tests of the wire format and the codecs, without a registry."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from blumfeld.schemas.codecs.codec import create_codec
from blumfeld.schemas.serde import guess_schema_type
from blumfeld.schemas.wire_format import read_frame, read_indexes, write_indexes, write_schema_id
from tests.schemas.samples import ORDERS, SAMPLES, Sample

GUID = "00112233-4455-6677-8899-aabbccddeeff"


def codec_of(sample: Sample):
    return create_codec(sample.schema_type, sample.versions[1], {sample.reference_name: sample.reference})


def test_frames():
    assert read_frame(b"\0\0\0\1\0abc") == (256, b"abc")
    assert read_frame(b"\0\0\0\0\7") == (7, b"")
    for data in (None, b"", b"\0\0\0\1", b"\0\0\0\0\0a", b"\0\xff\0\0\0a", b"plain"):
        assert read_frame(data) is None
    headers = [("__key_schema_id", write_schema_id(GUID) + b"\0")]
    assert read_frame(b"abc", "key", headers) == (GUID, b"\0abc")
    assert read_frame(b"abc", "value", headers) is None


def test_message_indexes():
    assert (write_indexes([0]), write_indexes([1, 0])) == (b"\0", b"\4\2\0")
    assert read_indexes(b"\4\2\0rest") == ([1, 0], b"rest")
    for body in (b"", b"\1", b"\4\2", b"\2\1", b"\xfe\xff\xff\x7f" + bytes(200)):
        with pytest.raises(ValueError, match="message indexes after the schema ID are invalid"):
            read_indexes(body)


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("sample", SAMPLES.values(), ids=SAMPLES)
def test_a_mismatch_names_the_field(sample: Sample):
    assert guess_schema_type(sample.versions[1]) == sample.schema_type
    codec = codec_of(sample)
    assert codec.decode(codec.encode(ORDERS[1])) == ORDERS[1]
    for change, name in (
        ({"customer": {"name": 5}}, "customer.*name"),
        ({"amount": "x"}, "amount"),
        ({"tip": 1}, "tip"),
    ):
        with pytest.raises(ValueError, match=name):
            codec.encode(ORDERS[1] | change)
    with pytest.raises(ValueError):
        codec.encode([])
    with pytest.raises(ValueError):
        codec.decode(b"\xff\xff")


@pytest.mark.parametrize(
    ("schema", "value", "encoded"),
    [
        (["int", "long"], 1 << 31, b"\2\x80\x80\x80\x80\x10"),
        (["int", "boolean"], True, b"\2\1"),
        (["double", "long"], 1, b"\2\2"),
        (["null", "int", "long"], {"long": 1}, b"\4\2"),
        (["null", {"type": "map", "values": "int"}], {"a": 1}, b"\2\2\2a\2\0"),
        ("bytes", "\xff", b"\xff"),
        ("float", "Infinity", b"\0\0\x80\x7f"),
    ],
)
def test_avro_encoding(schema: Any, value: Any, encoded: bytes):
    assert create_codec("AVRO", json.dumps(schema)).encode(value) == encoded


@pytest.mark.parametrize("value", ["1.234", "1000", "1e999999999", "NaN", "abc", True, None])
def test_avro_decimals_are_never_rounded(value: Any):
    schema = {"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}
    with pytest.raises(ValueError, match="expected"):
        create_codec("AVRO", json.dumps(schema)).encode(value)


def test_an_avro_schema_cannot_expand_no_bytes_into_a_huge_value():
    schema: Any = {"type": "record", "name": "R0", "fields": []}
    for level in range(1, 30):
        fields = [{"name": "a", "type": schema}, {"name": "b", "type": f"R{level - 1}"}]
        schema = {"type": "record", "name": f"R{level}", "fields": fields}
    with pytest.raises(ValueError, match="decoding it could exhaust memory"):
        create_codec("AVRO", json.dumps(schema))


def test_json_references_are_not_read_from_files(tmp_path: Path):
    (tmp_path / "any.json").write_text("{}")
    with pytest.raises(ValueError, match="Unresolvable"):
        create_codec("JSON", json.dumps({"$ref": (tmp_path / "any.json").as_uri()})).encode(1)
