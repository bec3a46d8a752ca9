"""Which schemas a copy of `_schemas` has, and which records refer to schemas."""

from blumfeld.client.producing import Message
from blumfeld.launch.seed.copied_schemas import SchemaUse, replay_schemas, schema_uses
from blumfeld.launch.seed.seed_file import read_seed
from blumfeld.schemas.wire_format import write_schema_id
from tests.helpers.schema_copies import stored_schema


def replay(*records):
    return replay_schemas(read_seed({"topics": {"_schemas": {"records": list(records)}}}).schemas_topic.records)


def test_every_version_is_found_by_its_id_and_its_guid():
    found = replay(
        "malformed",
        stored_schema("a", 1, '"int"'),
        stored_schema("a", 2, '"long"', version=2),
        stored_schema("b", 3, '"null"'),
    )
    for schema_id, text in (1, '"int"'), (2, '"long"'), (3, '"null"'):
        assert found[schema_id].content.text == text
        assert found[found[schema_id].guid] == found[schema_id]


def test_an_id_means_the_schema_of_the_default_context_if_that_has_one():
    found = replay(
        stored_schema("a", 1, '"int"'), stored_schema(":.eu:a", 1, '"long"'), stored_schema(":.eu:b", 2, '"null"')
    )
    assert found[1].subject == "a"
    assert found[2].subject == ":.eu:b"


def test_only_eight_bytes_without_a_header_may_be_an_integer():
    records = [
        Message(b"plain"),
        Message(write_schema_id(1) + b"abc", key=write_schema_id(2) + b"abcd"),
        Message(b"12345678", headers=[("__value_schema_id", write_schema_id(3))]),
    ]
    assert list(schema_uses(records)) == [
        SchemaUse(position=1, schema_id=1, may_be_integer=True),
        SchemaUse(position=1, schema_id=2, may_be_integer=False),
        SchemaUse(position=2, schema_id=3, may_be_integer=False),
    ]
