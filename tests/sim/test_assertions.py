"""Compares the waiting assertions with a list model, on seeded histories of a topic in a simulated broker.

The topic changes between the polls of a wait. The model looks at the whole topic at every poll, so a call must reach
the model's verdict, and reach it at the same poll.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from dirty_equals import FunctionCheck

from blumfeld.client.admin.purge import purge_topic
from blumfeld.client.consumer import consumer
from blumfeld.testing import assertions
from blumfeld.testing.helpers.matching.records import Matcher
from tests.helpers.simulated_kafka import SimulatedKafka, simulated_kafka

TOPIC = "orders"
VALUES = (b"tea", b"coffee", b"cake", b"soup", b"toast", b"juice", b"salad", b"pie")
SEEDS = range(3)
CALLS_PER_SEED = 60


@pytest.fixture
def seed():
    return 0


@pytest.fixture
def cpu(monkeypatch):
    """Replace the clock of CPU time with one that only the test advances."""
    clock = SimpleNamespace(used_s=100.0, thread_time=lambda: clock.used_s)
    monkeypatch.setattr(assertions, "real_time", clock)
    return clock


@pytest.fixture
def client(seed, cpu):
    with simulated_kafka(seed) as kafka:
        yield kafka


@dataclass
class Entry:
    partition: int
    offset: int
    value: bytes
    state: str
    is_deleted: bool = False


class View(NamedTuple):
    """The (partition, offset, value) of the records that each kind of reader sees at one moment."""

    uncommitted: list
    committed: list
    hidden: list
    """The committed records behind an open transaction."""


@dataclass
class History:
    """Applies random changes both to the topic and to a list."""

    kafka: SimulatedKafka
    rng: random.Random
    partitions: int = 0
    entries: list = field(default_factory=list)
    open: dict = field(default_factory=dict)
    transactions: int = 0

    def create(self):
        self.partitions, self.entries = self.rng.choice([2, 2, 3]), []
        self.kafka.topic(TOPIC, partitions=self.partitions)

    def change(self):
        changes = [self.produce, self.produce_in_transaction, self.end_transaction, self.delete_records, self.recreate]
        for change in self.rng.choices(changes, weights=[12, 6, 2, 2, 1], k=self.rng.randrange(3)):
            change()

    def produce(self, producer=None):
        partition, values = self.rng.randrange(self.partitions), self.rng.choices(VALUES, k=self.rng.randint(1, 2))
        places = (producer or self.kafka).produce(TOPIC, *values, partition=partition)
        state = "open" if producer else "committed"
        entries = [Entry(*place, value, state) for place, value in zip(places, values, strict=True)]
        self.entries += entries
        return entries

    def produce_in_transaction(self):
        if len(self.open) < self.rng.randint(1, 2):
            self.transactions += 1
            self.open[self.kafka.transaction(f"transaction-{self.transactions}", timeout=900)] = []
        transaction = self.rng.choice(list(self.open))
        self.open[transaction] += self.produce(transaction)

    def end_transaction(self):
        if self.open:
            transaction, state = self.rng.choice(list(self.open)), self.rng.choice(["committed", "aborted"])
            (transaction.commit if state == "committed" else transaction.abort)()
            for entry in self.open.pop(transaction):
                entry.state = state

    def delete_records(self):
        if self.entries:
            last = self.rng.choice(self.entries)
            self.kafka._run(purge_topic(self.kafka._cluster, TOPIC, [last.partition], before_offset=last.offset + 1))
            for entry in self.entries:
                entry.is_deleted |= entry.partition == last.partition and entry.offset <= last.offset

    def recreate(self):
        while self.open:
            self.end_transaction()
        self.kafka.delete_topic(TOPIC)
        self.create()
        for _ in range(self.rng.randrange(3)):
            self.produce()

    def view(self):
        view, blocked = View([], [], []), set()
        for entry in self.entries:
            record = entry.partition, entry.offset, entry.value
            if entry.state == "open":
                blocked.add(entry.partition)
            if not entry.is_deleted:
                view.uncommitted.append(record)
                if entry.state == "committed":
                    (view.hidden if entry.partition in blocked else view.committed).append(record)
        return view


@dataclass
class Call:
    """A waiting call with random arguments, and its result according to the model. A failure's result is None."""

    method: str
    value: bytes
    read_committed: bool
    times: int | None
    timeout: int
    quiet: int

    @classmethod
    def choose(cls, rng, view):
        only_hidden = {value for _, _, value in view.hidden} - {value for _, _, value in view.committed}
        if only_hidden and rng.random() < 0.5:  # the hardest case, which a uniform choice would rarely reach
            return cls("assert_not_produced", rng.choice(sorted(only_hidden)), True, 0, rng.randrange(2), 0)
        method = rng.choice(
            ["assert_produced", "assert_produced", "assert_not_produced", "assert_not_produced", "consume"]
        )
        call = cls(method, rng.choice(VALUES), rng.random() < 0.7, 0, rng.randrange(4), 0)
        if method == "consume":
            call.times = len(call.visible(view)) + rng.randrange(4)
        elif method == "assert_produced":
            call.times = rng.choice([None, max(1, len(call.matches(view)) + rng.randrange(2))])
            call.quiet = rng.randrange(4) if call.times else 0
        return call

    def run(self, kafka):
        options = {"read_committed": self.read_committed, "timeout": self.timeout}
        try:
            if self.method == "consume":
                found = kafka.consume(TOPIC, count=self.times, **options)
            elif self.method == "assert_produced":
                found = kafka.assert_produced(TOPIC, self.value, times=self.times, quiet=self.quiet, **options)
            else:
                found = kafka.assert_not_produced(TOPIC, self.value, **options) or []
        except (AssertionError, TimeoutError):
            return None
        return sorted((record.partition, record.offset, record.value) for record in found)

    def visible(self, view):
        return sorted(view.committed if self.read_committed else view.uncommitted)

    def matches(self, view):
        return [record for record in self.visible(view) if record[2] == self.value]

    def predict(self, views):
        """Return the result and the number of pauses, given the topic's contents at each poll."""

        def wait(first, polls, is_done):
            last = min(first + polls, len(views))
            return next((index for index in range(first, last) if is_done(views[index])), first + polls)

        if self.method == "consume":
            end = wait(0, self.timeout, lambda view: len(self.visible(view)) >= self.times)
            records = self.visible(views[-1])
            return records[: self.times] if len(records) >= self.times else None, end
        end = wait(0, self.timeout, lambda view: len(self.matches(view)) >= (self.times or 1))
        if end < len(views) and len(self.matches(views[end])) == self.times:
            end = wait(end, self.quiet, lambda view: len(self.matches(view)) != self.times)
        found = self.matches(views[-1])
        if self.times is None:
            return found or None, end
        is_hidden = self.read_committed and any(value == self.value for _, _, value in views[-1].hidden)
        return found if len(found) == self.times and not is_hidden else None, end


def compare_with_the_model(kafka, seed):
    rng = random.Random(seed)
    history = History(kafka, rng)
    history.create()
    views = []

    def change():
        history.change()
        views.append(history.view())

    kafka.between_polls = change
    for _ in range(CALLS_PER_SEED):
        views.clear()
        change()
        call = Call.choose(rng, views[0])
        result = call.run(kafka)
        expected, pauses = call.predict(views)
        assert len(views) - 1 == pauses, f"{call} ended at the wrong poll: {views}"
        if call.method == "consume" and result is not None and expected is not None:
            # The order of partitions is not defined, so any of them may be cut short.
            assert len(result) == len(expected)
            assert set(result) <= set(call.visible(views[-1])), f"{call} returned the wrong records: {views}"
        else:
            assert result == expected, f"{call} has the wrong result: {views}"


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_waits_agree_with_the_model(client, seed):
    compare_with_the_model(client, seed)


@pytest.mark.slow
def test_the_model_finds_a_record_that_is_overlooked_behind_an_open_transaction(client, seed, monkeypatch):
    # With this bug, hidden records are read only if every partition has an open transaction.
    monkeypatch.setattr(assertions, "all", any, raising=False)
    with pytest.raises(AssertionError, match=r"'assert_not_produced'.* has the wrong result"):
        compare_with_the_model(client, seed)


def produce_at(client, pause, *values, **options):
    client.between_polls = lambda: client.pauses == pause and client.produce(TOPIC, *values, **options)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "cost_s", "polls"),
    [
        ("assert_produced", 0.125, range(13)),
        ("assert_produced", 1, [0, 1, 6, 11, 12]),
        ("assert_not_produced", 0.5, range(13)),
        ("assert_not_produced", 2, [0, 1, 5, 9, 12]),
    ],
)
def test_rechecks_are_limited_by_their_share_of_cpu_time(client, cpu, method, cost_s, polls):
    client.produce(TOPIC, "cake", *["tea"] * 400)
    produce_at(client, 12, "coffee")
    compared_at = set()

    def is_coffee(value):
        if value == b"cake":
            cpu.used_s += cost_s
            compared_at.add(client.pauses)
        return value == b"coffee"

    with pytest.raises(AssertionError, match="has one record") if method == "assert_not_produced" else nullcontext():
        getattr(client, method)(TOPIC, is_coffee, timeout=50)
    assert sorted(compared_at) == list(polls)
    assert client.pauses == 12, "a new record is compared at once"


@pytest.mark.slow
@pytest.mark.parametrize("change", [{"headers": [("waiter", b"Ada")]}, {"key": bytearray(b"table 1")}], ids=str)
def test_a_subclass_may_return_unhashable_records(client, monkeypatch, change):
    def consume(_, topic, original=client.consume, **options):
        return [replace(record, **change) for record in original(topic, **options)]

    monkeypatch.setattr(SimulatedKafka, "consume", consume)
    client.produce(TOPIC, "tea")
    produce_at(client, 2, "cake")
    client.assert_produced(TOPIC, lambda value: value == b"cake", times=1, quiet=2, read_committed=True, timeout=5)
    client.assert_not_produced(TOPIC, "soup", timeout=2)
    with pytest.raises(AssertionError, match="the closest record"):
        client.assert_produced(TOPIC, "soup", read_committed=True, timeout=2)


@pytest.mark.slow
def test_a_watch_for_an_unwanted_record_applies_a_predicate_at_every_poll(client):
    client.produce(TOPIC, "cake", *["tea"] * 50)
    with pytest.raises(AssertionError, match="has one record"):
        client.assert_not_produced(TOPIC, lambda value: value == b"cake" and client.pauses == 2, timeout=5)
    with pytest.raises(AssertionError, match="has 51 records"):
        client.assert_produced(TOPIC, lambda value: value == b"cake" or client.pauses == 4, times=1, quiet=5)


@pytest.mark.slow
def test_assertions_read_through_the_consume_method_of_a_subclass(client, monkeypatch):
    consume = client.consume
    monkeypatch.setattr(SimulatedKafka, "consume", lambda _, topic, **options: consume(topic, **options)[1:])
    client.produce(TOPIC, "tea")
    produce_at(client, 2, "cake")
    client.assert_produced(TOPIC, "cake", times=1, timeout=5)
    client.assert_not_produced(TOPIC, "tea", timeout=2)


@pytest.mark.parametrize("timeout", [0, 20])
def test_an_assertion_that_holds_at_once_compares_each_record_once(client, timeout):
    client.produce(TOPIC, "tea", "cake")
    compared = []
    client.assert_produced(TOPIC, lambda value: compared.append(value) or value == b"tea", timeout=timeout)
    assert compared == [b"tea", b"cake"]


@pytest.mark.slow
def test_a_wait_for_a_plain_value_compares_old_records_twice(client, monkeypatch):
    client.produce(TOPIC, {"id": 1, "at": 1})
    produce_at(client, 20, {"id": 2, "at": 2})
    offsets, differences = [], Matcher.differences
    monkeypatch.setattr(Matcher, "differences", lambda own, one: offsets.append(one.offset) or differences(own, one))
    client.assert_produced(TOPIC, {"id": 2, "at": ...}, timeout=50)
    assert offsets == [0, 1, 0]


USER_CODE = {
    "value": lambda accepts: {"value": accepts},
    "nested": lambda accepts: {"value": {"ids": [accepts]}},
    "key": lambda accepts: {"key": accepts},
    "header": lambda accepts: {"headers": {"waiter": accepts}},
    "matcher": lambda accepts: {"value": {"ids": FunctionCheck(accepts)}},
    "negated": lambda accepts: {"value": {"ids": ~FunctionCheck(lambda ids: not accepts(ids))}},
    "subclass": lambda accepts: {"value": {"ids": [type("Id", (int,), {"__eq__": lambda _, id_: accepts(id_)})()]}},
}


@pytest.mark.slow
def test_user_code_that_accepts_an_old_record_at_one_poll_ends_the_wait(client):
    client.produce(TOPIC, {"ids": [1]}, key="table 1", headers={"waiter": "Ada"})
    for name, build in USER_CODE.items():
        expected = build(lambda _: client.pauses == 2)
        client.pauses = 0
        client.assert_produced(TOPIC, **expected, times=1, timeout=5)
        assert client.pauses == 2, name
        with pytest.raises(AssertionError, match="has no record"):
            client.assert_produced(TOPIC, **expected, times=1, quiet=5)
        assert client.pauses == 3, name
        client.pauses = 0
        with pytest.raises(AssertionError, match="has one record"):
            client.assert_not_produced(TOPIC, **expected, timeout=5)


@pytest.mark.slow
def test_a_compacted_record_does_not_count(client):
    config = {"cleanup.policy": "compact", "max.compaction.lag.ms": 1000, "min.cleanable.dirty.ratio": 0}
    client.topic(TOPIC, config=config)
    client.produce(TOPIC, "tea", key="table 1")

    def change():
        if client.pauses == 1:
            client.produce(TOPIC, "cake", key="table 1")
        elif client.pauses in (3, 5):
            client.produce(TOPIC, "tea", key=f"table {client.pauses}")
        client._run(asyncio.sleep(30))

    client.between_polls = change
    found = client.assert_produced(TOPIC, "tea", times=2, timeout=10)
    assert (client.pauses, [record.key for record in found]) == (5, [b"table 3", b"table 5"])


@pytest.mark.slow
def test_a_wait_starts_again_in_a_recreated_topic(client):
    client.produce(TOPIC, "tea", "cake")

    def recreate():
        client.delete_topic(TOPIC)
        client.produce(TOPIC, "coffee", "cake")

    client.between_polls = lambda: client.pauses == 2 and recreate()
    client.assert_produced(TOPIC, "coffee")
    assert client.pauses == 2


@pytest.mark.slow
def test_a_wait_finds_a_topic_that_is_created_later(client):
    produce_at(client, 2, "tea")
    client.assert_produced(TOPIC, "tea", times=1)
    assert client.pauses == 2


WAITS = {
    "assert_not_produced": lambda client: client.assert_not_produced(TOPIC, "soup", timeout=20),
    "assert_produced": lambda client: client.assert_produced(TOPIC, "soup", timeout=20),
    "predicate": lambda client: client.assert_produced(TOPIC, lambda value: value == b"soup", timeout=20),
    "quiet": lambda client: client.assert_produced(TOPIC, "tea", times=1, quiet=20),
    "consume": lambda client: client.consume(TOPIC, count=3, timeout=20),
    "wait_until_consumed": lambda client: client.wait_until_consumed("billing", TOPIC, timeout=20),
    "assert_consumed": lambda client: client.assert_consumed("billing", TOPIC, timeout=20),
    "assert_committed": lambda client: client.assert_committed("billing", TOPIC, timeout=20),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", WAITS)
def test_polls_do_not_decode_old_records_again(client, name, monkeypatch):
    client.produce(TOPIC, "tea", "cake")
    with client.transaction("commit") as transaction:
        transaction.commit_offsets("billing", {(TOPIC, 0): 1})
    batches, read = [], consumer.read_record_fields
    monkeypatch.setattr(consumer, "read_record_fields", lambda batch: batches.append(batch) or read(batch))
    with suppress(AssertionError, TimeoutError):
        WAITS[name](client)
    assert client.pauses == 20
    assert 2 <= len(batches) <= 3


@dataclass
class Group:
    """A group that commits random offsets, and the model's verdicts on its progress."""

    history: History
    offsets: dict = field(default_factory=dict)

    def commit(self):
        rng, kafka = self.history.rng, self.history.kafka
        for partition, end in kafka.offsets(TOPIC).items():
            if rng.random() < 0.8:
                visible = [offset + 1 for index, offset, _ in self.history.view().committed if index == partition]
                needed = max(visible, default=0)
                self.offsets[partition] = rng.choice([max(0, needed - 1), needed, needed, end, end, end + 1])
        if self.offsets:
            with kafka.transaction("commits") as transaction:
                transaction.commit_offsets("billing", {(TOPIC, index): each for index, each in self.offsets.items()})

    def is_done(self, partition, end):
        """Return whether the group is at the end, or only markers and aborted records are left for it."""
        position = self.offsets.get(partition, 0)
        entries = [entry for entry in self.history.entries if entry.partition == partition]
        is_open = any(entry.state == "open" for entry in entries)
        is_left = any(each.is_deleted or each.state == "committed" for each in entries if each.offset >= position)
        return position >= end or not (is_open or is_left)


def passes(call, *arguments, **options):
    try:
        call("billing", TOPIC, *arguments, timeout=0, **options)
    except (AssertionError, TimeoutError):
        return False
    return True


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_assertions_on_offsets_agree_with_the_model(client, seed):
    rng = random.Random(seed)
    history = History(client, rng)
    history.create()
    group = Group(history)
    changes = [history.produce, history.produce_in_transaction, history.end_transaction, history.delete_records]
    for _ in range(20):
        rng.choices(changes, weights=[2, 3, 4, 2])[0]()
        group.commit()
        ends = client.offsets(TOPIC)
        is_done = all(group.is_done(partition, end) for partition, end in ends.items())
        assert passes(client.wait_until_consumed) == is_done, group
        assert passes(client.assert_consumed) == (is_done and any(ends.values()) and bool(group.offsets)), group
        for partition, end in ends.items():
            position, guess = group.offsets.get(partition), max(0, group.offsets.get(partition, 0) + rng.randint(-1, 1))
            is_at_end = position is not None and position <= end and group.is_done(partition, end)
            assert passes(client.assert_committed, partition=partition) == is_at_end, group
            assert passes(client.assert_committed, guess, partition=partition) == (guess == position), group


@pytest.mark.slow
def test_a_commit_counts_only_for_its_group_and_topic(client):
    for topic in (TOPIC, "refunds"):
        client.produce(topic, "tea")
    for group, topic in (("billing", "refunds"), ("shipping", TOPIC)):
        with client.transaction() as transaction:
            transaction.commit_offsets(group, {(topic, 0): 1})
    assert not any(map(passes, (client.wait_until_consumed, client.assert_consumed, client.assert_committed)))
    assert not passes(client.assert_committed, 1)


@pytest.mark.slow
def test_a_topic_without_committed_records_is_not_consumed(client):
    client.topic(TOPIC)
    with client.transaction() as transaction:
        transaction.commit_offsets("billing", {(TOPIC, 0): 0})
    with pytest.raises(AssertionError, match="the topic is empty"):
        client.assert_consumed("billing", TOPIC)
    with client.transaction() as transaction:
        transaction.produce(TOPIC, "tea")
        transaction.abort()
    with pytest.raises(AssertionError, match="only aborted records"):
        client.assert_consumed("misspelled", TOPIC)


@pytest.mark.slow
@pytest.mark.parametrize("is_other_open", [False, True])
@pytest.mark.parametrize("blocked", [0, 1])
def test_a_record_behind_an_open_transaction_is_found_in_each_partition(client, blocked, is_other_open, monkeypatch):
    monkeypatch.setattr("blumfeld.client.consumer.blocked.PAGE_RECORDS", 1)
    client.topic(TOPIC, partitions=2)
    client.produce(TOPIC, "tea", "jam", "jam", "jam", "jam", partition=1 - blocked)  # Both partitions use each offset.
    with client.transaction() as transaction:
        for partition in (0, 1) if is_other_open else (blocked,):
            transaction.produce(TOPIC, "soup", partition=partition)
        for value in ("tea", "cake", "pie"):
            client.produce(TOPIC, value, partition=blocked)
        client.assert_not_produced(TOPIC, "soup", read_committed=True, timeout=0)
        for value, times in (("tea", 1), ("cake", 0), ("pie", 0)):
            with pytest.raises(AssertionError, match="An earlier open transaction"):
                client.assert_produced(TOPIC, value, times=times, read_committed=True)
        with pytest.raises(AssertionError, match="An earlier open transaction"):
            client.assert_not_produced(TOPIC, "pie", read_committed=True, timeout=0)


@pytest.mark.quick_sample(one_in=9)
@pytest.mark.parametrize(
    ("headers", "is_match"),
    [
        ({"waiter": "Ada"}, True),
        ({"waiter": "Bo", "note": None}, True),
        ({"note": ...}, True),
        ({"waiter": "Cy"}, False),
        ({"table": "Ada"}, False),
        ({"table": None}, False),
        ({"table": ...}, False),
        ({"waiter": "Ada", "note": ""}, False),
        ({"note": "", "waiter": "Ada"}, False),
    ],
    ids=str,
)
def test_each_expected_header_must_match_one_of_the_record(client, headers, is_match):
    client.produce(TOPIC, "tea", headers=[("waiter", "Ada"), ("waiter", "Bo"), ("note", None)])
    client.assert_produced(TOPIC, "tea", headers=headers, times=int(is_match))


@pytest.mark.slow
def test_times_zero_watches_for_an_explicit_timeout(client):
    client.topic(TOPIC)
    produce_at(client, 3, "tea")
    with pytest.raises(AssertionError, match=r"\(expected 0\)"):
        client.assert_produced(TOPIC, times=0, timeout=5)


@pytest.mark.slow
def test_a_record_that_was_deleted_before_its_commit_is_not_consumed(client):
    client.produce(TOPIC, "tea", "cake")
    client._run(purge_topic(client._cluster, TOPIC, [0], before_offset=2))
    for position in (1, 2):
        with client.transaction() as transaction:
            transaction.commit_offsets("billing", {(TOPIC, 0): position})
        assert passes(client.assert_consumed) == (position == 2)
