"""Tests of the Protobuf schemas that Kafka Connect and Java clients send, although protoc rejects them."""

from __future__ import annotations

import base64

import pytest
from confluent_kafka.schema_registry.confluent import meta_pb2
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from blumfeld.schemas.codecs.codec import create_codec
from blumfeld.schemas.parsing import InvalidSchemaError, parse

P3 = 'syntax = "proto3"; '
SMALLINT = """message Row {
  int32 age = 1 [(confluent.field_meta) = {
    params: [{key: "connect.type", value: "int16"}], doc: "Größe"
  }];
}"""
GOGO = 'import "gogoproto/gogo.proto"; message Row { string vin = 1 [(gogoproto.customname) = "VIN"]; }'
ENTRY = "message %s { option map_entry = true; string key = 1; bool value = 2; }"
SCHEMAS = {
    "meta without an import": (SMALLINT, {"age": 12}, b"\x08\x0c"),
    "undefined option": (GOGO, {"vin": "W"}, b"\n\1W"),
    "upper-case columns": (
        "message Row { int32 ZIP_CODE = 1; int32 ZIPCODE = 2; }",
        {"ZIP_CODE": 1, "ZIPCODE": 2},
        b"\x08\1\x10\2",
    ),
    "camel-case column": ("message Row { int32 userId = 1; int32 user_id = 2; }", {"userId": 1}, b"\x08\1"),
    "lower-case entry": (
        f"message Row {{ repeated flagsEntry flags = 1; {ENTRY % 'flagsEntry'} }}",
        {"flags": {"a": True}},
        b"\n\5\n\1a\x10\1",
    ),
    "lower-case entry before a message": (
        f"message Row {{ repeated flagsEntry flags = 1; {ENTRY % 'flagsEntry'} message Step {{}} }}",
        {"flags": {"a": True}},
        b"\n\5\n\1a\x10\1",
    ),
}


def served_descriptor(text):
    return descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(parse("PROTOBUF", text).render("serialized")))


@pytest.mark.parametrize(("body", "value", "payload"), SCHEMAS.values(), ids=SCHEMAS)
def test_a_schema_is_stored_served_and_used(body, value, payload):
    schema, normalized = parse("PROTOBUF", P3 + body), parse("PROTOBUF", P3 + body, normalize=True)
    assert parse("PROTOBUF", schema.text).text == schema.text
    assert parse("PROTOBUF", schema.text, normalize=True).text == normalized.text
    assert schema.incompatibilities(normalized) == []
    for text in (P3 + body, schema.text, schema.render("serialized")):
        codec = create_codec("PROTOBUF", text)
        assert (codec.encode(value), codec.decode(payload)) == (payload, value)
    importer = create_codec("PROTOBUF", P3 + 'import "row"; message Outer { Row row = 1; }', {"row": P3 + body})
    assert importer.encode({"row": value})[2:] == payload

    pool = descriptor_pool.DescriptorPool()  # as in confluent-kafka's deserializer
    for module in (descriptor_pb2, meta_pb2):
        pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    pool.Add(served_descriptor(P3 + body))
    row = message_factory.GetMessageClass(pool.FindMessageTypeByName("Row")).FromString(payload)
    assert {field.name for field, _ in row.ListFields()} == set(value)


@pytest.mark.slow
def test_connects_options_are_the_same_with_and_without_their_import():
    schema = parse("PROTOBUF", P3 + SMALLINT)
    assert schema.text == parse("PROTOBUF", P3 + 'import "confluent/meta.proto";' + SMALLINT).text
    assert schema.text == parse("PROTOBUF", schema.render("serialized")).text
    meta = served_descriptor(P3 + SMALLINT).message_type[0].field[0].options.Extensions[meta_pb2.field_meta]
    assert (meta.doc, dict(meta.params)) == ("Größe", {"connect.type": "int16"})
    with pytest.raises(InvalidSchemaError, match=r"Invalid option \(confluent.field_meta\)"):
        parse("PROTOBUF", P3 + SMALLINT.replace("doc", "dock"))


def test_undefined_options_are_kept_wherever_they_appear():
    text = """import "missing.proto"; option (o.file) = -1.5; option php_generic_services = true;
        message A { option (o.message).a.(o.b) = X; extensions 9 [(o.range) = 1];
          map<string, A> m = 1 [(o.map) = "é\\n", deprecated = true];
          oneof o { option (o.oneof) = "\\377"; int32 a = 2 [(o.field) = [1, 2]]; } }
        enum E { option (o.enum) = {}; Z = 0 [(o.value) = true]; }
        service S { option (o.service) = 1; rpc Get (A) returns (A) { option (o.method) = { get: "/a" }; } }"""
    printed = parse("PROTOBUF", text).text
    for part in (
        *('import "missing.proto";', "(o.file) = -1.5", "php_generic_services = true", "(o.message).a.(o.b) = X"),
        *("(o.range) = 1", '(o.map) = "é\\n"', '(o.oneof) = "\\377"', "(o.field) = [1, 2]", "(o.enum) = {}"),
        *("(o.value) = true", "(o.service) = 1", '(o.method) = { get: "/a" }'),
    ):
        assert printed.count(part) == 1, part
    assert parse("PROTOBUF", printed).text == printed


def test_the_layout_of_an_undefined_option_does_not_change_the_schema():
    values = "{a:1;b<c:'x' 'y'>[p.q]:[{},{}]}", '{\n  a: 1,\n  b: {\n c: "xy"\n },\n [p.q]: [ {}, {} ]\n}'
    texts = {parse("PROTOBUF", f"option (o) = {value};").text for value in values}
    assert texts == {'syntax = "proto2";\n\noption (o) = { a: 1, b: { c: "xy" }, [p.q]: [{}, {}] };\n'}
    orders = "option (a) = 1; option (b) = 2;", "option (b) = 2; option (a) = 1;"
    assert len({parse("PROTOBUF", text, normalize=True).text for text in orders}) == 1


def test_a_public_import_after_a_missing_one_stays_public():
    references = {"c": P3 + "message C {}", "b": P3 + 'import "missing"; import public "c";'}
    assert create_codec("PROTOBUF", P3 + 'import "b"; message A { C c = 1; }', references).encode({"c": {}}) == b"\n\0"
    served = served_descriptor(P3 + 'import "missing"; import public "google/protobuf/any.proto";')
    assert (served.dependency, served.public_dependency) == (["google/protobuf/any.proto"], [0])


@pytest.mark.parametrize(
    ("field", "entry"), [("flags", "flagsEntry"), ("jobFlags", "jobFlagsEntry"), ("JOB_FLAGS", "JobFlagsEntry")]
)
def test_javas_entry_names_find_the_schema_with_the_map(field, entry):
    java = P3 + f"message Job {{ repeated {entry} {field} = 1; {ENTRY % entry} }}"
    assert (
        parse("PROTOBUF", java).text == parse("PROTOBUF", P3 + f"message Job {{ map<string, bool> {field} = 1; }}").text
    )
