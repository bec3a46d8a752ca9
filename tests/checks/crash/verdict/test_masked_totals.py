"""A forgotten total between two varying fields is found, and a harmless value in that place accuses no service."""

import struct
import uuid
from collections import Counter
from datetime import UTC, datetime

import pytest

from blumfeld.checks.crash.broker import record_content
from blumfeld.checks.crash.verdict.number_slots import MAX_DEPTH, Slot, slots
from blumfeld.client.producing import Message
from tests.checks.crash.verdict.models import ALL, ModelRunner, cents, new_id
from tests.checks.crash.verdict.twins import FORMATS, ORDERS, Twin, as_json
from tests.helpers.call_counts import count_calls

RESTART, REDELIVERY = (ALL[:5], ALL[5:]), (ALL[:6], ALL[4:])


def fix(values):
    body = "8=FIX.4.4\1" + "".join(f"{tag}={value}\1" for tag, value in enumerate(values, 50))
    return f"{body}10={sum(body.encode()) % 256:03}\1".encode()


def with_length(data):
    return struct.pack(">i", len(data)) + data


DELIMITED = {
    "FIX": fix,
    "^A": lambda values: "\1".join(map(str, values)).encode(),
    "JSON after a prefix": lambda values: struct.pack(">bi", 0, 7) + as_json(values),
    "JSON after invalid UTF-8": lambda values: struct.pack(">bi", 0, 100_001) + as_json(values),
    "JSON after its length": lambda values: with_length(
        as_json([*values, "a remark that makes the length no ASCII byte"])
    ),
    "Protobuf with strings": lambda values: FORMATS["protobuf"](list(map(str, values))),
}
ENCODERS = DELIMITED | {name: FORMATS[name] for name in ("protobuf", "avro", "struct")}


def random_id(twin):
    return str(uuid.UUID(int=twin.chance.getrandbits(128), version=4))


def now(twin):
    return f"{datetime.fromtimestamp(twin.now_s, UTC):%Y-%m-%dT%H:%M:%S.%fZ}"


def duration(twin):
    return twin.chance.randrange(1, 9)


def own(twin, orders):
    return [order for order in orders if order["customer"] == twin.order["customer"]]


def forgotten_total(twin):
    return cents(own(twin, twin.remembered))


def sequence_number(twin):
    return len(own(twin, twin.remembered))


HARMLESS = {
    "stored total": lambda twin: cents(own(twin, twin.handled)),
    "attempts": lambda twin: twin.retries + 1,
    "epoch": lambda twin: twin.start + 1,
    "hour": lambda twin: int(twin.now_s) // 3600,
    "duration that grows": lambda twin: duration(twin) + 60 * bool(twin.start),
}


class Between(Twin):
    """A service that writes `middle(twin)` and the order's ID between two varying fields."""

    def __init__(self, name, middle, *, first=random_id, last=now, has_key=True, **options):
        self._has_key = has_key
        super().__init__(ENCODERS[name], "value", lambda t: [first(t), t.order["id"], middle(t), last(t)], **options)

    def _message(self, extra):
        return Message(self._encode(extra), self.order["customer"].encode() if self._has_key else None)


@pytest.mark.parametrize("name", ENCODERS)
def test_a_forgotten_total_between_a_uuid_and_a_time_is_wrong(name):
    assert Between(name, forgotten_total).failures(*RESTART) == {"wrong"}


@pytest.mark.parametrize("name", ["FIX", "protobuf"])
@pytest.mark.parametrize("convert", [lambda n: n / 100, lambda n: 100_000 - n], ids=["double", "opening balance"])
def test_a_total_need_not_be_the_sum_of_an_input_field(name, convert):
    assert Between(name, lambda twin: convert(forgotten_total(twin))).failures(*REDELIVERY) == {"wrong"}


def test_a_forgotten_total_between_random_bytes_is_wrong():
    def noise(twin):
        return twin.chance.randbytes(16)

    assert Between("protobuf", forgotten_total, first=noise, last=noise).failures(*RESTART) == {"wrong"}


@pytest.mark.parametrize(("name", "values"), [("FIX", "4606, not 2753"), ("protobuf", "0xfe23, not 0xc115")])
def test_a_finding_shows_the_total(name, values):
    finding = next(o for o in Between(name, forgotten_total).outcomes(*RESTART) if o.result == "wrong")
    assert finding.effects[0].startswith(f"a total in value should be {values}, in out: key ben")


def test_an_ignored_value_is_not_searched():
    assert not Between("FIX", forgotten_total, ignored_fields=["value"]).failures(*RESTART)


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize("name", DELIMITED)
def test_a_wrong_total_between_short_varying_words_needs_neither_a_key_nor_a_long_id(name):
    orders = [order | {"id": str(number)} for number, order in enumerate(ORDERS, 1)]
    twin = Between(name, forgotten_total, first=duration, last=duration, has_key=False, orders=orders)
    assert twin.failures(*RESTART) == {"wrong"}


@pytest.mark.parametrize("name", ["FIX", "Protobuf with strings"])
def test_the_last_total_of_each_key_is_compared_if_the_earlier_ones_depend_on_the_batches(name):
    def model(lives):
        effects = []
        for life in lives:
            totals = Counter()
            for batch in life:
                for order in batch:
                    totals[order["customer"]] += order["cents"]
                for customer in dict.fromkeys(order["customer"] for order in batch):
                    value = ENCODERS[name]([new_id(), totals[customer], new_id()])
                    effects.append(record_content("totals", Message(value, customer.encode()), None))
        return effects

    assert "wrong" in ModelRunner(model, batch_size=4).results(*RESTART)


@pytest.mark.quick_sample(one_in=13)
@pytest.mark.parametrize("name", ENCODERS)
@pytest.mark.parametrize("field", HARMLESS)
def test_a_correct_service_passes(name, field):
    twin = Between(name, HARMLESS[field], tick=3.5)
    assert not twin.failures(*RESTART)
    assert not twin.failures(*REDELIVERY)


def test_an_epoch_may_join_the_time_after_it():
    assert not Between("avro", lambda twin: 48 + twin.start, first=duration).failures(*RESTART)  # ` becomes b


def test_a_varying_byte_may_become_a_separator():
    def letter(twin):
        return ord(",") if twin.start else twin.chance.randrange(ord("A"), ord("Z"))

    assert not Between("struct", letter, first=lambda _: 1, last=lambda _: "\0gold").failures(*RESTART)


@pytest.mark.parametrize(
    ("name", "middle"),
    [
        pytest.param("protobuf", lambda t: ord("9") + t.start, id="epoch that reads as a digit"),
        pytest.param("protobuf", lambda t: ord("A") + t.start, id="epoch that reads as a letter"),
        pytest.param("struct", lambda t: t.chance.randrange(400) if t.start else 0, id="duration with a new range"),
        pytest.param("JSON after its length", lambda t: 100 if t.start else 0, id="length that grows"),
        pytest.param("protobuf", lambda t: t.chance.randrange(2, 120) if t.start else 60, id="random integer"),
        pytest.param("protobuf", lambda t: int(sequence_number(t) > 1), id="cache hit"),
        pytest.param("FIX", lambda t: "resumed" if t.start else "fresh", id="kind of start"),
        pytest.param("FIX", lambda t: 10_000 * t.start + t.order["cents"], id="token of an epoch and an input"),
    ],
)
def test_a_change_after_a_restart_is_no_proof(name, middle):
    assert not Between(name, middle).failures(*RESTART)


@pytest.mark.parametrize("name", ["FIX", "protobuf"])
def test_a_sequence_number_that_starts_again_gets_a_note(name):
    outcomes = Between(name, sequence_number).outcomes(*RESTART)
    assert {outcome.result for outcome in outcomes} == {"explained"}
    assert any("is taken for a sequence number" in outcome.reason for outcome in outcomes)


def test_a_sequence_number_that_another_field_shifts_is_no_total():
    def padded(twin):
        return f"{sequence_number(twin)}" + " " * (twin.order["id"] == "o-103")

    orders = [order | {"customer": "ana" if number % 2 else "ben"} for number, order in enumerate(ORDERS)]
    assert not Between("^A", padded, orders=orders).failures(*RESTART)


def test_long_data_is_read_only_near_its_ends():
    positions = {slot.position for slot in slots(bytes(3 * MAX_DEPTH))}
    assert positions == set(range(-MAX_DEPTH, MAX_DEPTH))


def test_a_sequence_number_and_the_byte_after_it_are_no_total():
    def with_flag(twin):
        return bytes([sequence_number(twin), twin.order["id"] == "o-110"])

    assert not Between("protobuf", with_flag).failures(*RESTART)


def test_the_sequence_numbers_of_a_partition_are_no_totals_of_its_keys():
    def position(twin):  # as zigzag, 1, 2, 3, 4 read as -1, -2 for one key and as 1, 2 for the other
        return sum(order["cents"] % 2 == twin.order["cents"] % 2 for order in twin.remembered)

    orders = [ORDERS[n % 4] | {"id": f"o-{101 + n}", "cents": 1000 + n} for n in range(16)]
    assert not Between("protobuf", position, orders=orders).failures(range(5), range(5, 16))


def test_the_cost_of_reading_a_byte_does_not_grow_with_the_data():
    for reader in Slot(-20, is_word=False).readers():
        assert count_calls(reader, b"x" * 10_000) == count_calls(reader, b"x" * 100)
