"""Tests the assertions with realistic events, and the ways in which a negative assertion could pass wrongly."""

import enum
import json
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from unittest.mock import ANY
from uuid import UUID, uuid4

import pydantic
import pytest
from confluent_kafka.schema_registry import (
    SchemaRegistryClient,
    header_schema_id_serializer,
    record_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from dirty_equals import (
    Contains,
    FunctionCheck,
    IsApprox,
    IsFloatNan,
    IsInt,
    IsNow,
    IsOneOf,
    IsPartialDict,
    IsPositive,
    IsStr,
    IsUUID,
)
from google.protobuf.api_pb2 import Api, Method

from blumfeld.testing import Kafka, RegistryError, assertions
from blumfeld.testing.failure_report import describe
from tests.helpers.simulated_kafka import SimulatedKafka, simulated_kafka

NOON = datetime(2024, 5, 1, 12, tzinfo=UTC)
LINE = {
    "type": "record",
    "name": "Line",
    "fields": [{"name": "sku", "type": "string"}, {"name": "kg", "type": "float"}],
}
ORDER = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "string"},
        {"name": "placed_at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "lines", "type": ["null", {"type": "array", "items": LINE}]},
        {"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["NEW", "PAID"]}, "default": "NEW"},
    ],
}
PROTO = """syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/any.proto";
message Order { string id = 1; google.protobuf.Timestamp placed_at = 2; string total = 3; repeated Line lines = 4;
  Status status = 5; map<int32, int64> stock = 6; optional int32 tip = 7; google.protobuf.Any extra = 8; }
message Line { string sku = 1; float kg = 2; }
enum Status { NEW = 0; PAID = 1; }"""
JSON_SCHEMA = {
    "title": "Order",
    "type": "object",
    "properties": {name: {} for name in ("placed_at", "lines", "status")}
    | {"id": {"anyOf": [{"type": "string"}, {"type": "null"}]}, "total": {"type": "number"}},
    "required": ["id", "total"],
}


class Status(enum.Enum):
    NEW = "NEW"


@dataclass
class Line:
    sku: str
    kg: float


@dataclass
class Order:
    id: UUID
    placed_at: datetime
    total: Decimal
    lines: list[Line]
    status: Status = Status.NEW


class OrderModel(pydantic.BaseModel):
    id: UUID
    placed_at: datetime = pydantic.Field(serialization_alias="placedAt")
    total: Decimal
    lines: list[Line]
    status: Status = Status.NEW


@pytest.fixture(scope="module")
def client():
    with simulated_kafka(registry=True) as kafka:
        yield kafka


@pytest.fixture
def plain(client):
    """A client without a schema registry."""
    return SimulatedKafka(client.universe, client.bootstrap_servers)


@pytest.fixture
def topic(plain):
    return plain.topic()


def send(client, serializer_class, schema, value, topic=None, **conf):
    """Produce a value with one of confluent-kafka's serializers, and return the topic."""
    topic, headers = topic or client.topic(), []
    with SchemaRegistryClient(client.registry.confluent) as registry:
        if serializer_class is ProtobufSerializer:
            serializer = serializer_class(schema, registry, conf)
        else:
            serializer = serializer_class(schema_registry_client=registry, schema_str=json.dumps(schema), conf=conf)
        data = serializer(value, SerializationContext(topic, MessageField.VALUE, headers))
    client.produce(topic, data, key="k", headers=headers)
    return topic


def avro_order(**changes):
    return {"id": "o-1", "placed_at": NOON, "total": Decimal("19.90"), "lines": None, "status": "NEW"} | changes


def assert_unproved(client, topic, reason, *value, **options):
    with pytest.raises(AssertionError, match=f"(?s)cannot prove .*{reason}"):
        client.assert_not_produced(topic, *value, timeout=0, **options)
    with pytest.raises(AssertionError, match=f"(?s)cannot prove .*{reason}"):
        client.assert_produced(topic, *value, times=0, **options)


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("schema", [None, ORDER, PROTO, JSON_SCHEMA], ids=["json", "avro", "protobuf", "json schema"])
def test_objects_and_matchers_work_in_every_format(client, schema):
    topic, now = client.topic(), datetime.now(UTC)
    if schema:
        client.registry.register(f"{topic}-value", schema)
    order = Order(uuid4(), now, Decimal("19.90"), [Line("tea", 0.1)])
    model = OrderModel(**vars(order))
    client.produce(topic, order, model, key=order.id, headers={"at": now})
    line = {"sku": IsStr(regex="t.*"), "kg": pytest.approx(0.1)}
    recent = IsNow(delta=600)
    loose = {"id": IsUUID, "placed_at": recent, "total": pytest.approx(Decimal("19.9")), "lines": [line], "status": ANY}
    for expected in (order, model, loose, IsPartialDict(total=Decimal("19.9")), Order(ANY, ANY, ANY, [ANY])):
        client.assert_produced(topic, expected, key=order.id, headers={"at": recent}, times=2, timeout=0)
    client.assert_produced(topic, {"lines": [{"kg": 0.1}], "status": "NEW"}, key=IsUUID, partial=True, times=2)
    found = client.assert_produced(topic, lambda event: event["status"] == "NEW", decode=True, times=2)
    assert found[0].value["id"] == str(order.id)
    for other in ({"total": Decimal("19.91")}, {"id": ~IsStr()}, {"placed_at": now + timedelta(seconds=1)}):
        client.assert_not_produced(topic, other, partial=True, timeout=0)
    if schema:
        assert_unproved(client, topic, "did you mean total", {"totl": 1}, partial=True)
        assert_unproved(client, topic, "did you mean total", IsPartialDict(totl=1))


def verdict(client, topic, expected):
    """Return True for a match, False for a proved absence, and None if both assertions fail."""
    passed = []
    for result, assertion in ((True, client.assert_produced), (False, client.assert_not_produced)):
        with suppress(AssertionError):
            assertion(topic, expected, partial=True, timeout=0)
            passed.append(result)
    assert len(passed) < 2
    return passed[0] if passed else None


@pytest.mark.slow
@pytest.mark.parametrize("schema", [None, ORDER, PROTO, JSON_SCHEMA], ids=["json", "avro", "protobuf", "json schema"])
def test_a_negated_matcher_has_the_opposite_verdict(client, schema):
    topic, order = client.topic(), Order(uuid4(), datetime.now(UTC), Decimal("7.50"), [])
    if schema:
        client.registry.register(f"{topic}-value", schema)
    client.produce(topic, order, key="7")
    for name, matcher, is_match in [
        ("total", IsPositive(), True),
        ("total", IsOneOf(Decimal(8)), False),
        ("placed_at", IsNow(delta=600, tz=UTC), True),
        ("placed_at", IsNow(delta=600), True),
        ("id", IsOneOf(order.id, uuid4()), True),
        ("id", IsOneOf(uuid4()), False),
        ("id", IsStr(), True),
    ]:
        assert verdict(client, topic, {name: matcher}) is is_match, name
        assert verdict(client, topic, {name: ~matcher}) is (not is_match), name
    client.assert_produced(topic, key=IsPositive(), timeout=0)
    client.assert_not_produced(topic, key=~IsPositive(), timeout=0)


@pytest.mark.quick_sample(one_in=30)
@pytest.mark.parametrize(
    ("stored", "expected", "result"),
    [
        ("7.50", 7.5, None),
        ("7.50", 7.6, False),
        ("7.50", "7.5", False),
        (7.5, "7.50", None),
        ("2", 2, False),
        (2, "2", False),
        ("02", 2, False),
        ("1", True, False),
        ("1714564800000", NOON, None),
        (1714564800 * 10**9, NOON, None),
        (1714564800000, NOON.isoformat(), None),
        (NOON, 1714564800000, None),
        ("2", IsPositive(), None),
        ("2", IsStr(), True),
        (2, IsStr(), False),
        (UUID(int=7).hex, IsStr(min_length=36), False),
        (2, IsInt(), True),
        (2, IsOneOf("1", "2"), None),
        ("7.50", IsApprox(7.4, delta=0.2), None),
        (1714564800000, IsOneOf(NOON), None),
        (NOON.replace(tzinfo=None), IsOneOf(NOON), None),
        (NOON.time(), IsOneOf(NOON.time()), True),
        (NOON, FunctionCheck(lambda at: at.year == 2024), True),
        ("tea", FunctionCheck(lambda at: at.year == 2024), None),
        ([0.1], Contains(Decimal("0.1")), True),
        ([UUID(int=7)], Contains(UUID(int=7)), True),
        (["7.50"], Contains(~IsPositive()), False),
        (["7.50", "-1.00"], Contains(~IsPositive()), True),
        ([UUID(int=7), NOON], IsOneOf([str(UUID(int=7)), NOON]), True),
    ],
)
def test_forms_and_possible_meanings_of_a_json_field(client, stored, expected, result):
    client.produce(topic := client.topic(), {"field": stored})
    assert verdict(client, topic, {"field": expected}) is result
    if hasattr(expected, "equals"):
        assert verdict(client, topic, {"field": ~expected}) is (None if result is None else not result)


@pytest.mark.slow
def test_a_field_predicate_receives_the_type_of_its_format(client):
    proto = 'syntax = "proto3"; message M { int64 n = 1; bytes b = 2; optional int32 tip = 3; }'
    order = avro_order(lines=[])
    for schema, value, expected in [
        (None, order, {"placed_at": NOON.isoformat(), "total": "19.90"}),
        (ORDER, order, {"placed_at": NOON, "total": Decimal("19.90"), "status": "NEW"}),
        (PROTO, order, {"placed_at": "2024-05-01T12:00:00Z", "status": "NEW"}),
        (proto, {"n": 2**60, "b": "dGVh"}, {"n": 2**60, "b": b"tea", "tip": None}),
    ]:
        topic, seen = client.topic(), []
        if schema:
            client.registry.register(f"{topic}-value", schema)
        client.produce(topic, value)
        client.assert_not_produced(topic, dict.fromkeys(expected, seen.append), partial=True, timeout=0)
        assert seen[: len(expected)] == list(expected.values())


@pytest.mark.slow
def test_avro_defaults_and_missing_fields(client):
    topic = send(client, AvroSerializer, ORDER, avro_order(), **{"schema.id.serializer": header_schema_id_serializer})
    client.assert_produced(topic, {"id": ANY, "placed_at": NOON.isoformat(), "total": 19.9}, times=1, timeout=0)
    assert_unproved(client, topic, "value.placed_at: Order requires this field", {"id": "o-1"})
    with pytest.raises(AssertionError, match=r"expected None, found .*; an omitted field must have its default"):
        client.assert_produced(
            send(client, AvroSerializer, ORDER, avro_order(lines=[])),
            dict.fromkeys(["id", "placed_at", "total"], ANY),
            timeout=0,
        )
    assert_unproved(client, topic, "one of NEW, PAID", avro_order(status="new"))
    assert_unproved(client, topic, "did you mean sku", avro_order(lines=[{"skus": ANY, "kg": 1}]))


@pytest.mark.slow
def test_avro_union_branches_with_the_same_fields_differ(client):
    fields = [{"name": "door", "type": "string"}]
    union = ["null", *({"type": "record", "name": name, "fields": fields} for name in ("Locked", "Unlocked"))]
    history = {"type": "array", "items": ["Locked", "Unlocked", "Status"]}
    parts = {"status": ORDER["fields"][-1]["type"], "change": union, "history": history}
    schema = {"type": "record", "name": "house.Event", "fields": [{"name": n, "type": t} for n, t in parts.items()]}
    client.registry.register(f"{(topic := client.topic())}-value", schema)
    front = {"door": "front"}
    event = {"status": "NEW", "change": {"house.Unlocked": front}, "history": [{"house.Locked": front}, "PAID"]}
    client.produce(topic, event, {"status": "NEW", "change": None, "history": []})
    for same in (event, {"change": front}, {"change": {"house.Unlocked": ANY}}):
        client.assert_produced(topic, same, partial=True, times=1, timeout=0)
    for other in ({"change": {"house.Locked": ANY}}, {"history": [{"house.Unlocked": front}, "PAID"]}):
        client.assert_not_produced(topic, other, partial=True, timeout=0)
    with pytest.raises(AssertionError, match=r"expected the union branch house\.Locked, found house\.Unlocked"):
        client.assert_produced(topic, event | {"change": {"house.Locked": front}}, timeout=0)


def test_avro_scalar_branches_and_decimal_defaults(client):
    money = {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2}
    count = {"name": "count", "type": ["int", "long", {"type": "map", "values": "int"}]}
    schema = {"type": "record", "name": "Tally", "fields": [count, {"name": "fee", "type": money, "default": "2"}]}
    client.registry.register(f"{(topic := client.topic())}-value", schema)
    client.produce(topic, {"count": {"long": 5}}, '{"count": 6, "fee": 987654321098765.43}')
    for same in ({"count": {"long": 5}}, {"count": 5, "fee": "0.50"}, '{"count": 6, "fee": 987654321098765.43}'):
        client.assert_produced(topic, same, times=1, timeout=0)
    for other in ({"count": {"map": {"long": 5}}}, {"count": {"long": 6}}, {"fee": Decimal("987654321098765.40")}):
        client.assert_not_produced(topic, other, partial=True, timeout=0)
    assert_unproved(client, topic, "could name the union branch int", {"count": {"int": 6}}, partial=True)


@pytest.mark.slow
def test_a_decoded_avro_record_keeps_its_branch(client):
    fields = [{"name": "door", "type": "string"}]
    union = [{"type": "record", "name": name, "fields": fields} for name in ("Locked", "Unlocked")]
    client.registry.register(f"{(topic := client.topic())}-value", union)
    with pytest.raises(ValueError, match="fits the union branches Locked and Unlocked"):
        client.produce(topic, {"door": "front"})
    client.produce(topic, {"Unlocked": {"door": "front"}})
    client.produce(topic, client.consume(topic, decode=True)[0].value)
    client.assert_produced(topic, {"Unlocked": {"door": "front"}}, times=2, timeout=0)
    with pytest.raises(AssertionError, match=r"value \{'Unlocked': \{'door'"):
        client.assert_produced(topic, {"Locked": {"door": "front"}}, timeout=0)


def test_the_failure_report_decodes_records(kafka, client):
    with Kafka(kafka.bootstrap_servers, registry=client.registry) as own:
        send(own, AvroSerializer, ORDER, avro_order())
        assert "'total': Decimal('19.90')" in describe(own, None)
        own.registry = f"{client.registry.url}/wrong/path"
        assert "(not decoded: The schema registry" in describe(own, None)


@pytest.mark.slow
def test_an_empty_topic_still_checks_the_expected_value(client):
    topic = client.topic()
    client.registry.register(f"{topic}-value", ORDER)
    client.registry.register(f"{topic}-key", '"int"')
    client.assert_not_produced(topic, avro_order(), key=7, timeout=0)
    assert_unproved(client, topic, "did you mean id", {"idd": "o-1"}, partial=True)
    assert_unproved(client, topic, "expected key fits none", key="seven")


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(time, "tzset"), reason="needs time.tzset")
def test_a_naive_datetime_matches_what_either_serializer_wrote(client, monkeypatch):
    order = avro_order(placed_at=NOON.replace(tzinfo=None))
    try:
        monkeypatch.setenv("TZ", "EST5")
        time.tzset()
        topic = send(client, AvroSerializer, ORDER, order)
        client.produce(topic, order)
        assert len({record.value for record in client.assert_produced(topic, order, times=2, timeout=0)}) == 2
    finally:
        monkeypatch.undo()
        time.tzset()


@pytest.mark.slow
def test_other_event_types_do_not_match(client):
    by_record = {"subject.name.strategy": record_subject_name_strategy}
    topic = send(client, AvroSerializer, ORDER, avro_order(), **by_record)
    send(client, AvroSerializer, LINE, {"sku": "tea", "kg": 1}, **by_record)
    client.produce(topic, None, b"plain")
    client.assert_not_produced(topic, {"sku": "tea", "kg": 1}, timeout=0)
    client.assert_produced(topic, avro_order(), times=1)


@pytest.mark.slow
def test_protobuf_defaults_spellings_and_generated_messages(client):
    api = Api(name="shop", methods=[Method(name="order", request_type_url="t")])
    topic = send(client, ProtobufSerializer, Api, api)
    method = {"name": ANY, "requestTypeUrl": "t", "request_streaming": False}
    for expected in (api, {"name": "shop", "version": "", "methods": [method], "syntax": 0}):
        client.assert_produced(topic, expected, times=1, timeout=0)
    client.assert_not_produced(topic, {"methods": [{"request_streaming": True}]}, partial=True, timeout=0)
    client.produce(plain := client.topic(), api.SerializeToString())
    client.assert_produced(plain, api, times=1, timeout=0)


def test_protobuf_maps_presence_and_any(client):
    client.registry.register(f"{(topic := client.topic())}-value", PROTO)
    extra = {"@type": "type.googleapis.com/Line", "sku": "tea"}
    client.produce(topic, {"stock": {1: 0, 2: 2**60}, "extra": extra})
    expected = {"stock": {1: 0, 2: str(2**60)}, "extra": extra | {"sku": ANY, "kg": 0}, "tip": None}
    client.assert_produced(topic, expected, times=1, timeout=0)
    client.assert_not_produced(topic, {"tip": 0}, partial=True, timeout=0)
    assert_unproved(client, topic, "Use one of NEW, PAID", {"status": "PAYED"}, partial=True)
    assert_unproved(client, topic, "not a boolean", {"tip": False}, partial=True)


@pytest.mark.slow
def test_protobuf_raw_forms(client):
    client.registry.register(f"{(topic := client.topic())}-value", PROTO)
    method = Method(name="order")  # the schema does not define this type
    extra = {"type_url": "x.io/google.protobuf.Method", "value": method.SerializeToString()}
    client.produce(topic, order := {"placed_at": {"seconds": 2**62}, "extra": extra})
    for expected in (
        order,
        order | {"extra": extra | {"value": ANY}},
        order | {"extra": {"@type": extra["type_url"], "name": "order"}},
    ):
        client.assert_produced(topic, expected, times=1, timeout=0)
    client.assert_produced(topic, {"extra": {"type_url": extra["type_url"]}}, partial=True, times=1, timeout=0)
    for other in ({"extra": extra | {"value": b""}}, {"placed_at": {"seconds": 2**61}}, {"placed_at": NOON}):
        client.assert_not_produced(topic, order | other, timeout=0)


@pytest.mark.slow
def test_matchers_for_containers_and_special_values(client):
    schema = (
        'syntax = "proto2"; message M { optional double d = 1; optional int32 n = 2 [default = 5]; repeated M m = 3; }'
    )
    client.registry.register(f"{(topic := client.topic())}-value", schema)
    client.produce(topic, {"d": float("nan"), "m": [{"d": 1.5}]})
    for expected in ({"d": IsFloatNan}, {"d": float("nan")}, {"n": 5}, {"m": Contains({"d": 1.5})}):
        client.assert_produced(topic, expected, partial=True, times=1, timeout=0)
    client.registry.register(
        f"{(topic := client.topic())}-value", {"type": "array", "items": ORDER["fields"][2]["type"]}
    )
    client.produce(topic, [Decimal("19.99")])
    for expected in (pytest.approx([19.99]), Contains(19.99), [pytest.approx(20, abs=0.1)]):
        client.assert_produced(topic, expected, times=1, timeout=0)


def test_a_record_that_violates_its_json_schema_is_still_found(client):
    topic = send(client, JSONSerializer, JSON_SCHEMA, {"id": "o-1", "total": "much"}, validate=False)
    client.assert_produced(topic, {"id": "o-1", "total": "much"}, times=1, timeout=0)
    assert_unproved(client, topic, "'total' is a required property", {"id": "o-1"})


def test_json_schema_spelling_follows_references_and_spares_maps(client):
    properties = {"lines": {"items": {"$ref": "#/definitions/line"}}, "tags": {"type": "object"}}
    schema = {"type": "object", "properties": properties, "definitions": {"line": {"properties": {"count": {}}}}}
    client.registry.register(f"{(topic := client.topic())}-value", schema)
    client.assert_not_produced(topic, {"tags": {"line": "a"}}, timeout=0)
    assert_unproved(client, topic, r"lines\[0\].counts: .* did you mean count", {"lines": [{"counts": 1}]})


@pytest.mark.slow
def test_undecodable_records_cannot_be_ruled_out(client):
    topic = send(client, AvroSerializer, ORDER, avro_order())
    client.produce(topic, client.consume(topic)[0].value[:-2], key="broken")
    assert_unproved(client, topic, "does not match Avro schema", avro_order(id="o-2"))
    assert_unproved(client, topic, "cannot be decoded", lambda order: order["id"] == "o-2")
    with pytest.raises(AssertionError, match=r"cannot prove .* only one record"):
        client.assert_produced(topic, avro_order(), times=1, quiet=0.01)
    client.assert_produced(topic, avro_order(), key="k", times=1)
    client.assert_not_produced(topic, b"other bytes", timeout=0)


@pytest.mark.slow
def test_a_missing_or_unreachable_registry_proves_nothing(client, plain):
    topic = send(client, AvroSerializer, ORDER, avro_order())
    assert_unproved(plain, topic, "requires a schema registry", {"id": "o-1"}, partial=True)
    plain.assert_not_produced(topic, lambda data: b"o-2" in data, timeout=0)
    assert_unproved(plain, topic, "requires a schema registry", lambda order: order["id"] == "o-1", decode=True)
    plain.registry = f"{client.registry.url}/wrong/path"
    with pytest.raises(RegistryError, match="registry"):
        plain.assert_not_produced(topic, avro_order(), timeout=0)


def test_plain_json_scalars(plain, topic):
    text = '{"paid": true, "ratio": NaN, "wei": 40.000000000000000001, "fee": "0.50", "at": "2024-05-01T12:00:00Z", '
    plain.produce(topic, text + '"ms": 1714564800000}')
    for same in ({"ratio": float("nan")}, {"wei": Decimal("40.000000000000000001")}, {"fee": Decimal("0.5")}):
        plain.assert_produced(topic, same | {"at": NOON}, partial=True, timeout=0)
    for other in ({"paid": 1}, {"wei": Decimal(40)}, {"ms": NOON + timedelta(hours=1)}):
        plain.assert_not_produced(topic, other, partial=True, timeout=0)
    assert_unproved(plain, topic, "time zone", {"at": NOON.replace(tzinfo=None)}, partial=True)
    assert_unproved(plain, topic, "as a number", {"ms": NOON}, partial=True)
    assert_unproved(plain, topic, "is a string", {"fee": pytest.approx(0.5000001)}, partial=True)


@pytest.mark.parametrize("never_equal", [object(), {4}, timedelta(1), str])
def test_a_value_that_could_never_match_is_rejected(plain, topic, never_equal):
    with pytest.raises(TypeError, match=r"value\.table: cannot compare"):
        plain.assert_not_produced(topic, {"table": never_equal})


def test_plain_json_is_decoded_on_request(plain, topic):
    plain.produce(topic, {"table": 4}, "tea", None, key="42")
    decoded = [(record.key, record.value) for record in plain.consume(topic, decode=True)]
    assert decoded == [(b"42", {"table": 4}), (b"42", b"tea"), (b"42", None)]
    plain.assert_produced(topic, lambda bill: bill["table"] == 4, decode=True, times=1)
    with pytest.raises(TypeError, match=r"(?s)while checking the record 0:0.*unless decode=True"):
        plain.assert_not_produced(topic, lambda bill: bill["table"] == 4)


def test_only_times_zero_accepts_a_topic_that_was_never_created(plain, topic):
    dead_letters = f"{topic}.DLT"
    for options in ({}, {"read_committed": True}, {"timeout": 0.01}):
        assert plain.assert_produced(dead_letters, times=0, **options) == []
    with pytest.raises(AssertionError, match=f"did you mean {topic}"):
        plain.assert_not_produced(dead_letters, timeout=0)
    with pytest.raises(AssertionError, match=f"did you mean {topic}"):
        plain.assert_produced(dead_letters, times=1, timeout=0)


@pytest.mark.slow
def test_a_commit_whose_markers_are_late_hides_nothing(plain, topic, monkeypatch):
    with plain.transaction() as transaction:
        transaction.produce(topic, "tea")
        (ongoing,) = [each for each in plain.transactions() if each.name == transaction.transactional_id]

        def listings():  # the markers of a single broker cannot be delayed, so the commit happens at the third listing
            yield from [[replace(ongoing, state="PrepareCommit")]] * 2
            monkeypatch.undo()
            transaction.commit()
            yield plain.transactions()

        monkeypatch.setattr(plain, "transactions", listings().__next__)
        with pytest.raises(AssertionError, match="has one record"):
            plain.assert_not_produced(topic, "tea", read_committed=True, timeout=0)


def test_a_transaction_that_ends_during_the_assertion_hides_nothing(plain, topic, monkeypatch):
    read_hidden = assertions._Search._read_hidden
    with plain.transaction() as blocking:
        blocking.produce(topic, "soup")
        plain.produce(topic, "tea")
        monkeypatch.setattr(
            assertions._Search, "_read_hidden", lambda search: (blocking.abort(), read_hidden(search))[1]
        )
        with pytest.raises(AssertionError, match="has one record"):
            plain.assert_not_produced(topic, "tea", read_committed=True, timeout=0)


def test_a_failure_shows_the_differences_from_the_closest_record(plain, topic):
    order = {"note": "x" * 900 + "a", "lines": [{"sku": "tea", "count": 2}]}
    plain.produce(topic, order | {"paid": True}, {"other": 1}, None, key="k")
    with pytest.raises(AssertionError) as failure:
        plain.assert_produced(
            topic, {"note": "x" * 900 + "b", "lines": [{"sku": "tea", "count": "2"}]}, key="j", timeout=0
        )
    assert str(failure.value).splitlines()[-5:] == [
        "the closest record, 0:0, differs in:",
        "  key: expected b'j', found b'k'",
        f"  value.note: differs at index 900: expected …'{'x' * 40}b', found …'{'x' * 40}a'",
        "  value.lines[0].count: expected '2' (a string), found 2 (a number)",
        "  value.paid: found True, but the expected value has no such field (partial=True ignores it)",
    ]


def test_a_failure_names_aborted_matches(plain, topic):
    with plain.transaction() as transaction:
        transaction.produce(topic, "tea")
        transaction.abort()
    with pytest.raises(AssertionError, match="with read_committed=True: 0:0"):
        plain.assert_not_produced(topic, "tea")
    with pytest.raises(AssertionError, match="read_committed=True excludes matching records"):
        plain.assert_produced(topic, "tea", read_committed=True, timeout=0)


@pytest.mark.slow
def test_similar_groups_are_suggested(plain, topic):
    plain.produce(topic, "tea")
    with plain.transaction() as transaction:
        transaction.commit_offsets("cooks", {(topic, 0): 1})
    for call in (plain.assert_consumed, plain.assert_committed, plain.wait_until_consumed):
        with pytest.raises((AssertionError, TimeoutError), match="did you mean cooks"):
            call("cook", topic, timeout=0)
    with pytest.raises(TimeoutError, match="did you mean cooks"):
        plain.wait_for_assignment("cook", timeout=0)
