"""Which encoded keys and values a seed keeps, warns of or refuses."""

from base64 import b64encode

import pytest

from blumfeld.launch.seed.encoding import SeedEncoder
from blumfeld.launch.seed.schemas import register_schemas
from blumfeld.launch.seed.seed_file import SeedError, read_seed
from blumfeld.schemas.registry_client import RegistryError
from blumfeld.schemas.wire_format import write_schema_id
from tests.helpers.schema_copies import stored_schema
from tests.helpers.simulated_kafka import simulated_kafka

SCHEMAS = {
    "t-value": [{"schema": '"int"'}, {"schema": '"long"'}],
    "t-key": {"schema": '"string"'},
    "other": {"schema": '"boolean"'},
}
OLDER, LATEST, KEY, OTHER, UNKNOWN = map(write_schema_id, range(1, 6))


@pytest.fixture(scope="module")
def client():
    with simulated_kafka(registry=True) as kafka:
        register_schemas(kafka.registry._client, read_seed({"schemas": SCHEMAS}).schemas)
        yield kafka.registry._client


def outcome(client, field, data, *, topic="t", schemas=SCHEMAS, copied=(), header=None, is_clone=False):
    part = field.removesuffix("_base64")
    record = {"value": None, field: (data if field == part else b64encode(data)).decode()}
    if header:
        record["header_list"] = [{"name": f"__{part}_schema_id", "value_base64": b64encode(header).decode()}]
    topics = {topic: {"records": [record]}, "_schemas": {"records": list(copied)}}
    seed, warnings = read_seed({"schemas": schemas, "topics": topics}), []
    seed.has_reported_missing_schemas = is_clone
    try:
        (loaded,) = SeedEncoder(client, seed, warnings.append).encode(seed.topics)[0].records
    except ValueError as error:
        return "refused" if "has the schema ID" in str(error) else str(error)
    return ("kept" if getattr(loaded, part) == data else "encoded") + ", warned" * len(warnings)


@pytest.mark.parametrize(
    ("field", "data", "options", "expected"),
    [
        ("value", b"3", {}, "encoded"),
        ("value", LATEST + b"\6", {}, "kept"),
        ("value", OLDER + b"\6", {}, "kept"),
        ("value", LATEST, {}, "kept, warned"),  # the schema cannot decode it
        ("value_base64", LATEST, {}, "kept"),
        ("value", KEY + b"\0", {}, "refused"),
        ("value", UNKNOWN + b"\6", {}, "refused"),
        ("value", b"\6", {"header": LATEST}, "kept"),
        ("value", b"\6", {"header": OTHER}, "refused"),
        ("value_base64", LATEST + b"\xff\1", {}, "kept"),
        ("value_base64", OTHER + b"\1", {}, "kept, warned"),
        ("value_base64", b"\xff", {}, "kept"),
        ("key", KEY + b"\2a", {}, "kept"),
        ("key", LATEST + b"\2a", {}, "encoded, warned"),
        ("value", LATEST + b"\6", {"schemas": {}}, "kept"),
        ("value", OTHER + b"\1", {"schemas": {}}, "kept, warned"),
        ("value", UNKNOWN + b"\6", {"topic": "no-subject"}, "kept, warned"),
        ("value", UNKNOWN + b"\6", {"schemas": {}, "is_clone": True}, "kept"),
        (
            "value",
            OTHER,
            {"schemas": {}, "is_clone": True, "copied": [stored_schema("t", 4, '"null"')]},
            "kept, warned",
        ),
        ("key", UNKNOWN + b"abc", {"topic": "no-subject"}, "kept"),  # it may be a 64-bit integer
        ("key", KEY + b"\4ab", {"topic": "no-subject"}, "kept, warned"),
        ("value", OTHER + b"\1", {"copied": [stored_schema("other", 4, '"boolean"')]}, "kept"),
        ("value", LATEST + b"\1", {"copied": [stored_schema("t-value", 2, '"boolean"')]}, "refused"),
        ("value_base64", UNKNOWN, {"copied": [stored_schema("t-value", 5, '"null"')]}, "kept, warned"),
    ],
)
def test_encoded_data(client, field, data, options, expected):
    assert outcome(client, field, data, **options) == expected


@pytest.mark.parametrize(("subject", "expected"), [("t-value", "kept"), ("other", "refused")])
def test_a_guid_in_a_header(client, subject, expected):
    assert outcome(client, "value", b"\1", header=write_schema_id(client.version(subject).guid)) == expected


def test_a_failing_registry_stops_only_a_seed_that_has_schemas(client, monkeypatch):
    def fail(*_, **__):
        raise RegistryError("unreachable")

    monkeypatch.setattr(client, "request", fail)
    assert outcome(client, "value", LATEST, schemas={}) == "kept, warned"
    assert outcome(client, "value", LATEST) == "unreachable"


def test_a_decoded_export_is_refused_with_advice_for_seeds():
    with pytest.raises(SeedError, match="consume --json --no-registry"):
        read_seed({"topics": {"t": {"records": [{"value": 3, "value_schema_id": 1}]}}})
