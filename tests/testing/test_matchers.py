"""Tests the expected values inside matchers, and the warnings about assertions that probably pass by mistake."""

import enum
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from unittest.mock import ANY
from uuid import UUID

import pydantic
import pytest
from dirty_equals import (
    AnyThing,
    Contains,
    FunctionCheck,
    HasAttributes,
    HasLen,
    IsEnum,
    IsIgnoreDict,
    IsInt,
    IsJson,
    IsList,
    IsOneOf,
    IsPartialDataclass,
    IsPartialDict,
    IsPositive,
    IsStr,
    IsStrictDict,
)
from google.protobuf.api_pb2 import Api

from blumfeld.testing import AssertionWarning
from tests.helpers.simulated_kafka import simulated_kafka

NOON = datetime(2024, 5, 1, 12, tzinfo=UTC)
Status = enum.Enum("Status", ["NEW", "PAID"])
Text = enum.Enum("Text", {"NEW": "new", "PAID": "paid"})
Renamed = enum.Enum("Renamed", {"SETTLED": "PAID"})


class Line(pydantic.BaseModel):
    sku: str
    kg: float = 0.1


class NotedLine(Line):
    note: str | None = None


class State(pydantic.BaseModel):
    status: Status


@dataclass
class Payment:
    amount: int


class Refund(pydantic.BaseModel):
    amount: int


class Among:
    """A project's own matcher."""

    __hash__ = None

    def __init__(self, *options):
        self.options = options

    def __eq__(self, other):
        return other in self.options


class Unordered(list):
    __hash__ = None

    def __eq__(self, other):
        return len(self) == len(other) and all(item in other for item in self)


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


LINES = [{"sku": "jam", "kg": 0.1}, {"sku": "tea", "kg": 0.2}]
EVENTS = {
    "json": (None, {"status": "paid", "lines": LINES, "total": "7.50", "paid": True, "at": "2024-05-01T12:00:00Z"}),
    "avro": (
        record(
            "Order",
            status={"type": "enum", "name": "Status", "symbols": ["NEW", "PAID"]},
            lines=["null", {"type": "array", "items": record("Line", sku="string", kg="float")}],
            rate=["null", "float"],
            total={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
            body=[record("shop.Payment", amount="int"), record("shop.Refund", amount="int")],
        ),
        {
            "status": "PAID",
            "lines": LINES,
            "rate": 0.1,
            "total": Decimal("7.5"),
            "body": {"shop.Refund": {"amount": 5}},
        },
    ),
    "protobuf": (
        """syntax = "proto3"; message Order { S status = 1; repeated Line lines = 2; optional int32 tip = 5;
          oneof pay { string card = 3; string iban = 4; } repeated S history = 6; map<string, S> parts = 7; }
        enum S { NEW = 0; PAID = 1; } message Line { string sku = 1; float kg = 2; }""",
        {"status": "PAID", "lines": LINES, "card": "", "history": ["NEW"], "parts": {"paid": "PAID"}},
    ),
    "json schema": ({"type": "object", "properties": {"status": {}, "error": {}}}, {"status": "paid"}),
}


@pytest.fixture(scope="module")
def client():
    with simulated_kafka(registry=True) as kafka:
        for name, (schema, event) in EVENTS.items():
            topic = name.replace(" ", "-")
            if schema:
                kafka.registry.register(f"{topic}-value", schema)
            kafka.produce(topic, event, key="paid", headers={"id": str(UUID(int=7))})
        yield kafka


def verdict(client, topic, *value, **options):
    """Return True for a match, False for a proved absence, and None if both assertions fail."""
    passed = []
    for result, assertion in ((True, client.assert_produced), (False, client.assert_not_produced)):
        with suppress(AssertionError):
            assertion(topic, *value, partial=True, timeout=0, **options)
            passed.append(result)
    assert len(passed) < 2
    return passed[0] if passed else None


IN_EVERY_FORMAT = [
    ("status", IsOneOf(Text.PAID, None), True),
    ("status", IsOneOf(Text.NEW), False),
    ("status", IsStr() & IsOneOf(Text.PAID), True),
    ("status", IsStr() & ~IsOneOf(Text.PAID), False),
    ("status", IsInt() | IsOneOf(Text.PAID), True),
    ("lines", Contains(HasAttributes(sku="tea")), True),
    ("lines", Contains(IsPartialDataclass(sku="ham")), False),
    ("status", Among(Text.PAID), True),
    ("status", Among(Text.NEW), False),
    ("status", FunctionCheck(lambda status: status == Text.PAID), True),
    ("status", IsOneOf(timedelta(1)), None),
    ("status", IsOneOf(timedelta(1), Text.PAID), True),
    ("lines", Contains(Line(sku="jam")), True),
    ("lines", Contains(Line(sku="ham")), False),
    ("lines", Contains({"sku": IsStr(regex="t.*"), "kg": IsOneOf(0.2)}), True),
    ("lines", Contains(IsPartialDict(sku=~IsOneOf("jam", "tea"))), False),
    ("lines", Contains({"sku": "tea"}) & HasLen(2), True),
    ("lines", IsList(Line(sku="tea", kg=0.2), Line(sku="jam"), check_order=False), True),
    ("lines", IsList(Line(sku="tea", kg=0.2), Line(sku="jam")), False),
    ("lines", IsList(Line(sku="jam"), length=...), True),
    ("lines", IsList(positions={1: {"kg": 0.2}}, length=2), True),
    ("lines", IsList(positions={5: ANY}, length=...), False),
    ("lines", Unordered([Line(sku="tea", kg=0.2), Line(sku="jam")]), True),
    ("lines", [IsStrictDict(sku=IsStr(), kg=0.1), IsIgnoreDict(sku="tea", kg=0.2, note=None)], True),
    ("lines", [{"sku": Contains("x")}, ANY], False),
    ("lines", [{"sku": Contains("am")}, ANY], True),
]


@pytest.mark.quick_sample(one_in=72)
@pytest.mark.parametrize(
    ("topic", "name", "expected", "result"),
    [
        *((topic, *case) for topic in ("json", "avro", "protobuf") for case in IN_EVERY_FORMAT),
        ("json", "lines", Contains(NotedLine(sku="jam")), True),
        ("json", "total", IsOneOf(Decimal("7.5")), True),
        ("json", "total", IsOneOf(7.5), True),  # Python's Decimal("7.50") equals this float exactly
        ("json", "total", IsStr() & ~IsPositive(), True),
        ("json", "paid", IsOneOf(1), False),
        ("avro", "rate", Contains(1), False),
        ("json", "at", IsOneOf(NOON), True),
        ("json", "at", IsOneOf(NOON.isoformat()), None),
        ("avro", "rate", IsOneOf(0.1, 0.2), True),
        ("avro", "rate", IsOneOf(None, 0.2), False),
        ("avro", "rate", Among(0.1), True),
        ("avro", "total", IsOneOf(7.5, "8.00"), True),
        ("avro", "status", Status.PAID, True),
        ("avro", "status", Renamed.SETTLED, True),
        ("avro", "body", IsOneOf(Refund(amount=5)), True),
        ("avro", "body", IsOneOf({"shop.Payment": {"amount": 5}}), False),
        ("avro", "body", IsOneOf({"shop.Refund": {"amount": IsPositive()}}), True),
        ("protobuf", "status", Status.NEW, False),
        ("protobuf", "status", Status.PAID, True),
        ("protobuf", "status", enum.Enum("Other", {"SETTLED": 1}).SETTLED, True),
        ("protobuf", "status", IsOneOf(Status.NEW), False),
        ("protobuf", "history", Contains(Status.NEW), True),
        ("protobuf", "parts", {"paid": Status.PAID}, True),
        ("protobuf", "parts", Contains(Text.PAID), True),
        ("protobuf", "card", ANY, True),
        ("protobuf", "iban", ANY, False),
        ("protobuf", "iban", AnyThing(), False),
        ("protobuf", "iban", IsOneOf(None, "x"), True),
        ("protobuf", "tip", ANY, True),
    ],
)
def test_a_field_has_the_same_comparison_inside_a_matcher(client, topic, name, expected, result):
    assert verdict(client, topic, {name: expected}) is result
    if hasattr(expected, "equals") and not isinstance(expected, AnyThing):
        assert verdict(client, topic, {name: ~expected}) is (None if result is None else not result)


def test_whole_keys_values_and_headers_in_matchers(client):
    assert verdict(client, "json", key=IsOneOf(Text.PAID)) is True
    assert verdict(client, "json", key=IsOneOf(b"paid")) is True
    assert verdict(client, "json", key=IsOneOf(b"new", Text.NEW, 7)) is False
    assert verdict(client, "json", key=IsOneOf(int.from_bytes(b"paid"))) is None
    assert verdict(client, "json", key=Among(Text.PAID)) is True
    assert verdict(client, "json", headers={"id": ~IsOneOf(UUID(int=7))}) is False
    assert verdict(client, "json", IsJson(status=Text.PAID)) is True
    assert verdict(client, "json", IsJson(status=Text.NEW)) is False
    assert verdict(client, "avro", {"status": IsEnum(Status)}) is True
    client.produce(raw := client.topic(), Api(name="shop").SerializeToString())
    assert verdict(client, raw, IsOneOf(Api(name="shop"))) is None
    assert verdict(client, "json", Contains("status")) is True
    assert verdict(client, "protobuf", State(status=Status.NEW)) is False
    assert verdict(client, "protobuf", IsOneOf(State(status=Status.PAID))) is True
    assert verdict(client, "protobuf", {"card": ANY, "iban": ANY}) is None


@pytest.mark.slow
def test_an_enum_member_is_produced_as_the_symbol_that_it_matches(client):
    symbol = {"type": "enum", "name": "S", "symbols": ["NEW", "PAID"]}
    parts = {"type": "map", "values": "S"}
    avro = record("R", status=["null", symbol], history={"type": "array", "items": "S"}, parts=parts, tip="int")
    event = {"status": Status.NEW, "history": [Status.PAID], "parts": {"a": Status.NEW}, "tip": Status.PAID}
    for schema in (avro, EVENTS["protobuf"][0]):
        client.registry.register(f"{(topic := client.topic())}-value", schema)
        client.produce(topic, event, pydantic.create_model("Event", **dict.fromkeys(event, (object, ...)))(**event))
        client.assert_produced(topic, {"status": "NEW", "history": ["PAID"], "parts": {"a": "NEW"}, "tip": 2}, times=2)
        client.assert_produced(topic, event, times=2)


def test_a_matcher_still_captures_its_value(client):
    status, sku = IsOneOf("new", "paid"), IsStr(regex="t.*")
    client.assert_produced("json", {"status": status, "lines": Contains({"sku": sku})}, partial=True)
    assert (status.value, sku.value) == ("paid", "tea")


def test_failures_name_the_real_cause(client):
    for topic, expected, message in [
        ("json", {"total": Decimal("7.51")}, r"expected Decimal\('7.51'\), found '7.50'$"),
        ("json", {"status": IsOneOf(timedelta(1))}, "cannot compare a record with timedelta"),
        ("avro", {"body": {"shop.Refnd": {"amount": 5}}}, "branches are shop.Payment, shop.Refund"),
    ]:
        with pytest.raises(AssertionError, match=message):
            client.assert_produced(topic, expected, partial=True, timeout=0)


def is_new(value, status="new"):
    assert value != status


def is_known(value):
    assert value
    return None if value == "paid" else True


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize(
    ("topic", "unwanted", "is_partial", "message"),
    [
        ("json", is_new, False, "is_new returns no value"),
        ("avro", {"status": partial(is_new, status="NEW")}, True, "returns no value"),
        ("json", {"staus": "new"}, True, "value.staus; did you mean status"),
        ("json", {"state": "paid"}, True, "no record has the field value.state"),
        ("json", {"lines": Contains({"article": "jam"})}, True, r"value.lines\[\].article"),
        ("json-schema", {"phase": "paid"}, True, "value.phase"),
        ("json", {"status": "paid"}, False, "would fail with partial=True"),
        ("protobuf", {"status": "PAID"}, False, "would fail with partial=True"),
        ("avro", {"status": IsOneOf("PAYED")}, True, "does not fit the schema"),
        ("protobuf", {"lines": Contains({"skus": "jam"})}, True, "did you mean sku"),
    ],
)
def test_a_negative_assertion_warns_about_a_probable_mistake(client, topic, unwanted, is_partial, message):
    for assertion in (client.assert_not_produced, partial(client.assert_produced, times=0)):
        with pytest.warns(AssertionWarning, match=message) as caught:
            assertion(topic, unwanted, partial=is_partial, timeout=0)
        assert [each.filename for each in caught] == [__file__]


@pytest.mark.filterwarnings("error")
def test_ordinary_negative_assertions_do_not_warn(client):
    for topic, unwanted in [
        ("json", {"error": ANY}),
        ("json", {"status": "refunded", "refund_id": 7}),
        ("json", {"status": is_known}),
        ("json", {"lines": Contains(NotedLine(sku="ham"))}),
        ("json-schema", {"error": "timeout"}),
    ]:
        client.assert_not_produced(topic, unwanted, partial=True, timeout=0)
    client.assert_not_produced("json", {"status": "new"}, timeout=0)
    client.assert_not_produced("json", {}, timeout=0)
    client.assert_not_produced("json", {"reason": "late"}, key="other", partial=True, timeout=0)
    client.assert_not_produced(client.topic(), {"status": "paid"}, timeout=0)


async def test_watching_a_topic_warns_if_it_blocks_the_event_loop(client):
    with pytest.warns(AssertionWarning, match=r"kafka\.aio"):
        client.assert_not_produced("json", "tea", timeout=0.01)
    with pytest.warns(AssertionWarning, match=r"kafka\.aio"):
        client.assert_produced("json", times=1, quiet=0.01)
    client.assert_produced("json", "tea", times=0)
    await client.aio.assert_not_produced("json", "tea", timeout=0.01)


@pytest.mark.slow
def test_plain_json_warns_on_a_topic_with_an_avro_subject(client):
    client.produce(topic := client.topic(), b'{"n": 1}')
    client.assert_produced(topic, {"n": 1})
    client.registry.register(f"{topic}-value", record("R", n="int"))
    client.assert_produced(topic, b'{"n": 1}')
    with pytest.warns(AssertionWarning, match="is plain JSON"):
        client.assert_produced(topic, {"n": 1})


def test_a_class_warns_if_it_matches_another_branch(client):
    for body in (Payment(5), IsOneOf(Payment(5))):
        with pytest.warns(AssertionWarning, match="another Avro branch has its name; value.body: .*Payment"):
            client.assert_produced("avro", {"body": body}, partial=True)
    for body in (Refund(amount=5), {"amount": 5}):
        client.assert_produced("avro", {"body": body}, partial=True)


@pytest.mark.slow
def test_any_does_not_match_the_default_of_an_unset_oneof_member(client):
    schema = 'syntax = "proto2"; message M { oneof pay { string card = 1 [default = "x"]; string iban = 2; } }'
    for event, result in (({"iban": "DE"}, False), ({"card": "x"}, True)):
        client.registry.register(f"{(topic := client.topic())}-value", schema)
        client.produce(topic, event)
        assert verdict(client, topic, {"card": ANY}) is result


def test_a_model_keeps_the_fields_that_only_its_json_has(client):
    class Tagged(Refund):
        @pydantic.model_serializer(when_used="json")
        def with_tag(self):
            return {"amount": self.amount, "type": "refund"}

    client.produce(topic := client.topic(), {"amount": 5, "type": "refund"})
    client.assert_produced(topic, Tagged(amount=5), timeout=0)


@pytest.mark.filterwarnings("error")
def test_a_tombstone_is_not_reported_as_plain_json(client):
    client.registry.register(f"{(topic := client.topic())}-value", record("R", n="int"))
    client.produce(topic, None, key="a")
    client.assert_produced(topic, IsOneOf(None, {"n": 1}))


@pytest.mark.slow
def test_failures_and_warnings_escape_the_names_in_a_record(client):
    client.produce(topic := client.topic(), {"n": 1, "\x1b[31mfield": 2}, headers={"\x1b[32mheader": "x"})
    with pytest.raises(AssertionError) as failure:
        client.assert_produced(topic, {"n": 1}, timeout=0)
    with pytest.warns(AssertionWarning) as caught:
        client.assert_not_produced(topic, {"other": 1}, partial=True, timeout=0)
    text = f"{failure.value} {caught[0].message}"
    assert "\x1b" not in text
    assert all(name in text for name in (r"value.\x1b[31mfield", r"\x1b[32mheader"))
