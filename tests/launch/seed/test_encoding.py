"""Which encoded keys and values a seed keeps, warns of or refuses."""

from base64 import b64encode

import pytest

from blumfeld.launch.seed.encoding import SeedEncoder
from blumfeld.launch.seed.schemas import register_schemas
from blumfeld.launch.seed.seed_file import SeedError, apply_seed, read_seed
from blumfeld.schemas.registry_client import RegistryError
from blumfeld.schemas.wire_format import write_schema_id
from tests.helpers.schema_copies import stored_schema
from tests.helpers.simulated_kafka import simulated_kafka
from tests.schemas.memory_registry import MemoryRegistry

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


def encode_values(client, values, *, topic="t", copied=()):
    """Return the loaded values of a seed's second topic, and the warnings."""
    records = [{"value": value and value.decode()} for value in values]
    topics = {"_schemas": {"records": list(copied)}, topic: {"records": records}}
    seed, warnings = read_seed({"schemas": SCHEMAS, "topics": topics}), []
    _, loaded = SeedEncoder(client, seed, warnings.append).encode(seed.topics)
    return [record.value for record in loaded.records], warnings


@pytest.mark.slow
def test_each_record_is_kept_or_encoded_on_its_own(client):
    kept = [None, OTHER + b"\1", OLDER + b"\2", LATEST + b"\4"]
    values, warnings = encode_values(client, [*kept, b"3", b"4"], copied=[stored_schema("other", 4, '"boolean"')])
    assert values == [*kept, LATEST + b"\6", LATEST + b"\x08"]
    assert warnings == []


@pytest.mark.parametrize(
    ("topic", "values", "expected"),
    [
        ("t", [LATEST + b"\6", LATEST, OLDER], "keeps topics.t.records[1].value unchanged"),
        ("no-subject", [b"tea", OTHER, KEY], "has 2 value(s)"),
        ("no-subject", [b"tea", OTHER, KEY], "In records[1], the data has the schema ID 4, which does not belong"),
        ("no-subject", [UNKNOWN + b"abc", UNKNOWN + b"no integer"], "has 2 value(s)"),
    ],
)
def test_one_warning_covers_all_records_of_a_topic(client, topic, values, expected):
    loaded, (warning,) = encode_values(client, values, topic=topic)
    assert loaded == values
    assert expected in warning


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        (b"tea", "not valid JSON"),
        (OTHER + b"\1", "does not belong to the subject t-value"),
        (UNKNOWN + b"\1", "Use a new cluster"),
    ],
)
def test_a_refusal_names_the_record_and_its_cause(client, value, cause):
    with pytest.raises(ValueError, match=rf"topics\.t\.records\[1\]\.value: .*{cause}"):
        encode_values(client, [b"3", value], copied=[stored_schema("t-value", 5, '"null"')])


@pytest.mark.slow
def test_a_seed_writes_the_encoded_records():
    seed = read_seed({"schemas": {"orders-value": {"schema": '"int"'}}, "topics": {"orders": {"records": ["3"]}}})
    with simulated_kafka() as kafka:
        kafka.universe.run(apply_seed(kafka._cluster, seed, registry=MemoryRegistry('"int"')))
        assert [record.value for record in kafka.consume("orders")] == [write_schema_id(1) + b"\6"]


@pytest.mark.parametrize("truncated", [0, 1, 2])
def test_values_that_lose_precision_cause_one_warning(caplog, truncated):
    schema = '{"type": "long", "logicalType": "timestamp-millis"}'
    records = ['"2020-01-02T03:04:05.123Z"', *['"2020-01-02T03:04:05.123456Z"'] * truncated]
    seed = read_seed({"schemas": {"orders-value": {"schema": schema}}, "topics": {"orders": {"records": records}}})
    SeedEncoder(MemoryRegistry(schema), seed, pytest.fail).encode(seed.topics)
    assert len(caplog.messages) == bool(truncated)
    assert caplog.text.endswith(" more\n") == (truncated > 1)
