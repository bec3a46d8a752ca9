"""Tests that the JSON Schema codec validates values as the specification and the registry read their schema."""

from __future__ import annotations

import json
import random
import sys
from decimal import Decimal
from fractions import Fraction

import jsonschema
import pytest

from blumfeld.client import exact_json
from blumfeld.schemas.codecs.codec import create_codec
from blumfeld.schemas.json_schema.numbers import is_multiple
from blumfeld.schemas.parsing import parse

DRAFT_4 = {"$schema": "https://json-schema.org/draft-04/schema#"}
DRAFT_2020 = {"$schema": "http://json-schema.org/draft/2020-12/schema#"}
STRING = {"type": "string"}


def check(schema, valid, invalid, references=None):
    """Assert that the registry accepts a schema, and that the codec accepts one value and rejects another."""
    text, texts = exact_json.dumps(schema), {name: json.dumps(item) for name, item in (references or {}).items()}
    codec = create_codec("JSON", parse("JSON", text, texts).text, texts)
    assert codec.decode(codec.encode(valid), as_json=True) == valid
    with pytest.raises(ValueError, match=r"^(?!cannot validate)") as raised:
        codec.encode(invalid)
    return str(raised.value)


@pytest.mark.slow
def test_a_parcel():
    properties = {
        "kg": {"type": "number", "multipleOf": 0.1},
        "town": {"type": "string", "pattern": r"^\p{Lu}"},
        "discount": {"type": "number", "maximum": 50, "exclusiveMaximum": True},
    }
    schema = DRAFT_4 | {"type": "object", "properties": properties}
    assert check(schema, {"kg": 0.3}, {"kg": 0.35}) == "field kg: 0.35 is not a multiple of 0.1"
    assert check(schema, {"town": "Łódź"}, {"town": "łódź"}) == r"field town: 'łódź' does not match '^\\p{Lu}'"
    assert "maximum of 50" in check(schema, {"discount": 10}, {"discount": 50})


@pytest.mark.parametrize(
    ("schema", "valid", "invalid"),
    [
        ('{"multipleOf": 0.01}', "19.99", "19.990000000000000001"),
        ('{"multipleOf": 0.25}', "1e999999999", "1e-999999999"),
        ('{"multipleOf": 3}', "3e999999999", "1e999999999"),
        ('{"multipleOf": 1e999999999}', "0", "5"),
        ('{"maximum": 99999999999999999999.99}', "99999999999999999999.99", "1e20"),
        ('{"maximum": 0.1}', "0.1", "0.10000000000000000001"),
        ('{"enum": [[1e23]]}', "[100000000000000000000000]", "[99999999999999991611392]"),
        ('{"type": "integer"}', "12345678901234567890.0", "12345678901234567890.1"),
        ('{"uniqueItems": true}', "[0.1, 0.10000000000000000001]", "[1, 1.0]"),
    ],
)
def test_numbers_are_exact(schema, valid, invalid):
    check(*map(exact_json.loads, (schema, valid, invalid)))


@pytest.mark.slow
def test_multiples_agree_with_fractions():
    rng = random.Random(0)
    for _ in range(3000):
        number = Decimal(f"{rng.randint(-200, 200)}e{rng.randint(-20, 20)}")
        divisor = Decimal(f"{rng.choice([1, 3, 8, 25, 70, 512, 8192])}e{rng.randint(-20, 20)}")
        assert is_multiple(number, divisor) == (Fraction(number) % Fraction(divisor) == 0), (number, divisor)


@pytest.mark.parametrize(
    ("pattern", "valid", "invalid"),
    [
        (r"^[\p{L}\p{Nd} '-]+$", "Zoë O'Neil-李 ٣", "a_b"),
        (r"^[^\P{Letter}x]\PL$", "é1", "x1"),
        (r"^\p{Script=Greek}\p{IsLatin}\p{Alnum}$", "λé1", "éé1"),
        (r"^(?<year>\d{4})-(\d\d)/\k<year>-\2$", "2024-05/2024-05", "2024-05/2025-05"),
        (r"^\d\w$", "1a", "٣a"),
        (r"^a$", "a", "a\n"),
        (r"^\[[^]]+\][]a]$", "[abc]]", "[a]c]]"),
        (r"^\s\S.$", "\xa0ab", "\xa0a\r"),
        (r"^[\w-.]+[+--][[]$", "a-b.c,[", "a/b,["),
        (r"^\u{1F600}\ud83d\ude00\x41\cJ[^]$", "😀😀A\n\n", "😀"),
        (r"^(a(?i)b|c)d$", "Cd", "CD"),
        (r"(?i)^\Qa.b\E\z", "A.B", "axb"),
        (r"^[a-z&&[^aeiou]]+$", "xyz", "xaz"),
        (r"(?<!a)b(?=c)", "bc", "abc"),
        (r"^(?:ab?c)*+$", "acabc", "a"),
        (r"^((x)|y|z){1,}+$", "xyz", "xyw"),
    ],
)
def test_patterns(pattern, valid, invalid):
    check({"pattern": pattern}, valid, invalid)
    patterns = {"patternProperties": {"^(?<year>-)$": True, pattern: True}}
    assert repr(pattern) in check(patterns | {"additionalProperties": False}, {valid: 1}, {invalid: 1})
    check(DRAFT_2020 | {"allOf": [patterns], "unevaluatedProperties": False}, {valid: 1}, {invalid: 1})


@pytest.mark.parametrize(
    "pattern", ["(", "a)(b", "[&&" * 100_000, "(?" + "a" * 100_000, r"\p{Nope}", "(?<=a+)b", r"\pL" * 9000], ids=len
)
def test_an_unusable_pattern_is_an_error(pattern):
    codec = create_codec("JSON", json.dumps({"pattern": pattern}))
    assert codec.encode(1) == b"1"
    with pytest.raises(ValueError, match="is invalid or not supported"):
        codec.encode("a")


def test_a_script_needs_re2(monkeypatch):
    monkeypatch.setitem(sys.modules, "re2", None)
    with pytest.raises(ValueError, match="pip install 'google-re2"):
        create_codec("JSON", json.dumps({"pattern": r"\p{IsThai}"})).encode("a")


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("end", ["", "#"])
def test_every_spelling_selects_the_registrys_draft(scheme, end):
    def declare(name):
        return {"$schema": f"{scheme}://json-schema.org/{name}/schema{end}"}

    check(declare("draft-04") | {"maximum": 5, "exclusiveMaximum": True}, 4, 5)
    check(declare("draft-06") | {"const": 1, "if": True, "then": False}, 1, 2)
    check(declare("draft-03") | {"const": 1}, 1, 2)  # an unknown draft is read as draft 7
    check(declare("draft/2019-09") | {"dependentRequired": {"a": ["b"]}}, {"b": 1}, {"a": 1})
    recursive = {"prefixItems": [{"$ref": "#"}], "multipleOf": 0.01}
    check(declare("draft/2020-12") | recursive, [[19.99]], [[19.999]])


def test_other_users_of_the_library_are_not_affected():
    check({"multipleOf": 0.01}, 19.99, 0.001)
    schema = {"$schema": "http://json-schema.org/draft-07/schema#"}
    assert jsonschema.validators.validator_for(schema) is jsonschema.Draft7Validator


def test_a_reference_has_its_own_draft_or_that_of_the_root():
    old = DRAFT_4 | {"definitions": {"n": {"maximum": 5, "exclusiveMaximum": True}}}
    check(DRAFT_2020 | {"$ref": "a.json#/definitions/n"}, 4, 5, {"a.json": old})
    check(DRAFT_2020 | {"$ref": "a.json"}, ["a"], [1], {"a.json": {"prefixItems": [STRING]}})
    new = DRAFT_2020 | {"$ref": "#/$defs/s", "maxLength": 1, "$defs": {"s": STRING}}
    check({"items": {"$ref": "a.json"}}, ["a"], ["ab"], {"a.json": new})


@pytest.mark.parametrize("root", [{}, {"$id": "https://example.com/x/list.json"}, DRAFT_4 | {"id": "https://a/b/c"}])
@pytest.mark.parametrize(("name", "target"), [("./tag.json", "tag.json"), ("tag.json", "./tag.json")])
def test_a_reference_name_is_a_relative_uri(root, name, target):
    check(root | {"items": {"$ref": target}}, ["a"], [1], {name: STRING})


@pytest.mark.parametrize(
    "schema",
    [
        {"definitions": {"s": STRING}, "items": {"$id": "item", "$ref": "#/definitions/s"}},
        {"items": {"$id": "item", "$ref": "#/definitions/s", "definitions": {"s": STRING}}},
        {"$id": "https://example.com/a", "$ref": "a#/definitions/s", "definitions": {"s": {"items": STRING}}},
        {"items": {"$ref": "#/patternProperties/a"}, "patternProperties": {"a": STRING}},
        {"items": {"$ref": "#/components/s"}, "components": {"s": STRING}},
        DRAFT_2020 | {"items": {"$dynamicRef": "#s"}, "$defs": {"s": STRING | {"$dynamicAnchor": "s"}}},
    ],
)
def test_the_registry_and_the_codec_resolve_a_ref_alike(schema):
    check(schema, ["a"], [1])
    assert parse("JSON", json.dumps({"items": STRING})).incompatibilities(parse("JSON", json.dumps(schema))) == []


@pytest.mark.parametrize("extras", [[1, "a"], [{}, {"a": 1}], [None, 1.5]], ids=str)
@pytest.mark.parametrize(
    "schema",
    [
        {"items": [STRING], "additionalItems": False},
        {"$schema": "https://json-schema.org/draft/2019-09/schema", "items": [STRING], "unevaluatedItems": False},
        {**DRAFT_2020, "prefixItems": [STRING], "unevaluatedItems": STRING},
        {**DRAFT_2020, "prefixItems": [STRING], "items": False},
    ],
    ids=str,
)
def test_extra_items_need_not_be_sortable(monkeypatch, schema, extras):
    message = jsonschema._utils.extras_msg
    for name in {"_utils", "_keywords"} & vars(jsonschema).keys():  # Newer versions then sort the items as 4.18 does.
        monkeypatch.setattr(f"jsonschema.{name}.extras_msg", lambda items: message(sorted(items)))
    check(schema, ["a"], ["a", *extras])
    dialect = {key: value for key, value in schema.items() if key == "$schema"}
    check({**dialect, "not": schema}, ["a", *extras], ["a"])
