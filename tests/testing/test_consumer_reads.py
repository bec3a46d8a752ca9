"""Tests the waits, notes and report lines that depend on what a group's consumers have fetched."""

from types import SimpleNamespace

import pytest

from blumfeld.control.client import Control
from blumfeld.protocol.keys import ApiKey
from blumfeld.testing import consumer_reads, failure_report
from blumfeld.testing.helpers import notices, polling
from blumfeld.testing.kafka import connection_of
from tests.helpers.tracked_cluster import JOIN, tracked_cluster

ASSIGNMENT = b"\0\0\0\0\0\1\0\6orders\0\0\0\1\0\0\0\0\xff\xff\xff\xff"


@pytest.fixture
def world():
    with tracked_cluster() as found:
        connection_of(found.kafka).cluster = found.state()
        yield found


@pytest.fixture
def notes(monkeypatch):
    found = []
    monkeypatch.setattr(notices, "note_takers", [lambda text, key: found.append(text)])
    return found


class Consumer:
    """The only member of a group, which sends each request when it is told to."""

    def __init__(self, world, client_id="shop", group="shop", joins=True):
        self.client = world.connect(client_id)
        self.member = {"group_id": group, "member_id": "", "generation_id_or_member_epoch": -1}
        if joins:
            joined = self.client.send(ApiKey.JOIN_GROUP, JOIN | {"group_id": group}, 2)
            self.member |= {"member_id": joined.member_id, "generation_id_or_member_epoch": joined.generation_id}
            sync = {"group_id": group, "member_id": joined.member_id, "generation_id": joined.generation_id}
            assignments = [{"member_id": joined.member_id, "assignment": ASSIGNMENT}]
            self.client.send(ApiKey.SYNC_GROUP, sync | {"assignments": assignments}, 2)
        self.client.send(ApiKey.OFFSET_FETCH, {"groups": [{"group_id": group, "topics": None}]}, 8)
        self.fetch, self.close = self.client.fetch, self.client.close

    def ask_for_end(self):
        topics = [{"name": "orders", "partitions": [{"partition_index": 0, "timestamp": -1}]}]
        response = self.client.send(ApiKey.LIST_OFFSETS, {"replica_id": -1, "topics": topics})
        return response.topics[0].partitions[0].offset

    def commit(self, offset):
        topics = [{"name": "orders", "partitions": [{"partition_index": 0, "committed_offset": offset}]}]
        self.client.send(ApiKey.OFFSET_COMMIT, self.member | {"topics": topics})


def timed(world, monkeypatch, call, events):
    """Run a wait, and each of the `events` once its number of seconds has passed. Return the time and the error."""
    started_s, pending = polling.now_s(), sorted(events.items())

    def sleep(_):
        world.pause(0.1)
        while pending and polling.now_s() - started_s >= pending[0][0]:
            pending.pop(0)[1]()

    monkeypatch.setattr(polling, "sleep", sleep)
    try:
        call()
    except AssertionError as error:
        return polling.now_s() - started_s, str(error)
    return polling.now_s() - started_s, None


def about(seconds):
    return pytest.approx(seconds + 0.2, abs=0.3)


@pytest.mark.slow
@pytest.mark.parametrize("joins", [True, False])
@pytest.mark.parametrize("assertion", ["assert_consumed", "assert_committed"])
def test_an_assertion_waits_for_the_automatic_commit_after_a_fetch(world, monkeypatch, assertion, joins):
    world.kafka.produce("orders", "tea")
    consumer = Consumer(world, joins=joins)
    events = {3: lambda: consumer.fetch(0), 8.5: lambda: consumer.commit(1)}
    result = timed(world, monkeypatch, lambda: getattr(world.kafka, assertion)("shop", "orders"), events)
    assert result == (about(8.5), None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("case", "seconds"),
    {
        "no fetch": 5,
        "one fetch": 9,
        "the same records again": 9,
        "a restart of the consumer": 13,
        "new records all the time": 15,
        "the consumer has ended": 5,
        "another group's fetch": 5,
        "an explicit timeout": 5,
        "an external cluster": 7,
        "a silent broker": 7,
    }.items(),
)
def test_how_long_an_assertion_waits_in_vain(world, monkeypatch, case, seconds):
    for _ in range(6):
        world.kafka.produce("orders", "tea")
    consumer = Consumer(world)
    events = {3: lambda: consumer.fetch(0)} | {
        "no fetch": {3: lambda: consumer.fetch(6)},
        "the same records again": {7: lambda: consumer.fetch(0)},
        "a restart of the consumer": {7: lambda: world.connect().fetch(0)},
        "new records all the time": {3 * n: lambda n=n: consumer.fetch(n) for n in range(1, 6)},
        "the consumer has ended": {4: consumer.close},
        "another group's fetch": {3: lambda: Consumer(world, "mail", "mail").fetch(0)},
    }.get(case, {})
    if case == "an external cluster":
        connection_of(world.kafka).cluster = None
    if case == "a silent broker":
        connection_of(world.kafka).cluster.brokers[2] = SimpleNamespace(is_running=True, control=Control(None))
    timeout = 5 if case == "an explicit timeout" else None
    waited_s, error = timed(
        world, monkeypatch, lambda: world.kafka.assert_consumed("shop", "orders", timeout=timeout), events
    )
    assert waited_s == about(seconds)
    assert "auto.commit.interval.ms" in error


@pytest.mark.slow
def test_a_fetch_from_before_the_tracking_gets_the_whole_interval(world, monkeypatch):
    world.kafka.produce("orders", "tea")
    world.restart()
    connection_of(world.kafka).cluster = world.state()
    world.connect().fetch(1)
    assert timed(world, monkeypatch, lambda: world.kafka.assert_consumed("shop", "orders"), {})[0] == about(6)


@pytest.mark.slow
@pytest.mark.parametrize("method", ["assert_consumed", "assert_committed", "wait_until_consumed"])
def test_a_report_names_a_commit_that_came_too_late_instead_of_lag_0(world, method):
    world.kafka.produce("orders", "tea")
    consumer = Consumer(world)
    with pytest.raises((AssertionError, TimeoutError)):
        getattr(world.kafka, method)("shop", "orders", timeout=0)
    consumer.commit(1)
    first, second = (list(failure_report._groups(world.kafka, [])) for _ in range(2))
    assert first[0].endswith("committed {0: 1} for orders only after the test had stopped waiting")
    assert second[0].endswith("lag 0")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("case", "seconds"),
    {"a fetch": 0.4, "no fetch": 1, "out of range": 1, "a lookalike group": 0.4, "an external cluster": 0}.items(),
)
def test_the_wait_for_an_assignment_includes_the_first_fetch(world, monkeypatch, case, seconds):
    consumer = Consumer(world)
    world.connect("mail").fetch(0)
    if case == "a lookalike group":
        Consumer(world, group="mail").fetch(0)
    if case == "an external cluster":
        connection_of(world.kafka).cluster = None
    events = {} if case == "no fetch" else {0.4: lambda: consumer.fetch(9 if case == "out of range" else 0)}
    waited_s, _ = timed(world, monkeypatch, lambda: world.kafka.wait_for_assignment("shop"), events)
    assert seconds <= waited_s < seconds + 0.3


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(("timeout", "seconds"), [(0, 0), (0.4, 0.4), (5, 1)])
def test_the_wait_for_the_first_fetch_ends_at_the_timeout(world, monkeypatch, timeout, seconds):
    Consumer(world)
    waited_s, _ = timed(world, monkeypatch, lambda: world.kafka.wait_for_assignment("shop", timeout=timeout), {})
    assert seconds <= waited_s < seconds + 0.3


@pytest.mark.slow
def test_a_fetch_from_before_a_rebalance_does_not_count_for_the_new_member(world, monkeypatch):
    first, second = Consumer(world), world.connect()
    first.fetch(0)
    second.start(ApiKey.JOIN_GROUP, JOIN, 2)
    joined = first.client.send(ApiKey.JOIN_GROUP, JOIN | {"member_id": first.member["member_id"]}, 2)
    assignments = [{"member_id": member.member_id, "assignment": ASSIGNMENT} for member in joined.members]
    sync = {"group_id": "shop", "member_id": joined.member_id, "generation_id": joined.generation_id}
    first.client.send(ApiKey.SYNC_GROUP, sync | {"assignments": assignments}, 2)
    events = {0.4: lambda: second.fetch(0)}
    waited_s, _ = timed(world, monkeypatch, lambda: world.kafka.wait_for_assignment("shop", members=2), events)
    assert 0.4 <= waited_s < 0.7


def late_starts(world):
    return list(consumer_reads.describe_late_starts(connection_of(world.kafka), "orders", ["shop", "mail"]))


@pytest.mark.slow
@pytest.mark.parametrize("has_other_reader", [False, True])
def test_a_consumer_that_starts_after_the_records_is_named(world, notes, has_other_reader):
    world.kafka.produce("orders", "tea")
    world.kafka.produce("orders", "milk")
    if has_other_reader:
        Consumer(world, "mail", "mail").fetch(0)
    consumer = Consumer(world)
    consumer.fetch(consumer.ask_for_end())
    consumer.commit(2)
    world.kafka.assert_consumed("shop", "orders")
    (note,), (line,) = notes, late_starts(world)
    assert "group shop only committed the end offset of orders and never fetched the records" in note
    assert line.startswith(
        "consumer shop started at the end of orders and missed offsets 0 to 1 of orders-0: set auto."
    )


@pytest.mark.slow
def test_only_the_records_after_the_log_start_count(world, notes):
    consumer = Consumer(world)
    world.kafka.produce("orders", "of an earlier test")
    consumer.fetch(0)
    topics = [{"name": "orders", "partitions": [{"partition_index": 0, "offset": 1}]}]
    consumer.client.send(ApiKey.DELETE_RECORDS, {"topics": topics}, 2)
    world.kafka.produce("orders", "tea")
    consumer.fetch(consumer.ask_for_end())
    consumer.commit(2)
    world.kafka.assert_consumed("shop", "orders")
    assert len(notes) == 1
    assert "missed offset 1 of orders-0" in late_starts(world)[0]


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("then", ["nothing", "a restart", "a restart with a new client ID", "a broker restart"])
def test_a_consumer_that_has_fetched_the_records_is_not_named(world, notes, then):
    consumer = Consumer(world, joins=False)
    consumer.fetch(consumer.ask_for_end())
    world.kafka.produce("orders", "tea")
    consumer.fetch(0)
    if then == "a broker restart":
        world.restart()
        connection_of(world.kafka).cluster = world.state()
    if then != "nothing":
        consumer.close()
        consumer = Consumer(world, "shop-2" if "new" in then else "shop", joins=False)
    consumer.fetch(consumer.ask_for_end())  # some services ask for the end offset to measure their lag
    consumer.commit(1)
    world.kafka.assert_consumed("shop", "orders")
    assert (notes, late_starts(world)) == ([], [])


@pytest.mark.slow
def test_a_commit_that_the_test_has_prepared_is_not_named(world, notes):
    world.kafka.produce("orders", "tea")
    consumer = Consumer(world, joins=False)
    consumer.commit(1)
    consumer.fetch(1)
    world.kafka.assert_consumed("shop", "orders")
    assert (notes, late_starts(world)) == ([], [])
