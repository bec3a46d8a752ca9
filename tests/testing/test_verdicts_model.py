"""Compares the assertions with a reference model, on seeded random topics.

The model knows each record's event and how it was written, so it neither decodes nor uses the product's comparison.
"""

import enum
import json
import random
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from io import BytesIO
from unittest.mock import ANY
from uuid import UUID

import fastavro
import pytest
from dirty_equals import Contains, IsDatetime, IsInt, IsList, IsOneOf, IsPartialDict, IsUUID

from blumfeld.testing import Message
from tests.helpers.simulated_kafka import simulated_kafka

pytestmark = pytest.mark.filterwarnings("ignore::blumfeld.testing.AssertionWarning")  # the mistakes are deliberate

START = datetime(2024, 5, 1, tzinfo=UTC)
CHOICES = {
    "id": [UUID(int=7), UUID(int=8)],
    "at": [START, START + timedelta(seconds=1)],
    "count": [0, 1],
    "paid": [False, True],
    "price": [Decimal("0.10"), Decimal("19.99")],
    "weights": [[], [0.5], [0.5, 0.1]],
}
AVRO_TYPES = {
    "id": {"type": "string", "logicalType": "uuid"},
    "at": {"type": "long", "logicalType": "timestamp-millis"},
    "count": "long",
    "paid": "boolean",
    "price": {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2},
    "weights": {"type": "array", "items": "float"},
}
JSON_TYPES = dict(zip(CHOICES, ["string", "string", "integer", "boolean", "string", "array"], strict=True))
SCHEMAS = {
    "avro": {"type": "record", "name": "Order", "fields": [{"name": n, "type": t} for n, t in AVRO_TYPES.items()]},
    "protobuf": 'syntax = "proto3"; import "google/protobuf/timestamp.proto"; message Order { string id = 1; '
    "google.protobuf.Timestamp at = 2; int64 count = 3; bool paid = 4; string price = 5; repeated float weights = 6; }",
    "json schema": {
        "type": "object",
        "properties": {name: {"type": kind} for name, kind in JSON_TYPES.items()},
        "required": list(CHOICES),
    },
}
OTHER_EVENT = {"type": "record", "name": "Refund", "fields": [{"name": "reason", "type": "string"}]}
KINDS = ["event"] * 6 + ["json", "json", "text", "bytes", "tombstone", "other event", "truncated", "unknown id"]


@dataclass
class Written:
    kind: str
    event: dict
    key: str
    source: str
    is_aborted: bool
    raw: bytes | None = None


@pytest.fixture(scope="module")
def client():
    with simulated_kafka(registry=True) as client:
        yield client


def random_event(rng):
    return {name: rng.choice(choices) for name, choices in CHOICES.items()}


def serialize(client, form, schema_id, kind, event):
    text = json.dumps(event, default=lambda item: item.isoformat() if isinstance(item, datetime) else str(item))
    prefix = b"\0" + schema_id.to_bytes(4)
    if kind == "other event":
        return b"\0" + client.registry.register("Refund", OTHER_EVENT).to_bytes(4) + b"\x08late"
    if kind != "event":
        unknown = b"\0\x7f\0\0\0" + text.encode()
        fixed = {"text": b"tea", "bytes": b"\xff\xfe", "tombstone": None, "truncated": prefix + b"\x80"}
        return {**fixed, "json": text.encode(), "unknown id": unknown}[kind]
    if form == "avro":
        fastavro.schemaless_writer(stream := BytesIO(), SCHEMAS["avro"], event)
        return prefix + stream.getvalue()
    return client.registry.encode(schema_id, json.loads(text)) if form == "protobuf" else prefix + text.encode()


def write_topic(client, rng, form):
    topic = client.topic(partitions=2)
    schema_id = client.registry.register(f"{topic}-value", SCHEMAS[form]) if form in SCHEMAS else 0
    kinds = KINDS if schema_id else [kind for kind in KINDS if kind not in ("event", "other event", "truncated")]
    events, written, batches = [random_event(rng), random_event(rng)], [], {False: [], True: []}
    for _ in range(rng.randrange(3, 10)):
        record = Written(rng.choice(kinds), rng.choice(events), rng.choice("ab"), rng.choice("xy"), rng.random() < 0.25)
        record.raw = value = serialize(client, form, schema_id, record.kind, record.event)
        headers = {"source": record.source}
        if record.kind == "event" and rng.random() < 0.3:
            split = 6 if form == "protobuf" else 5
            headers["__value_schema_id"], record.raw = value[:split], value[split:]
        written.append(record)
        batches[record.is_aborted].append(Message(record.raw, record.key, headers))
    if batches[True]:
        with client.transaction() as transaction:
            for message in batches[True]:
                transaction.produce(topic, message.value, key=message.key, headers=message.headers)
            transaction.abort()
    if batches[False]:
        client.produce_messages(topic, batches[False])
    return topic, written


def random_field(rng, name, value):
    """Return what a test expects of one field, and the model's test for that field."""
    loose = {
        "id": (IsUUID, lambda _: True),
        "at": (IsDatetime(gt=START), lambda at: at > START),
        "count": (IsInt(gt=0), lambda count: count > 0),
        "paid": (lambda paid: not paid, lambda paid: not paid),
        "price": (pytest.approx(Decimal(20), abs=Decimal("0.1")), lambda price: price > 1),
        "weights": ([ANY, pytest.approx(0.1)], lambda weights: len(weights) == 2),
    }
    exact = value, lambda found: found == value
    choices = [exact, exact, exact, (ANY, lambda _: True), loose[name]]
    choices += [(IsOneOf(value), exact[1]), (~IsOneOf(value), lambda found: found != value)]
    if name == "weights":
        choices += [(IsList(*value), exact[1]), (Contains(0.1), lambda weights: 0.1 in weights)]
    if name in ("id", "at", "count"):
        matcher, test = loose[name]
        choices.append((~matcher, lambda found: not test(found)))
    return rng.choice(choices)


def random_value(rng, written, form):
    """Return an expected value, its options, the model's verdict on a record, and whether it fits a schema.

    The verdict is True, False, or None if the record cannot be ruled out.
    """
    sample = rng.choice(written)
    style = rng.choice(
        ["all", "all", "some", "some", "dirty", "misspelled", "predicate", "raw", "text", "any", "float"]
    )
    if style == "any":
        return ..., {}, lambda _: True, True
    if style == "raw":
        return sample.raw, {}, lambda record: record.raw == sample.raw, True

    def on_decoded(test):
        return lambda record: None if record.kind in ("truncated", "unknown id") else test(record)

    def on_events(test):
        return on_decoded(lambda record: record.kind in ("event", "json") and test(record.event))

    if style == "text":
        return "tea", {}, on_decoded(lambda record: record.kind == "text"), False
    if style == "predicate":
        return lambda event: event.get("count") == 0, {"decode": True}, on_events(lambda e: e["count"] == 0), True
    if style == "float" and form == "plain":  # the record has the price as a string
        price = sample.event["price"]
        return (
            {"price": float(price)},
            {"partial": True},
            on_events(lambda e: None if e["price"] == price else False),
            True,
        )
    if style == "misspelled":
        return {"cuont": sample.event["count"]}, {"partial": True}, on_events(lambda _: False), False
    event = sample.event if rng.random() < 0.8 else random_event(rng)
    names = list(event) if style == "all" else rng.sample(list(event), rng.randrange(1, 4))
    fields = {name: random_field(rng, name, event[name]) for name in names}
    expected = {name: field for name, (field, _) in fields.items()}
    verdict = on_events(lambda found: all(test(found[name]) for name, (_, test) in fields.items()))
    return (
        IsPartialDict(expected) if style == "dirty" else expected,
        {"partial": style in ("some", "float")},
        verdict,
        True,
    )


def check_seed(client, seed, form, questions):
    rng = random.Random(f"{form} {seed}")
    topic, written = write_topic(client, rng, form)
    outcomes = set()
    for _ in range(questions):
        value, options, verdict, fits = random_value(rng, written, form)
        key, source, committed = rng.choice([..., "a"]), rng.choice([..., ..., "x"]), rng.random() < 0.4
        verdicts = [
            verdict(record)
            for record in written
            if key in (..., record.key) and source in (..., record.source) and not (committed and record.is_aborted)
        ]
        matches = verdicts.count(True)
        times = rng.choice([None, "never", 0, 1, matches, matches])
        if times is None:
            should_pass = matches > 0
        else:
            is_meaningful = fits or form not in SCHEMAS or matches > 0
            should_pass = matches == (0 if times == "never" else times) and None not in verdicts and is_meaningful
        options |= {"key": key, "headers": {"source": source}, "read_committed": committed, "timeout": 0}
        message = None
        try:
            if times == "never":
                client.assert_not_produced(topic, value, **options)
            else:
                quiet = 0.001 if times and rng.random() < 0.2 else 0
                found = client.assert_produced(topic, value, times=times, quiet=quiet, **options)
        except AssertionError as error:
            message = str(error)
        assert (message is None) == should_pass, (value, options, times, written, message)
        assert message or times == "never" or len(found) == matches
        outcomes.add(should_pass)
    assert outcomes == {False, True}
    client.delete_topic(topic)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["plain", *SCHEMAS])
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.slow)])
def test_verdicts_agree_with_the_model(client, form, seed):
    check_seed(client, seed, form, 25)


@pytest.mark.slow
@pytest.mark.parametrize(
    "form", [form if form == "avro" else pytest.param(form, marks=pytest.mark.full) for form in ("plain", *SCHEMAS)]
)
def test_verdicts_agree_with_the_model_for_more_seeds(client, form):
    for seed in range(2, 8):
        check_seed(client, seed, form, 40)


def passes(assertion, *arguments, **options):
    try:
        assertion(*arguments, timeout=0, **options)
    except AssertionError:
        return False
    return True


def spellings(value):
    """Return a value and other literals that a test could write for it."""
    found = [value, enum.Enum("Choice", {"ONE": value}).ONE]
    if isinstance(value, datetime):
        found += [value.isoformat(), value.isoformat().replace("+00:00", "Z"), int(value.timestamp() * 1000)]
    elif isinstance(value, Decimal):
        found += [str(value), float(value), value.normalize()]
    elif isinstance(value, int):
        found += [int(value), bool(value), float(value), str(value)]
    return [*found, tuple(value) if isinstance(value, list) else str(value)]


@pytest.mark.slow
@pytest.mark.parametrize("form", ["plain", *SCHEMAS])
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (1, 2))])
def test_a_literal_keeps_its_verdict_inside_a_matcher(client, form, seed):
    rng = random.Random(f"{form} {seed}")
    topic, event = client.topic(), random_event(rng)
    schema_id = client.registry.register(f"{topic}-value", SCHEMAS[form]) if form in SCHEMAS else 0
    client.produce(topic, serialize(client, form, schema_id, "event" if schema_id else "json", event))

    def verdict(expected):
        if passes(client.assert_produced, topic, expected, partial=True):
            return True
        return False if passes(client.assert_not_produced, topic, expected, partial=True) else None

    literals = [(name, each) for name in CHOICES for value in CHOICES[name] for each in spellings(value)]
    for name, literal in rng.sample(literals, 40 if seed else 10):
        if (plain := verdict({name: literal})) is None:  # the literal is undecided or does not fit the schema
            continue
        is_canonical = any(literal is value for value in CHOICES[name])
        assert verdict({name: IsOneOf(literal)}) in ([plain] if is_canonical else [plain, None]), (name, literal)
        assert verdict(IsOneOf({name: literal})) in (plain, None), (name, literal)
        assert verdict({name: ~IsOneOf(literal)}) in (not plain, None), (name, literal)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_offset_verdicts_agree_with_the_model(client, seed):
    rng = random.Random(seed)
    topic, visible = client.topic(), []
    for _ in range(3):
        with client.transaction() as transaction:
            written = transaction.produce(topic, *rng.choices(["tea", None], k=rng.randrange(1, 3)))
            if rng.random() < 0.5:
                transaction.abort()
            else:
                visible += [offset for _, offset in written]
    end = client.offsets(topic)[0]
    for position in rng.sample(range(end + 1), 4):
        with client.transaction() as transaction:
            transaction.commit_offsets(topic, {(topic, 0): position})
        is_done, guess = all(offset < position for offset in visible), position + rng.choice([-1, 0, 1])
        assert passes(client.assert_consumed, topic, topic) == is_done
        assert passes(client.assert_committed, topic, topic) == is_done
        assert passes(client.assert_committed, topic, topic, guess) == (guess == position)
