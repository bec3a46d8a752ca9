"""Tests the atomicity of transactions with third-party clients, including broker failures.

Set $TRANSACTIONS_OF to the address of another cluster, such as Apache Kafka, to run the tests against it.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

import pytest

from blumfeld.testing import Cluster, Kafka, unique_name
from tests.cluster_e2e.helpers import wait_for_markers
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.clients.transactions import (
    READERS,
    TRANSACTIONS,
    Fenced,
    Java,
    KafkaPythonTransactions,
    Transactions,
    read_with_confluent,
)
from tests.interop.coordinators import coordinator_of, kill_and_restart


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kafka]:
    """A single broker with default settings."""
    if others := os.environ.get("TRANSACTIONS_OF"):
        with Kafka(others, timeout_s=TIMEOUT_S) as found:
            yield found
        return
    with Cluster(data=tmp_path_factory.mktemp("data"), profile="none", timeout_s=TIMEOUT_S) as cluster:
        yield cluster.kafka


LONG_S = 200
"""Timeout for the failover test on a busy machine."""
Start = Callable[..., Transactions]


CLIENTS = [pytest.param(kind, marks=[pytest.mark.java] if kind is Java else [], id=kind.name) for kind in TRANSACTIONS]
HANGS_ON_FAILOVER = KafkaPythonTransactions
"""kafka-python 3.0 drops a request if the coordinator refuses the connection, then waits forever for the response."""


@pytest.fixture(params=CLIENTS)
def start(request: pytest.FixtureRequest) -> Iterator[Start]:
    """A function `start(servers, transactional_id)` that starts an application instance with the current client."""
    started: list[Transactions] = []

    def start(*arguments: object, **options: object) -> Transactions:
        started.append(request.param(*arguments, **options))
        return started[-1]

    yield start
    for app in started:
        with suppress(Exception):  # closing a fenced instance can fail
            app.close()


@pytest.mark.slow
def test_consume_transform_produce_is_exactly_once(kafka: Kafka, start: Start) -> None:
    servers, group, name = kafka.bootstrap_servers, unique_name("group"), unique_name("app")
    source, target = kafka.topic("source-" + name), kafka.topic("target-" + name)
    values = [b"%03d" % n for n in range(60)]
    kafka.produce(source, *values)

    def work(app: Transactions, count: int) -> int:
        taken = app.take(count)
        app.begin()
        app.send(target, *[b"done " + value for value in taken])
        app.send_offsets()
        return len(taken)

    first = start(servers, name)
    first.join(group, source)
    done = work(first, 15)
    assert kafka.committed(group) == {}
    first.commit()
    kafka.wait_until(lambda: kafka.committed(group) == {(source, 0): done}, "the transaction's offsets are committed")
    work(first, 15)
    first.abort()
    assert kafka.committed(group) == {(source, 0): done}
    first.close()

    second = start(servers, name)
    second.join(group, source)
    while done < len(values):
        done += work(second, 1)
        second.commit()
    second.close()
    kafka.wait_until(lambda: kafka.committed(group) == {(source, 0): len(values)}, "all offsets are committed")
    wait_for_markers(kafka, name)
    expected = [b"done " + value for value in values]
    for read in READERS:
        assert read(servers, target, committed=True) == expected
        assert len(read(servers, target, committed=False)) >= len(values) + 15


@pytest.mark.slow
def test_second_instance_fences_the_first(kafka: Kafka, start: Start) -> None:
    name = unique_name("app")
    topic = kafka.topic(name)
    zombie = start(kafka.bootstrap_servers, name)
    zombie.begin()
    zombie.send(topic, b"zombie's")
    successor = start(kafka.bootstrap_servers, name)
    successor.begin()
    successor.send(topic, b"heir's")
    with pytest.raises(Fenced):
        zombie.commit()
    successor.commit()
    wait_for_markers(kafka, name)
    assert read_with_confluent(kafka.bootstrap_servers, topic, committed=True) == [b"heir's"]


@pytest.mark.slow
def test_read_committed_stops_at_open_and_skips_aborted_transactions(kafka: Kafka, start: Start) -> None:
    servers, name = kafka.bootstrap_servers, unique_name("app")
    topic = kafka.topic(name)
    one, two = start(servers, name), start(servers, name + "-2")
    kafka.produce(topic, b"before")
    one.begin()
    one.send(topic, b"open")
    two.begin()
    two.send(topic, b"later")
    two.commit()
    kafka.produce(topic, b"plain")
    for read in READERS:
        assert read(servers, topic, committed=True) == [b"before"]
        assert read(servers, topic, committed=False) == [b"before", b"open", b"later", b"plain"]
    one.abort()
    wait_for_markers(kafka, name, name + "-2")
    for read in READERS:
        assert read(servers, topic, committed=True) == [b"before", b"later", b"plain"]
        assert read(servers, topic, committed=False) == [b"before", b"open", b"later", b"plain"]
    one.begin()
    one.send(topic, b"the next")
    one.commit()
    wait_for_markers(kafka, name)
    assert READERS[0](servers, topic, committed=True) == [b"before", b"later", b"plain", b"the next"]


@pytest.mark.slow
def test_timed_out_transaction_is_aborted(kafka: Kafka, start: Start) -> None:
    servers, name = kafka.bootstrap_servers, unique_name("app")
    topic = kafka.topic(name)
    slow = start(servers, name, timeout_ms=1000)
    slow.begin()
    slow.send(topic, b"too late")
    kafka.produce(topic, b"plain")

    def seen() -> list[bytes]:
        return read_with_confluent(servers, topic, committed=True)

    kafka.wait_until(lambda: seen() == [b"plain"], "the open transaction no longer blocks consumers", TIMEOUT_S)
    with pytest.raises(Fenced):
        slow.commit()
    again = start(servers, name)
    again.begin()
    again.send(topic, b"in time")
    again.commit()
    wait_for_markers(kafka, name)
    assert seen() == [b"plain", b"in time"]


# Broker failures during transactions in a three-broker cluster


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(3, data=tmp_path_factory.mktemp("three"), timeout_s=TIMEOUT_S) as cluster:
        yield cluster


@pytest.mark.slow
@pytest.mark.parametrize("start", [one for one in CLIENTS if one.id != HANGS_ON_FAILOVER.name], indirect=True)
def test_transform_is_exactly_once_when_brokers_fail_mid_transaction(three: Cluster, start: Start) -> None:
    kafka, name = three.kafka, unique_name("app")
    group, source, target = "group-" + name, kafka.topic("source-" + name), kafka.topic("target-" + name)
    values = [b"%03d" % n for n in range(200)]
    kafka.produce(source, *values)
    victims = {
        3: lambda: coordinator_of(kafka, name, 1),
        6: lambda: kafka.leaders(target)[0],
        9: lambda: coordinator_of(kafka, group, 0),
    }
    app: Transactions | None = None
    restarting: threading.Thread | None = None
    transactions, deadline, errors = 0, time.monotonic() + LONG_S, []
    while kafka.committed(group) != {(source, 0): len(values)}:
        assert time.monotonic() < deadline, f"{kafka.committed(group)} after {transactions} transactions, {errors}"
        try:
            if app is None:
                app = start(kafka.bootstrap_servers, name)
                app.join(group, source)
            taken = app.poll()
            if not taken:  # no assignment yet, or all records are done and the last offsets are not visible yet
                continue
            app.begin()
            app.send(target, *taken[:5])
            transactions += 1
            if transactions in victims:
                restarting = kill_and_restart(three, victims.pop(transactions)(), restarting)
            app.send(target, *taken[5:])
            app.send_offsets()
            app.commit()
        except Exception as error:  # an application would restart from its committed offsets
            errors.append(repr(error))
            if app is not None:
                with suppress(Exception):
                    app.close()
            app = None
    assert not victims
    assert restarting is not None
    restarting.join()
    wait_for_markers(kafka, name)  # the offsets can become visible before the records
    assert read_with_confluent(kafka.bootstrap_servers, target, committed=True) == values
