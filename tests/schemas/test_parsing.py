"""Tests of the limits and the errors that all schema formats share."""

from __future__ import annotations

import sys

import pytest

from blumfeld.schemas.limits import MAX_JSON_DEPTH, MAX_REFERENCES, MAX_SCHEMA_CHARS, MAX_TOTAL_CHARS
from blumfeld.schemas.parsing import SCHEMA_TYPES, InvalidSchemaError, MissingDependencyError, parse

SMALL = {"AVRO": '"int"', "JSON": "{}", "PROTOBUF": "message A {}"}


@pytest.mark.parametrize("schema_type", SCHEMA_TYPES)
def test_size_limits(schema_type: str) -> None:
    small = SMALL[schema_type]
    largest = small.ljust(MAX_SCHEMA_CHARS)
    parse(schema_type, largest, dict.fromkeys(map(str, range(MAX_REFERENCES)), small))
    for text, references in [
        (largest + " ", []),
        (small, [small] * (MAX_REFERENCES + 1)),
        (small, [largest] * (MAX_TOTAL_CHARS // MAX_SCHEMA_CHARS)),
    ]:
        with pytest.raises(InvalidSchemaError, match="the limit"):
            parse(schema_type, text, {str(index): item for index, item in enumerate(references)})


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(("schema_type", "innermost"), [("AVRO", '"int"'), ("JSON", "true")])
def test_nesting_limit(schema_type: str, innermost: str) -> None:
    def nested(depth: int):
        return parse(schema_type, '{"type":"array","items":' * depth + innermost + "}" * depth, normalize=True)

    assert nested(MAX_JSON_DEPTH).incompatibilities(nested(MAX_JSON_DEPTH)) == []
    for depth in (MAX_JSON_DEPTH + 1, 30_000):
        with pytest.raises(InvalidSchemaError, match="levels of nesting"):
            nested(depth)


@pytest.mark.parametrize(
    "value", ["NaN", "-Infinity", "1e" + "9" * 30, '"\\ud800"', "9" * 5000, ""], ids=lambda value: value[:8]
)
def test_json_that_cannot_be_stored_is_rejected(value: str) -> None:
    with pytest.raises(InvalidSchemaError, match="not valid JSON"):
        parse("JSON", f'{{"default": {value}}}')


def test_schemas_of_different_types_are_incompatible() -> None:
    assert "schema type" in parse("JSON", "{}").incompatibilities(parse("AVRO", '"int"'))[0]
    with pytest.raises(InvalidSchemaError, match="Unknown schema type"):
        parse("XML", "")


def test_a_missing_library_is_reported_with_an_install_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "google.type.date_pb2", None)
    with pytest.raises(MissingDependencyError, match=r"pip install .*googleapis-common-protos"):
        parse("PROTOBUF", 'import "google/type/date.proto";')


NUMBER_HOLDERS = [
    ("JSON", '{"type":"number","minimum":%s}'),
    ("AVRO", '{"type":"int","limit":%s}'),
    ("AVRO", '{"type":"record","name":"R","fields":[{"name":"a","type":"double","default":%s}]}'),
]


@pytest.mark.parametrize(("schema_type", "template"), NUMBER_HOLDERS)
def test_stored_numbers_keep_their_digits(schema_type: str, template: str) -> None:
    for number in ("0.12345678901234567890123", "99999999999999999999.99", "1E-999999999", "0." + "7" * 4300):
        assert parse(schema_type, template % number).text == template % number
    with pytest.raises(InvalidSchemaError, match="limit of 4,300 digits"):
        parse(schema_type, template % ("0." + "7" * 4301))


def test_the_default_of_a_double_must_be_in_its_range() -> None:
    with pytest.raises(InvalidSchemaError, match="not a valid double"):
        parse("AVRO", NUMBER_HOLDERS[2][1] % "1e999999999")
