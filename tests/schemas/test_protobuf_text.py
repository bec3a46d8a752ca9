"""Tests of parsing and printing Protobuf schemas, with protoc as the reference."""

from __future__ import annotations

import base64
import random
import re
from itertools import count
from pathlib import Path

import pytest
from google.protobuf import descriptor_pb2

from blumfeld.schemas.limits import MAX_MESSAGE_DEPTH, MAX_REFERENCE_DEPTH
from blumfeld.schemas.parsing import InvalidSchemaError, parse
from blumfeld.schemas.protobuf.builtin_files import BUILTIN_PATHS
from blumfeld.schemas.protobuf.compiler import compile_file, imports_of
from blumfeld.schemas.protobuf.descriptors import SCALARS, walk_messages
from tests.schemas.protoc import INCLUDES, comparable, run_protoc

P3 = 'syntax = "proto3"; '
EVERYTHING = r"""
// A comment.
syntax = "proto2";
package shop.v1;
import public "google/protobuf/timestamp.proto";
import "google/protobuf/descriptor.proto";
option java_package = "com." 'shop';
option optimize_for = CODE_SIZE;
option (owner) = "Müller \"M\"\n";
message Rule { optional sint32 min = 1; repeated string tags = 2; optional Rule next = 3; map<string, int32> m = 4; }
extend google.protobuf.FileOptions { optional string owner = 50000; }
extend google.protobuf.FieldOptions { optional Rule rule = 50001; repeated double weights = 50002; }
extend google.protobuf.EnumValueOptions { optional bytes code = 50003; }
extend google.protobuf.OneofOptions { optional bool needed = 50004; }
message Order {
  option deprecated = true;
  reserved 100, 110 to 120; reserved "old";
  extensions 1000 to max;
  required int64 id = 0x1 [default = -010, (rule).min = -5, (rule).next.min = 1, (weights) = 1.5, (weights) = -inf];
  message Before {}
  map<string, Line> lines = 2 [(v1.rule) = { tags: ["a", "b"] /* } */ next < min: 2 > m { key: "k" value: 1 } }];
  message Line { optional Order order = 1; optional .google.protobuf.Timestamp at = 2; }
  oneof payment { option (needed) = true; string card = 4 [json_name = "CARD"];
    group Cash = 3 { optional bool a = 1; } }
  repeated group Note = 5 [deprecated = true] { optional string text = 1 [default = "\u00e9\x41\101'"]; }
  optional bytes raw = 6 [default = "\000\377\"a"];
  optional double ratio = 7 [default = 1e-3];
  optional float limit = 8 [default = -inf];
  optional State state = 9 [default = DONE];
  repeated int32 message = 10 [packed = true];
  enum State { option allow_alias = true; reserved -9 to -5, 50 to max;
    OPEN = 3 [(code) = "\001"]; DONE = -1; END = -1; };
  extend Order { optional string extra = 1000; }
}
service Orders { rpc Get (Order) returns (stream Order.Line);
  rpc Put (stream Order) returns (Rule) { option deprecated = true; } }
"""


def assert_survives(text: str, directory: Path) -> None:
    """Check that text, canonical text and descriptors all describe the file that protoc sees."""
    files = run_protoc(directory, text)
    assert files, text
    expected = comparable(files[-1], files)
    schema = parse("PROTOBUF", text)
    assert comparable(schema.descriptor, files) == expected
    assert parse("PROTOBUF", schema.text).text == schema.text
    normalized = parse("PROTOBUF", text, normalize=True)
    assert parse("PROTOBUF", normalized.text, normalize=True).text == normalized.text
    assert schema.incompatibilities(normalized) == normalized.incompatibilities(schema) == []
    assert declared_indexes(normalized.descriptor) == declared_indexes(files[-1])
    for serialized in (schema.render("serialized"), base64.b64encode(files[-1].SerializeToString()).decode()):
        printed = run_protoc(directory, parse("PROTOBUF", serialized).text)
        assert printed
        assert comparable(printed[-1], files) == expected
        assert parse("PROTOBUF", serialized, normalize=True).text == normalized.text


def declared_indexes(file) -> dict[str, list[str | None]]:
    return {
        name: [None if nested.options.map_entry else nested.name for nested in message.nested_type]
        for name, message in walk_messages(file)
    }


def random_file(rng: random.Random) -> str:
    """Return a valid file whose statements are in random order."""
    proto3, serial = rng.random() < 0.6, count()
    types = [*SCALARS, "google.protobuf.Duration", ".google.type.Date", "Shared", "b.Shared", ".a.b.Color"]

    def options() -> str:
        text = "".join(rng.choices(["a", "é", r"\n", r"\"", r"\\", "'", "}", "//", r"\001"], k=3))
        choices = ["deprecated = true", f'json_name = "j{next(serial)}"', f'(note) = "{text}"']
        chosen = rng.sample(choices, rng.choice([0, 0, 1, 3]))
        return f" [{', '.join(chosen)}]" if chosen else ""

    def message(name: str, depth: int, visible: list[str]) -> str:
        nested = [f"M{next(serial)}" for _ in range(rng.randrange(3) if depth < 3 else 0)]
        visible = [*visible, *nested, name]
        numbers = rng.sample(range(1, 500), 20)

        def field(type_name: str = "") -> str:
            return f"{type_name or rng.choice(visible)} field_{next(serial)} = {numbers.pop()}{options()};"

        body = [message(item, depth + 1, visible) for item in nested]
        for _ in range(rng.randrange(7)):
            label = rng.choice(["optional", "repeated", "" if proto3 else "required"])
            makers = [
                lambda label=label: f"{label} {field()}",
                lambda: field(f"map<{rng.choice(['string', 'sint64', 'bool'])}, {rng.choice(visible)}>"),
                lambda: f"oneof o{next(serial)} {{ {field()} {field()} }}",
                lambda: f"enum E{next(serial)} {{ V{next(serial)} = 0; V{next(serial)} = 9; V{next(serial)} = -2; }}",
                lambda: f'reserved {numbers.pop()}; reserved "r{next(serial)}";',
            ]
            body.append(rng.choices(makers, [5, 2, 1, 1, 1])[0]())
        rng.shuffle(body)
        return f"message {name} {{ {' '.join(body)} }}"

    statements = [
        *(message(name, 1, types) for name in ("Shared", "First", "Second")),
        *(f'import "google/{path}.proto";' for path in ("protobuf/duration", "protobuf/descriptor", "type/date")),
        "package a.b;",
        "enum Color { RED = 0; }",
        "extend google.protobuf.FieldOptions { optional string note = 50000; }",
    ]
    rng.shuffle(statements)
    return "\n".join([P3 if proto3 else "", *statements])


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(8), pytest.param(range(8, 80), marks=pytest.mark.full)])
def test_random_files_survive_the_trip_to_a_descriptor_and_back(seeds: range, tmp_path: Path) -> None:
    for seed in seeds:
        print("seed", seed)
        assert_survives(random_file(random.Random(seed)), tmp_path)


@pytest.mark.slow
def test_every_construct_survives_the_trip_to_a_descriptor_and_back(tmp_path: Path) -> None:
    assert_survives(EVERYTHING, tmp_path)


@pytest.mark.full
def test_googles_published_files_compile_as_with_protoc(tmp_path: Path) -> None:
    paths = [*INCLUDES[1].glob("google/api/*.proto"), *INCLUDES[1].glob("google/rpc/**/*.proto")]
    references = {str(path.relative_to(INCLUDES[1])): path.read_text(encoding="utf-8") for path in paths}
    assert len(references) > 20
    for text in references.values():
        files = run_protoc(tmp_path, text)
        assert files
        assert comparable(parse("PROTOBUF", text, references).descriptor, files) == comparable(files[-1], files)


def test_canonical_and_normalized_text() -> None:
    text = P3 + "package p; /* gone */ message A { B b = 2; oneof o { int32 c = 3; } string a = 1; } message B {}"
    start = 'syntax = "proto3";\npackage p;\n\nmessage A {\n'
    oneof = "\n  oneof o {\n    int32 c = 3;\n  }\n"
    assert parse("PROTOBUF", text).text == f"{start}  B b = 2;\n{oneof}\n  string a = 1;\n}}\nmessage B {{}}\n"
    normalized = f"{start}  string a = 1;\n  .p.B b = 2;\n{oneof}}}\nmessage B {{}}\n"
    assert parse("PROTOBUF", text, normalize=True).text == normalized


JAVA_ENTRY = "message MyTagsEntry { option map_entry = true; string key = 1; int32 value = 2; }"


def test_javas_map_entries_are_maps() -> None:
    java = P3 + f"message A {{ repeated .A.MyTagsEntry my_tags = 1; {JAVA_ENTRY} }}"
    assert parse("PROTOBUF", java).text == parse("PROTOBUF", P3 + "message A { map<string, int32> my_tags = 1; }").text


def test_javas_map_entries_stay_where_they_affect_a_message_index() -> None:
    java = P3 + f"message A {{ repeated .A.MyTagsEntry my_tags = 1; {JAVA_ENTRY} message B {{}} }}"
    schema, normalized = parse("PROTOBUF", java), parse("PROTOBUF", java, normalize=True)
    assert "option map_entry = true;" in schema.text
    assert "map<string, int32> my_tags = 1;" in normalized.text
    assert declared_indexes(schema.descriptor)["A"] == declared_indexes(normalized.descriptor)["A"] == [None, "B"]


@pytest.mark.slow
def test_built_in_imports_need_no_reference_and_keep_their_options() -> None:
    imports = "".join(f'import "{path}";' for path in sorted(BUILTIN_PATHS))
    option = '(confluent.field_meta) = { params: [{ key: "scale", value: "2" }], tags: ["PII"] }'
    text = P3 + imports + f"message A {{ confluent.type.Decimal d = 1 [{option}]; google.type.Money m = 2; }}"
    printed = parse("PROTOBUF", parse("PROTOBUF", text).render("serialized")).text
    assert '[(confluent.field_meta) = { params { key: "scale" value: "2" } tags: "PII" }]' in printed
    assert imports_of(text + 'import "own.proto";') == ["own.proto"]


def test_types_are_visible_only_through_direct_and_public_imports() -> None:
    text, base = P3 + 'import "b.proto"; message A { c.C c = 1; }', P3 + "package c; message C {}"
    references = {"c.proto": parse("PROTOBUF", base).render("serialized"), "b.proto": P3 + 'import public "c.proto";'}
    assert parse("PROTOBUF", text, references).file.pool.FindMessageTypeByName("c.C")
    with pytest.raises(InvalidSchemaError, match=r"Unknown message or enum 'c\.C' in field A\.c"):
        parse("PROTOBUF", text, references | {"b.proto": P3 + 'import "c.proto";'})


def test_imports_are_not_read_from_the_file_system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "b.proto").write_text(P3 + "message B {}")
    monkeypatch.chdir(tmp_path)
    for path in ("b.proto", tmp_path / "b.proto"):
        with pytest.raises(InvalidSchemaError, match="was not found"):
            parse("PROTOBUF", P3 + f'import "{path}"; message A {{ B b = 1; }}')


def test_editions_compile_but_are_not_registered(tmp_path: Path) -> None:
    text = 'edition = "2023"; message A { int32 a = 1 [features.field_presence = IMPLICIT]; reserved b; }'
    files = run_protoc(tmp_path, text)
    assert files
    assert comparable(compile_file(text, {}).descriptor, files) == comparable(files[-1], files)
    with pytest.raises(InvalidSchemaError, match="editions are not supported"):
        parse("PROTOBUF", text)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("not a schema", "line 1: expected a message"),
        ("garbage", "neither Protobuf text nor"),
        ('syntax = "proto4";', "unknown syntax"),
        (P3 + "\nmessage A { int32 a = 1 }", "line 2: expected ';'"),
        (P3 + "message A { /* int32", "unterminated comment"),
        (P3 + "message A {", "the end of the file"),
        (P3 + "message A { B b = 1; }", "'B' in field A.b"),
        (P3 + "message A { int32 a = 1; int32 b = 1; }", "A.b has the number 1"),
        (P3 + "message A { int32 a = 1; int32 a = 2; }", "duplicate"),
        (P3 + "message A {} message A {}", "duplicate"),
        (P3 + "message A { int32 a = 0; }", "an integer from 1"),
        (P3 + "message A { int32 a = 19000; }", "reserves for itself"),
        (P3 + "message A { reserved 1 to 3; int32 a = 2; }", "reserved name or number"),
        (P3 + "message A { required int32 a = 1; }", "required"),
        (P3 + "message A { int32 a = 1 [default = 1]; }", "default"),
        (P3 + "message A { map<float, int32> a = 1; }", "key of the map entry"),
        (P3 + "message A { oneof o {} }", "oneof"),
        (P3 + "enum E { A = 1; }", "zero"),
        (P3 + "enum E { A = 0; B = 0; }", "E.B has the number 0"),
        (P3 + "option (unknown) = { a: };", "Invalid option (unknown): expected a value"),
        (P3 + 'import "b.proto"; message A { B b = 1; }', "The import 'b.proto' was not found"),
        (P3 + "option java_package = 1;", "Invalid option java_package"),
        ("message A { int32 a = 1; }", "optional, required or repeated"),
    ],
)
def test_invalid_files_are_rejected_as_by_protoc(text: str, message: str, tmp_path: Path) -> None:
    assert run_protoc(tmp_path, text) is None
    with pytest.raises(InvalidSchemaError, match=re.escape(message)):
        parse("PROTOBUF", text)


def test_javas_lists_set_repeated_options() -> None:
    start = 'import "google/protobuf/descriptor.proto"; extend google.protobuf.FileOptions { repeated int32 a = 5000; }'
    listed, repeated = (f"{start} {options}" for options in ("option (a) = [1, 2];", "option (a) = 1; option (a) = 2;"))
    assert parse("PROTOBUF", listed).text == parse("PROTOBUF", repeated).text


@pytest.mark.slow
def test_long_runs_of_backslashes_are_parsed() -> None:
    literal = '"' + "\\" * 200_000 + '"'  # quadratic unescaping would take minutes
    text = f"option java_package = {literal}; message A {{ optional bytes a = 1 [default = {literal}]; }}"
    assert parse("PROTOBUF", text).text.count(literal) == 2


@pytest.mark.slow
def test_nesting_and_import_depth_are_limited() -> None:
    def chain(length: int) -> dict[str, str]:  # every file imports all later ones, so the paths are exponential
        return {str(i): P3 + "".join(f'import "{j}";' for j in range(i + 1, length)) for i in range(length)}

    parse("PROTOBUF", "message A {" * MAX_MESSAGE_DEPTH + "}" * MAX_MESSAGE_DEPTH)
    parse("PROTOBUF", 'import "0";', chain(MAX_REFERENCE_DEPTH))
    for text, references, message in [
        ("message A {" * (MAX_MESSAGE_DEPTH + 1), {}, "levels of nesting"),
        ("option (a) = " + "{ a " * 5000, {}, "levels of nesting"),
        ('import "0";', chain(MAX_REFERENCE_DEPTH + 1), "imports exceed the limit"),
        ('import "a";', {"a": 'import "b";', "b": 'import "a";'}, "circular"),
    ]:
        with pytest.raises(InvalidSchemaError, match=message):
            parse("PROTOBUF", text, references)


@pytest.mark.slow
@pytest.mark.parametrize("rounds", [150, pytest.param(2000, marks=pytest.mark.full)])
def test_damaged_files_are_rejected_or_have_a_stable_text(rounds: int) -> None:
    rng = random.Random(rounds)
    words = re.findall(r'"[^"\n]*"|\w+|\s+|.', EVERYTHING)
    serialized = parse("PROTOBUF", EVERYTHING).descriptor.SerializeToString()
    assert descriptor_pb2.FileDescriptorProto.FromString(serialized).package == "shop.v1"
    for _ in range(rounds):
        changed_words, changed_bytes = list(words), bytearray(serialized)
        changed_words[rng.randrange(len(words))] = rng.choice(words)
        changed_bytes[rng.randrange(len(serialized))] = rng.choice([rng.randrange(20), rng.randrange(256)])
        text = rng.choice(["".join(changed_words), base64.b64encode(changed_bytes).decode()])
        try:
            canonical = parse("PROTOBUF", text).text
        except InvalidSchemaError:
            continue
        assert parse("PROTOBUF", canonical).text == canonical
