"""Tests the notes about ordinary Python values that the test API would otherwise misread in silence."""

import asyncio
import json
import logging
import re
import threading
import warnings
from concurrent.futures import Future
from dataclasses import dataclass, field
from datetime import timedelta
from decimal import Decimal
from functools import partial
from typing import NamedTuple
from unittest import mock
from uuid import UUID, uuid4

import pytest
from dirty_equals import Contains, IsOneOf, IsPartialDict
from pydantic import (
    AliasChoices,
    BaseModel,
    Field,
    RootModel,
    SecretBytes,
    SecretStr,
    field_serializer,
    model_validator,
)
from pydantic.alias_generators import to_camel

from blumfeld.testing import AssertionWarning, Message
from blumfeld.testing.helpers import arguments, notices
from blumfeld.testing.simulation import simulated
from tests.helpers.simulated_kafka import SimulatedKafka, simulated_kafka


class Refund(BaseModel, populate_by_name=True):
    order: str = "1"
    event_id: UUID = Field(default_factory=uuid4, alias="eventId")


class Envelope(BaseModel):
    refund: Refund = Field(default_factory=Refund)
    reasons: list[str] = Field(default_factory=list)
    fee: Decimal = Field(default_factory=lambda: Decimal(0))


class Login(BaseModel):
    token: SecretStr


class OpenLogin(Login):
    @field_serializer("token", when_used="json")
    def reveal(self, token):
        return token.get_secret_value()


class Key(BaseModel):
    data: SecretBytes


class Gift(BaseModel, alias_generator=to_camel):
    is_gift: bool = False


class GiftByName(Gift, populate_by_name=True):
    pass


class GiftByAlias(Gift, serialize_by_alias=True):
    pass


class Choice(BaseModel):
    order: str = Field(validation_alias=AliasChoices("orderId", "order"))


class Invoice(BaseModel):
    order_id: str = Field(serialization_alias="orderId")


class Tagged(BaseModel):
    tags: set[int]


@dataclass
class Box:
    content: object
    label: str = field(default="", compare=False)


class Line(NamedTuple):
    item: str


@pytest.fixture(scope="module")
def with_registry():
    with simulated_kafka(registry=True) as client:
        yield client


@pytest.fixture
def client(with_registry):
    return SimulatedKafka(with_registry.universe, with_registry.bootstrap_servers)


@pytest.fixture
def topic(client):
    return client.topic()


@pytest.fixture
def notes(monkeypatch):
    found = []
    monkeypatch.setattr(notices, "test_note_takers", [found.append])
    return found


@pytest.mark.quick_sample(one_in=35)
@pytest.mark.parametrize("is_partial", [False, True])
@pytest.mark.parametrize(
    ("written", "unwanted", "reason"),
    [
        (Refund(), Refund(), "Refund.event_id"),
        (Refund().model_dump(by_alias=True), Refund(), "Refund.event_id"),
        (Envelope(), Envelope(), "for Refund.event_id"),
        (Box([Refund()]), Box([Refund()]), "Refund.event_id"),
        ([Refund()], RootModel[list[Refund]]([Refund()]), "Refund.event_id"),
        (Refund(), IsOneOf(Refund(), Refund(order="2")), "Refund.event_id"),
        ([Refund()], Contains(Refund()), "Refund.event_id"),
        ('{"b":2,"a":"é"}', json.dumps({"a": "é", "b": 2}), "JSON text"),
        ("[1,2]", b"[1, 2]", "JSON text"),
        ({"body": "[1,2]"}, {"body": "[1, 2]"}, "JSON text"),
        ("hunter2", SecretStr("hunter2"), "masked"),
        ({"token": "hunter2"}, {"token": SecretStr("hunter2")}, "masked"),
        ({"token": "hunter2"}, IsPartialDict(token=SecretStr("hunter2")), "masked"),
        ({"token": "hunter2"}, Login(token="hunter2"), "masked"),
        ({"data": "hunter2"}, Key(data=b"hunter2"), "masked"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_near_miss_of_a_negative_assertion_is_named(client, topic, notes, written, unwanted, reason, is_partial):
    client.produce(topic, None, written)
    client.assert_not_produced(topic, unwanted, partial=is_partial, timeout=0)
    (note,) = notes
    assert reason in note
    assert "record 0:1" in note
    assert "hunter2" not in note


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize(
    ("written", "unwanted"),
    [
        (Refund(order="2"), Refund()),
        (Refund(), Refund(event_id=uuid4())),
        (Envelope(reasons=["late"]), Envelope()),
        (Envelope(fee=1), Envelope()),
        (Envelope(refund=Refund(order="2")), Envelope()),
        ('{"a":1}', '{"a": true}'),
        ('{"a":1,"b":2}', '{"a": 1}'),
        ("1.0", "1.00"),
        ({"data": "other"}, Key(data=b"hunter2")),
        ({"token": "other"}, Login(token="hunter2")),
        ({"token": "**********"}, {"token": SecretStr("hunter2")}),
        ({"tags": [2, 1]}, Tagged(tags={1, 2})),
        (Box(1, "a"), Box(1, "b")),
        ({"item": "tea"}, Line("tea")),
    ],
    ids=lambda value: type(value).__name__,
)
def test_any_other_difference_gives_no_note(client, topic, notes, written, unwanted):
    client.produce(topic, written)
    client.assert_produced(topic, unwanted, times=0, partial=True)
    assert notes == []


@pytest.mark.slow
def test_a_near_miss_covers_the_key_and_the_headers(client, topic, notes):
    client.produce(topic, Refund(), key='{"id":1}', headers={"token": "hunter2"})
    client.assert_produced(topic, Refund(), key="other", times=0)
    client.assert_produced(topic, Refund(), key=lambda key: False, times=0)
    assert notes == []
    client.assert_produced(topic, Refund(), key='{"id": 1}', headers={"token": SecretStr("hunter2")}, times=0)
    assert len(notes) == 1


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize(
    ("unwanted", "answer", "is_noted"),
    [("[2]", True, False), ("[1]", False, False), ("[ 1]", False, False), ("[ 1]", True, True)],
)
def test_a_near_miss_calls_no_predicate(client, topic, notes, unwanted, answer, is_noted, is_nested):
    client.produce(topic, "[1]", key='{"id": 1}')
    predicate = mock.Mock(return_value=answer, spec=len)
    client.assert_not_produced(topic, unwanted, key={"id": predicate} if is_nested else predicate, timeout=0)
    assert predicate.call_count == 1 + is_nested  # the check for a forgotten partial=True calls a nested one
    assert len(notes) == is_noted


@pytest.mark.slow
@pytest.mark.parametrize(
    "schema",
    [
        {"type": "record", "name": "R", "fields": [{"name": name, "type": "string"} for name in ("token", "id")]},
        'syntax = "proto3"; message R { string token = 1; string id = 2; }',
        {"type": "object", "properties": {"token": {"type": "string"}, "id": {"type": "string"}}},
    ],
    ids=["avro", "protobuf", "json"],
)
def test_records_with_a_schema_get_the_same_notes(with_registry, topic, notes, schema):
    class Event(Login):
        id: str = Field(default_factory=lambda: uuid4().hex)

    with_registry.registry.register(f"{topic}-value", schema)
    with_registry.produce(topic, {"token": "hunter2", "id": "1"})
    with_registry.assert_produced(topic, Event(token="hunter2"), times=0)
    assert "Event.id" in notes.pop()
    with_registry.produce(topic, Event(token="hunter2"))
    assert "asterisks" in notes.pop()


def test_validators_and_factories_do_not_run_again(client, topic, notes):
    calls = []

    class Counted(Gift, Login):
        number: int = Field(default_factory=lambda: calls.append("factory") or len(calls))

        @model_validator(mode="after")
        def count(self):
            calls.append("validator")
            return self

    first, second = (Counted(isGift=True, token="hunter2") for _ in range(2))
    calls.clear()
    client.produce(topic, first)
    client.assert_produced(topic, first)
    client.assert_produced(topic, second, times=0)
    assert len(notes) == 3
    assert calls == []


ALWAYS_TRUE = [
    *((each for each in ()), filter(None, ()), Future(), threading.Event(), asyncio.Event()),
    *(mock.Mock(), mock.MagicMock(), Refund, threading.Event().is_set, "".isdigit, partial(bool)),
]
CAN_BE_FALSE = [True, [0], Refund(), Box(1), Line("tea"), object(), mock.call(1), re.match("", "")]


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize(
    ("result", "is_noted"),
    [*((each, True) for each in ALWAYS_TRUE), *((each, False) for each in CAN_BE_FALSE)],
    ids=lambda value: type(value).__name__,
)
def test_a_condition_that_cannot_be_false_is_noted(client, topic, notes, result, is_noted):
    client.produce(topic, {"id": 1}, {"id": 2})
    client.wait_until(lambda: result)
    client.assert_produced(topic, {"id": lambda _: result})
    assert [note.partition(":")[0] for note in notes] == ["wait_until", "value.id"] * is_noted


@pytest.mark.parametrize(("kind", "is_noted"), [(Box, True), (Line, True), (str, True), (bool, False), (int, False)])
def test_a_class_as_a_predicate(client, topic, notes, kind, is_noted):
    client.produce(topic, "1")
    client.assert_produced(topic, kind)
    assert len(notes) == is_noted


def test_a_condition_that_has_been_false_gives_no_note(client, notes):
    client.wait_until([Future(), None].pop)
    assert notes == []


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize(
    ("value", "lost"),
    [
        (Gift(isGift=True), "'isGift'"),
        ({"gifts": [Box(Gift(isGift=True))]}, "'isGift'"),
        (Login(token="hunter2"), "Login.token"),
        (Key(data=b"hunter2"), "Key.data"),
        (Invoice(order_id="1"), "'orderId'"),
        (Gift(), None),
        (Gift.model_construct(is_gift="invalid"), None),
        (GiftByName(isGift=True), None),
        (GiftByAlias(isGift=True), None),
        (Choice(order="1"), None),
        (Refund(order="**********"), None),
        (OpenLogin(token="hunter2"), None),
        (Login(token=""), None),
    ],
    ids=lambda value: type(value).__name__,
)
def test_dropped_aliases_and_secrets_are_noted(client, topic, notes, value, lost):
    client.produce(topic, "first", value, value)
    client.assert_produced(topic, value)
    assert len(notes) == (2 if lost else 0)
    assert all(lost in note for note in notes)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("values", "key", "advice"),
    [
        ([], "1", "tombstone"),
        (["tea", Message("tea")], None, "produce_messages"),
        ([[Message("tea")]], None, "produce_messages"),
        ([], None, None),
        ([None], "1", None),
    ],
)
def test_every_produce_notes_a_missing_value_and_a_message(client, topic, notes, values, key, advice):
    @simulated(brokers=1)
    async def in_simulation(world):
        await world.produce(await world.topic("orders"), *values, key=key)

    client.produce(topic, *values, key=key)
    with client.transaction() as transaction:
        transaction.produce(topic, *values, key=key)
    in_simulation()
    assert len(notes) == (3 if advice else 0)
    assert all(advice in note for note in notes)


@pytest.mark.parametrize(("what", "is_noted"), [(2, True), (0.5, True), (timedelta(seconds=2), True), ("2", False)])
def test_a_time_as_the_description_of_a_wait(client, notes, what, is_noted):
    client.wait_until(lambda: True, what)
    assert len(notes) == is_noted


@pytest.mark.parametrize(
    ("name", "time", "value", "is_noted"),
    [
        ("a.hours", timedelta(minutes=30), "0", True),
        ("a.seconds", timedelta(seconds=1.5), "1", True),
        ("a.ms", timedelta(microseconds=500), "0", True),
        ("a.ms", timedelta(seconds=1, microseconds=500), "1000", False),
        ("a.minutes", timedelta(hours=1), "60", False),
    ],
)
def test_a_rounded_time(notes, name, time, value, is_noted):
    assert arguments.configs({name: time}) == {name: value}
    assert len(notes) == is_noted


def test_outside_pytest_a_note_is_a_warning_that_fails_nothing(monkeypatch, caplog):
    monkeypatch.setattr(notices, "test_note_takers", [])
    monkeypatch.setattr(notices, "summaries", [])
    with pytest.warns(AssertionWarning, match="a mistake"):
        notices.note_each_test("a mistake")
    with warnings.catch_warnings(action="error"), caplog.at_level(logging.WARNING, "blumfeld.testing"):
        notices.note_each_test("a mistake")
    assert caplog.messages == ["a mistake"]
