"""Tests of the JSON Schema comparison under the compatibility policy LENIENT."""

import json

import pytest

from blumfeld.schemas.parsing import parse


def fields(is_open=True, **types):
    properties = {name: {"type": kind} for name, kind in types.items()}
    return {"type": "object", "properties": properties, "additionalProperties": is_open}


def one_of(*branches):
    return {"oneOf": list(branches)}


MANY = {f"p{index}": "string" for index in range(60)}
NULL = {"type": "null"}
REFUND = fields(False, reason="string")


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        (fields(x="string"), fields(**MANY, x="string"), None),
        (fields(**MANY), fields(False), None),
        (fields(x="string"), fields(**MANY, x="integer"), "Property 'x'"),
        (fields(), fields(x="string") | {"required": ["x"]}, "is required"),
        (fields(x="string"), {"properties": {"x": False}}, "Property 'x'"),
        (one_of(NULL, fields(x="string")), one_of(NULL, fields(x="string", y="string")), None),
        (one_of(REFUND, fields(False, x="string", y="string")), one_of(REFUND, fields(False, x="string")), None),
        (one_of(REFUND, fields(False, x="string")), one_of(REFUND, fields(False, x="integer")), "Property 'x'"),
        ({"not": fields(x="string")}, {"not": fields()}, '"not" constraint'),
    ],
)
def test_only_undeclared_properties_are_ignored(old, new, reason):
    reader, writer = parse("JSON", json.dumps(new)), parse("JSON", json.dumps(old))
    assert reader.incompatibilities(writer)
    found = reader.incompatibilities(writer, lenient=True)
    assert [reason in message for message in found] == [True] if reason else found == []
