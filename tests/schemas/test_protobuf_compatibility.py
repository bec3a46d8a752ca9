"""Tests of the compatibility rules for Protobuf."""

from __future__ import annotations

import pytest

from blumfeld.schemas.parsing import parse

TYPES = "enum E { Z = 0; } message M {} message N {}"


def problems(reader: str, writer: str, syntax: str = "proto3") -> str:
    """Compare two bodies of a message."""
    new, old = (parse("PROTOBUF", f'syntax = "{syntax}"; message A {{ {body} }} {TYPES}') for body in (reader, writer))
    return " ".join(new.incompatibilities(old))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("int32 a = 1;", "int32 renamed = 1; string added = 2;"),
        ("uint64 a = 1; bool b = 2; sint32 c = 3;", "E a = 1; int32 b = 2; sint64 c = 3;"),
        ("string a = 1; fixed32 b = 2; fixed64 c = 3;", "repeated bytes a = 1; sfixed32 b = 2; sfixed64 c = 3;"),
        ("int32 a = 1; int32 b = 2;", "optional int32 a = 1; optional int32 b = 2;"),
        ("map<string, int32> a = 1;", "map<string, int64> renamed = 1; map<int32, M> added = 2;"),
        ("int32 a = 1;", "oneof o { int32 a = 1; string added = 2; }"),
        ("oneof o { int32 a = 1; M b = 2; }", "oneof renamed { int32 a = 1; M b = 2; }"),
        ("enum F { X = 0; Y = 1; } F a = 1;", "enum F { X = 0; } F a = 1;"),
    ],
)
def test_changes_that_are_compatible_in_both_directions(first: str, second: str) -> None:
    assert problems(first, second) == problems(second, first) == ""


@pytest.mark.parametrize(
    ("reader", "writer", "message"),
    [
        ("string a = 1;", "int32 a = 1;", "Field 'a' (number 1) of A has the type string"),
        ("sint32 a = 1;", "int32 a = 1;", "type sint32"),
        ("double a = 1;", "float a = 1;", "type double"),
        ("M a = 1;", "N a = 1;", "type M in the reader's schema, but N"),
        ("map<string, M> tags = 1;", "map<string, int32> tags = 1;", "'value' (number 2) of A.TagsEntry"),
        ("", "message B {}", "Message A.B of the writer's schema is missing"),
        ("int32 a = 1;", "repeated int32 a = 1;", "repeated only in the writer's"),
        ("repeated int32 a = 1;", "optional int32 a = 1;", "repeated only in the reader's"),
        ("oneof o { M a = 1; }", "oneof o { M a = 1; M b = 2; }", "'b' (number 2) of A is missing from the oneof"),
        ("oneof o { M a = 1; M b = 2; }", "M a = 1; M b = 2;", "'b' (number 2) of A shares the oneof"),
        ("oneof o { M a = 1; M b = 2; }", "oneof o { M a = 1; } M b = 2;", "existing oneof 'o'"),
    ],
)
def test_incompatible_changes_name_the_field(reader: str, writer: str, message: str) -> None:
    assert message in problems(reader, writer)


def test_required_fields_cannot_be_added_or_removed() -> None:
    assert "'a' (number 1) of A is required only in the reader's" in problems("required M a = 1;", "", "proto2")
    assert "only in the writer's" in problems("optional M a = 1;", "required M a = 1;", "proto2")


def test_the_package_cannot_change() -> None:
    assert "package" in parse("PROTOBUF", "package a;").incompatibilities(parse("PROTOBUF", "package b;"))[0]


def test_changes_in_imported_messages_are_compared() -> None:
    text = 'import "b"; message A { optional B b = 1; }'
    new, old = (parse("PROTOBUF", text, {"b": f"message B {{ optional {name} x = 1; }}"}) for name in ("B", "int32"))
    assert new.incompatibilities(new) == []
    assert "'x' (number 1) of B" in new.incompatibilities(old)[0]


def test_an_imported_message_may_move_to_another_package() -> None:
    def pin(package: str, name: str = "Point", type_name: str = "double"):
        imported = f"package {package}; message {name} {{ optional {type_name} x = 1; }}"
        return parse("PROTOBUF", f'import "p"; message Pin {{ optional {package}.{name} at = 1; }}', {"p": imported})

    old = pin("geo.v1")
    assert pin("geo.v2").incompatibilities(old) == old.incompatibilities(pin("geo.v2")) == []
    assert "'x' (number 1) of geo.v2.Point" in pin("geo.v2", type_name="string").incompatibilities(old)[0]
    assert "has the type geo.v2.Place" in pin("geo.v2", "Place").incompatibilities(old)[0]
    own = parse("PROTOBUF", "message Pin { optional Point at = 1; } message Point { optional double x = 1; }")
    assert "has the type Point" in own.incompatibilities(old)[0]
    assert "Message Point of the writer's schema is missing" in old.incompatibilities(own)[0]
