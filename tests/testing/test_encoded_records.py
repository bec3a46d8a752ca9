"""Tests how predicates see Protobuf defaults, and the notes about encoded records that a negative assertion misses."""

import copy
import operator
import pickle

import pytest
import yaml
from dirty_equals import IsOneOf
from google.protobuf.api_pb2 import Method

from blumfeld.client.union_values import UnionDict
from blumfeld.testing.helpers import notices
from blumfeld.testing.helpers.matching.protobuf import register_with_yaml
from tests.helpers.protobuf_defaults import ORDER, PROTO2, PROTO3
from tests.helpers.simulated_kafka import simulated_kafka

PLAIN_PROTOBUF = Method(name="o-1").SerializeToString()


@pytest.fixture(scope="module")
def client():
    with simulated_kafka(registry=True) as kafka:
        yield kafka


@pytest.fixture
def notes(monkeypatch):
    found = []
    monkeypatch.setattr(notices, "test_note_takers", [found.append])
    return found


def topic_with(client, schema, value):
    topic = client.topic()
    for part in ("key", "value"):
        client.registry.register(f"{topic}-{part}", schema)
    client.produce(topic, value, key=value)
    return topic


def argument_of_predicate(client, topic):
    seen = []
    client.assert_produced(topic, lambda value: seen.append(value) is None)
    return seen[0]


def assert_note(notes, expected):
    assert len(notes) == bool(expected), notes
    assert expected in "".join(notes)


@pytest.fixture(scope="module")
def orders(client):
    return topic_with(client, PROTO3, ORDER)


@pytest.mark.slow
def test_a_predicate_can_look_up_defaults(client, orders):
    order = argument_of_predicate(client, orders)
    defaults = {"paid": False, "stock": 0, "cents": 0, "kg": 0.0, "state": "PENDING", "error": "", "blob": b""}
    for name, default in (defaults | {"codes": [], "counts": {}}).items():
        assert repr(order[name]) == repr(default)
        assert order.get(name) is None
        assert order.get(name, 7) == 7
        assert name not in order
    for line in (order["first"], order["lines"][1], order["by_sku"]["tea"], order["extra"]):
        assert line["cups"] == 0
    assert order == ORDER


@pytest.mark.parametrize("name", ["tip", "card", "last", "at", "limit", "inStock", "typo"])
def test_other_names_have_no_default(client, orders, name):
    order = argument_of_predicate(client, orders)
    with pytest.raises(KeyError, match=name):
        order[name]


@pytest.mark.slow
def test_a_predicate_sees_the_declared_default_of_proto2(client):
    assert argument_of_predicate(client, topic_with(client, PROTO2, {"id": 1}))["tries"] == 5


def test_arguments_share_no_list(client, orders):
    argument_of_predicate(client, orders)["codes"].append(1)
    assert argument_of_predicate(client, orders)["codes"] == []


def test_an_argument_and_its_copies_pass_for_dicts_and_keep_the_defaults(client, orders):
    order = argument_of_predicate(client, orders)
    pickles = [pickle.dumps(order, protocol) for protocol in range(pickle.HIGHEST_PROTOCOL + 1)]
    for each in (order, copy.copy(order), copy.deepcopy(order), *map(pickle.loads, pickles)):
        assert each == ORDER
        assert each["cents"] == 0
        assert each["lines"][1]["cups"] == 0
        assert not hasattr(each, "__dict__")  # jsonpickle would take it for a field
        kind = type(each)
        assert operator.eq(kind, dict)
        assert not operator.ne(dict, kind)  # as DeepDiff compares types
        assert kind.__name__ == "dict"  # as JMESPath does


@pytest.mark.parametrize("dump", [yaml.safe_dump, yaml.dump])
def test_an_argument_is_dumped_like_a_plain_dict(client, orders, dump):
    register_with_yaml.cache_clear()  # as in the first assertion of a process
    assert dump(argument_of_predicate(client, orders)) == dump(ORDER)


def test_a_predicate_with_decode_receives_plain_dicts(client, orders):
    seen = []
    client.assert_produced(orders, lambda order: seen.append(order) is None, decode=True)
    (order,) = seen
    assert order["cents"] == 0
    for message in (order, order["first"], order["lines"][1], order["by_sku"]["tea"]):
        assert type(message) is dict


@pytest.mark.parametrize(
    "schema",
    [None, {"type": "object"}, 'syntax = "proto3"; message O { repeated L lines = 1; } message L { double kg = 1; }'],
    ids=["JSON", "JSON Schema", "Protobuf"],
)
def test_a_predicate_for_a_field_receives_plain_types(client, schema):
    topic, seen = client.topic(), []
    if schema:
        client.registry.register(f"{topic}-value", schema)
    client.produce(topic, {"lines": [{"kg": 1.5}]})
    client.assert_produced(topic, {"lines": lambda lines: seen.extend(lines) is None})
    (line,) = seen
    assert type(line) is dict
    assert type(line["kg"]) is float


def test_a_record_in_an_avro_union_passes_for_a_dict(client):
    line = {"type": "record", "name": "Line", "fields": [{"name": "cups", "type": "int"}]}
    schema = {"type": "record", "name": "Order", "fields": [{"name": "line", "type": ["null", line]}]}
    topic, seen = topic_with(client, schema, {"line": {"cups": 3}}), []
    client.assert_produced(topic, {"line": lambda value: seen.append(value) is None})
    for each in (seen[0], copy.deepcopy(seen[0]), pickle.loads(pickle.dumps(seen[0]))):
        assert each == {"cups": 3}
        assert operator.eq(type(each), dict)
        assert type(each).__name__ == "dict"


def test_returned_records_are_plain_data(client, orders):
    (record,) = client.assert_produced(orders, lambda order: order["cents"] == 0, decode=True)
    assert yaml.safe_load(yaml.safe_dump(record.value)) == ORDER


@pytest.mark.parametrize("part", ["key", "value"])
@pytest.mark.parametrize(
    ("predicate", "note"),
    [
        (lambda order: order.get("cents") == 0, 'get("cents") gave None'),
        (lambda order: order.get("paid") is False, "the field is False"),
        (lambda order: order.get("state") == "PENDING", "the field is 'PENDING'"),
        (lambda order: order["lines"][1].get("cups") == 0, 'use ["cups"]'),
        (lambda order: order.get("cents", None) == 0, ""),
        (lambda order: order["cents"] == 1, ""),
        (lambda order: any(map(order.get, ["error", "blob", "codes", "counts", "tip", "cash", "card", "typo"])), ""),
    ],
)
def test_a_default_that_get_has_missed_is_noted(client, orders, notes, part, predicate, note):
    client.assert_not_produced(orders, **{part: predicate}, timeout=0)
    assert_note(notes, note)


def test_a_positive_assertion_gets_no_note(client, orders, notes):
    client.assert_produced(orders, lambda order: order.get("cents") is None)
    assert notes == []


def test_the_note_costs_no_call_of_the_predicate(client, orders, notes):
    noted, silent = [], []
    client.assert_not_produced(orders, lambda order: noted.append(order.get("cents")), timeout=0)
    client.assert_not_produced(orders, lambda order: silent.append(order["cents"]), timeout=0)
    assert len(noted) == len(silent)


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize(
    ("written", "unwanted", "note"),
    [
        ([PLAIN_PROTOBUF, None], {"name": "o-1"}, "no value is JSON"),
        ([PLAIN_PROTOBUF], IsOneOf({"name": "o-1"}), "no value is JSON"),
        ([PLAIN_PROTOBUF], lambda value: value["name"], "no value is JSON"),
        ([PLAIN_PROTOBUF], "o-1", "every value is binary"),
        ([b'{"name": "o-1"}'], PLAIN_PROTOBUF, "every value is text"),
        ([b"o-1"], Method(name="o-1"), "no value is Protobuf"),
        ([PLAIN_PROTOBUF], Method(name="o-2"), ""),
        ([b'{"name": "o-1"}'], Method(name="o-2"), ""),
        ([PLAIN_PROTOBUF], Method(name="o-2").SerializeToString(), ""),
        ([PLAIN_PROTOBUF, b'{"name": "o-2"}'], {"name": "o-1"}, ""),
        ([PLAIN_PROTOBUF], None, ""),
        ([PLAIN_PROTOBUF], b"", ""),
        ([(10**12).to_bytes(8)], (5).to_bytes(8), ""),
        ([(5).to_bytes(8)], (10**12).to_bytes(8), ""),
        ([b"tea"], "coffee", ""),
        ([b"tea", PLAIN_PROTOBUF], Method(name="o-2"), ""),
        ([b"tea"], IsOneOf({"name": "o-1"}, "coffee"), ""),
        ([b"\xff"], "tea", "every value is binary"),
        ([b""], {"name": "o-1"}, ""),
        ([None], {"name": "o-1"}, ""),
        ([], {"name": "o-1"}, ""),
    ],
)
def test_an_encoding_that_no_plain_record_has_is_noted(client, notes, written, unwanted, note):
    topic = client.topic()
    for value in written:
        client.produce(topic, value, key="k")
    client.assert_not_produced(topic, unwanted, decode=True, timeout=0)
    assert_note(notes, note)


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize(
    ("place_of_id", "unwanted", "note"),
    [
        ("prefix", b"ana", "the keys are encoded with a schema"),
        ("prefix", b"\x06ana", "the keys are encoded with a schema"),
        ("prefix", b"ID\x06ben", ""),
        ("header", b"ana", "the keys are encoded with a schema"),
        ("header", b"ID\x06ana", "start with a schema ID, and no key does"),
        ("header", b"\x06ben", ""),
    ],
)
def test_bytes_that_no_encoded_key_can_equal_are_noted(client, notes, place_of_id, unwanted, note):
    topic = client.topic()
    prefix = client.registry.register(f"{topic}-key", '"string"').to_bytes(5)
    if place_of_id == "prefix":
        client.produce(topic, None, key="ana")
    else:
        client.produce(topic, None, key=b"\x06ana", headers={"__key_schema_id": prefix})
    client.assert_not_produced(topic, None, key=unwanted.replace(b"ID", prefix), timeout=0)
    assert_note(notes, note)


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("unwanted", ["ben", lambda value: value == "ben"])
def test_a_pattern_for_decoded_data_gets_no_note_if_the_records_have_a_schema(client, notes, unwanted):
    client.assert_not_produced(topic_with(client, '"string"', "ana"), unwanted, decode=True, timeout=0)
    assert notes == []


@pytest.mark.parametrize(("part", "decode"), [("value", False), ("key", False), ("key", True)])
def test_a_predicate_that_sees_every_encoding_gets_no_note(client, notes, part, decode):
    topic = client.topic()
    client.produce(topic, PLAIN_PROTOBUF, key=PLAIN_PROTOBUF)
    client.assert_not_produced(topic, **{part: lambda _: False}, decode=decode, timeout=0)
    assert notes == []


@pytest.mark.slow
def test_one_record_that_could_equal_the_bytes_prevents_the_note(client, notes):
    topic = topic_with(client, '"string"', "ana")
    prefix = client.consume(topic)[0].key[:5]
    client.produce(topic, None, key=b"\x06ana", headers={"__key_schema_id": prefix})
    client.assert_not_produced(topic, key=b"\x06ben", timeout=0)
    assert notes == []


@pytest.mark.slow
def test_a_predicate_sees_every_entry_of_a_map(client):
    topic = topic_with(client, PROTO3, {"by_sku": {"tea": {}, "coffee": {"cups": 2}}})
    lines = argument_of_predicate(client, topic)["by_sku"]
    assert {sku: line["cups"] for sku, line in lines.items()} == {"tea": 0, "coffee": 2}


@pytest.mark.slow
def test_a_predicate_sees_well_known_types_as_they_are_decoded(client):
    topic = topic_with(client, PROTO3, {"at": "2020-01-02T03:04:05Z", "limit": 7, "free": {"fields": 1}})
    (record,) = client.consume(topic, decode=True)
    assert argument_of_predicate(client, topic) == record.value


def test_without_a_registry_any_bytes_may_fit_a_schema_id_in_a_header(notes):
    with simulated_kafka() as client:
        client.produce("users", b"\x06ana", headers={"__value_schema_id": (1).to_bytes(5)})
        client.assert_not_produced("users", b"ben", timeout=0)
    assert notes == []


@pytest.mark.parametrize("protocol", [0, pickle.HIGHEST_PROTOCOL])
def test_a_pickled_record_of_a_union_keeps_its_branch(protocol):
    card = pickle.loads(pickle.dumps(UnionDict({"number": "1"}, "Card"), protocol))
    assert card == {"number": "1"}
    assert card.branch == "Card"
    assert not hasattr(card, "__dict__")  # jsonpickle would take it for a field
    assert type(card)() == {}  # as jsonpickle begins the copy of a dict
