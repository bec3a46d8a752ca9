"""How `crash-test` encodes inputs that were exported with the schema IDs of another registry."""

import json
from base64 import b64encode
from types import SimpleNamespace
from uuid import UUID

import click
import pytest

from blumfeld.cli.servers.crash_test_formats import parse_records
from blumfeld.cli.servers.crash_test_setup import InputLine, encode_inputs
from blumfeld.schemas.wire_format import write_schema_id
from tests.helpers.simulated_kafka import simulated_kafka
from tests.registry.api import avro

SCHEMAS = [
    ("t-value", avro("cups", "size")),
    ("t-value", avro("cups")),
    ("t-key", '"string"'),
    ("refunds", avro("cups", name="Refund")),
    ("proto-value", 'syntax = "proto3"; message A { int32 n = 1; } message B { int32 n = 2; }'),
]
OLDER, LATEST, KEY, OTHER, PROTO, UNKNOWN = range(1, 7)


@pytest.fixture(scope="module")
def serde():
    with simulated_kafka(registry=True) as kafka:
        for subject, text in SCHEMAS:
            kafka.registry.register(subject, text)
        yield kafka.registry._serde


def encode(serde, fields, topic="t"):
    """Encode the same input twice, and return the second record."""
    lines = [InputLine(topic, record) for record in parse_records("f", json.dumps([fields] * 2).encode())]
    return encode_inputs(lines, SimpleNamespace(serde=serde, content_of=lambda *_: None))[1].message


def raw(schema_id, payload=b"\6"):
    return {"value_base64": b64encode(write_schema_id(schema_id) + payload).decode()}


def decoded(schema_id):
    return {"value": {"cups": 3}, "value_schema_id": schema_id} | raw(schema_id)


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize(
    ("fields", "sent_id", "warning"),
    [
        ({"value": {"cups": 3}}, LATEST, ""),
        (decoded(LATEST), LATEST, ""),
        (decoded(UNKNOWN), LATEST, "is unknown, so the value is encoded with version 2"),
        (decoded(UNKNOWN) | {"value": {"cups": 3, "size": 1}}, OLDER, "encoded with version 1"),
        (decoded(OLDER), LATEST, "does not match the data"),
        (decoded(KEY), LATEST, "belongs to another subject, so the value is encoded"),
        (decoded(OTHER), OTHER, "belongs to another subject, so the service may misread it"),
        (raw(OLDER, b"\6\2"), OLDER, ""),
        (raw(OTHER), OTHER, "belongs to another subject"),
        (raw(UNKNOWN), UNKNOWN, "is unknown, so the service may misread it"),
    ],
)
def test_the_id_that_is_sent(serde, capsys, fields, sent_id, warning):
    assert encode(serde, fields).value.startswith(write_schema_id(sent_id) + b"\6")
    errors = capsys.readouterr().err
    assert warning in errors
    assert errors.count("Warning") == bool(warning)


@pytest.mark.slow
def test_the_id_of_a_key_does_not_affect_the_value(serde):
    message = encode(serde, decoded(OTHER) | {"key": "a", "key_schema_id": UNKNOWN})
    assert message.key == write_schema_id(KEY) + b"\2a"
    assert message.value == write_schema_id(OTHER) + b"\6"


@pytest.mark.slow
@pytest.mark.parametrize("exported_id", [UNKNOWN, str(UUID(int=7))])
def test_an_unknown_id_in_a_header_is_replaced(serde, exported_id):
    headers = {"__value_schema_id": write_schema_id(exported_id).decode()}
    message = encode(serde, {"value": {"cups": 3}, "value_schema_id": exported_id, "headers": headers})
    assert serde.decode(message.value, "value", message.headers).value == {"cups": 3}
    assert bool(message.headers) == isinstance(exported_id, str)


def test_a_protobuf_value_keeps_its_message_type(serde):
    message = encode(serde, {"value": {"n": 3}, "value_schema_id": UNKNOWN, "value_message": "B"}, "proto")
    assert serde.decode(message.value).message == "B"


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize(
    ("topic", "fields", "error"),
    [
        ("t", decoded(UNKNOWN) | {"value": {"age": 3}}, f"does not match Avro schema {LATEST}"),
        ("t", raw(UNKNOWN) | {"value_schema_id": UNKNOWN}, f"has no schema {UNKNOWN}"),
        ("new", decoded(UNKNOWN), "add the subject new-value"),
        ("t", decoded(OLDER) | {"value": {"age": 3}}, f"does not match Avro schema {OLDER}"),
    ],
)
def test_an_input_that_no_schema_can_encode_is_refused(serde, topic, fields, error):
    with pytest.raises(click.BadParameter, match=error):
        encode(serde, fields, topic)


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize(
    ("topic", "schema_id", "warns"),
    [("t", KEY, False), ("t", OTHER, True), ("new", OTHER, True), ("new", UNKNOWN, False)],
)
def test_a_binary_key_is_kept_with_a_warning_if_it_has_the_id_of_another_subject(
    serde, capsys, topic, schema_id, warns
):
    key = write_schema_id(schema_id) + b"\0"
    assert encode(serde, {"value": None, "key_base64": b64encode(key).decode()}, topic).key == key
    assert ("the service may misread it" in capsys.readouterr().err) == warns
