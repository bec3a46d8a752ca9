"""Tests share group delivery and acknowledgement with third-party clients, including failures.

Set $SHARES_OF to the address of another cluster, such as Apache Kafka, to run the tests against it.
"""

from __future__ import annotations

import os
import threading
import time
from collections import Counter
from collections.abc import Iterator
from typing import TypeAlias

import pytest

from blumfeld.testing import Cluster, Kafka, unique_name
from tests.helpers.waiting import wait_until
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.clients.shares import SHARES, Confluent, Java, Member, set_group_config, take
from tests.interop.clients.transactions import ConfluentTransactions
from tests.interop.java_shares import DeliveredRecord

Client: TypeAlias = Confluent | Java
SESSION_S = 40
"""A timeout below the member session timeout, after which records would be released anyway."""
EXPLICIT = {"share_acknowledgement_mode": "explicit"}
CLIENTS = [pytest.param(kind, marks=[pytest.mark.java] if kind is Java else [], id=kind.name) for kind in SHARES]


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kafka]:
    """A single broker with default settings."""
    if others := os.environ.get("SHARES_OF"):
        with Kafka(others, timeout_s=TIMEOUT_S) as found:
            yield found
        return
    with Cluster(data=tmp_path_factory.mktemp("data"), profile="none", timeout_s=TIMEOUT_S) as cluster:
        yield cluster.kafka


@pytest.fixture(scope="module", params=CLIENTS)
def client(request: pytest.FixtureRequest) -> Iterator[Client]:
    """A factory for share group members."""
    found: Client = request.param()
    yield found
    found.close()


@pytest.fixture
def group(kafka: Kafka) -> str:
    """A share group that starts at the earliest offset."""
    name = unique_name("group")
    set_group_config(kafka.bootstrap_servers, name, share_auto_offset_reset="earliest")
    return name


def values(taken: list[DeliveredRecord]) -> list[str]:
    return [record.value for record in taken]


@pytest.mark.slow
def test_members_share_a_partition(kafka: Kafka, client: Client, group: str) -> None:
    topic = kafka.topic(unique_name("topic"), partitions=1)
    members = [client.member(kafka.bootstrap_servers, group, topic, max_poll_records=5) for _ in range(3)]
    taken: list[list[str]] = [[], [], []]
    deadline = time.monotonic() + TIMEOUT_S
    written = 0
    while written < 300 or not all(taken) or sum(map(len, taken)) < written:
        assert time.monotonic() < deadline, f"the members received {list(map(len, taken))} of {written} records"
        if written < 300 or not all(taken):  # a member can get its assignment several heartbeats after the others
            kafka.produce(topic, *[b"%d" % n for n in range(written, written + 10)])
            written += 10
        for mine, member in zip(taken, members, strict=True):
            mine += values(member.poll(100))
    assert sorted(int(value) for mine in taken for value in mine) == list(range(written))
    for member in members:
        assert member.commit() == {}
        member.close()


def test_only_released_records_are_redelivered_up_to_the_delivery_limit(
    kafka: Kafka, client: Client, group: str
) -> None:
    topic = kafka.topic(unique_name("topic"), partitions=1)
    kafka.produce(topic, b"good", b"later", b"bad")
    member = client.member(kafka.bootstrap_servers, group, topic, **EXPLICIT)
    assert values(take(member, 3)) == ["good", "later", "bad"]
    member.acknowledge("ACCEPT", "good")
    member.acknowledge("RELEASE", "later")
    member.acknowledge("REJECT", "bad")
    assert member.commit() == {}
    for deliveries in range(2, 6):
        [again] = take(member, 1)
        assert (again.value, again.deliveries) == ("later", deliveries)
        member.acknowledge("RELEASE", "later")
        assert member.commit() == {}
    kafka.produce(topic, b"next")
    assert values(take(member, 1)) == ["next"], "a record must be delivered at most five times"
    member.acknowledge("ACCEPT", "next")
    assert member.commit() == {}
    member.close()


@pytest.mark.slow
def test_records_are_redelivered_after_acquisition_lock_expires(client: Client) -> None:
    with Cluster(timeout_s=TIMEOUT_S) as cluster:
        kafka, servers, group = cluster.kafka, cluster.bootstrap_servers, "group"
        set_group_config(servers, group, share_auto_offset_reset="earliest", share_record_lock_duration_ms=15_000)
        topic = kafka.topic("topic", partitions=1)
        kafka.produce(topic, b"one", b"two")
        cluster.clock.freeze()
        silent = client.member(servers, group, topic, client_id="silent", **EXPLICIT)
        assert len(take(silent, 2)) == 2
        # If records arrive just as a poll asks for more, the Java client keeps fetching and would acquire them again.
        cluster.fault("share_fetch", client_id="silent", error="SHARE_SESSION_LIMIT_REACHED")
        other = client.member(servers, group, topic, **EXPLICIT)
        cluster.clock.advance(seconds=14)
        assert other.poll(1_000) == []
        cluster.clock.advance(seconds=2)
        again = take(other, 2)
        assert [(record.value, record.deliveries) for record in again] == [("one", 2), ("two", 2)]
        other.acknowledge("ACCEPT", "two")
        assert other.commit() == {}
        silent.acknowledge("RELEASE", "one", "two")
        assert silent.commit(), "an acknowledgement after the lock expired must fail"
        other.acknowledge("ACCEPT", "one")
        assert other.commit() == {}
        silent.close()
        other.close()


def test_records_are_released_immediately_when_a_member_leaves(kafka: Kafka, client: Client, group: str) -> None:
    set_group_config(kafka.bootstrap_servers, group, share_record_lock_duration_ms=60_000)
    topic = kafka.topic(unique_name("topic"), partitions=1)
    kafka.produce(topic, b"one", b"two")
    leaving = client.member(kafka.bootstrap_servers, group, topic, **EXPLICIT)
    assert len(take(leaving, 2)) == 2
    leaving.acknowledge("ACCEPT", "one")
    leaving.close()
    staying = client.member(kafka.bootstrap_servers, group, topic)
    assert [(record.value, record.deliveries) for record in take(staying, 1, SESSION_S)] == [("two", 2)]
    staying.close()


@pytest.mark.slow
def test_read_committed_share_group_skips_aborted_and_open_transactions(
    kafka: Kafka, client: Client, group: str
) -> None:
    set_group_config(kafka.bootstrap_servers, group, share_isolation_level="read_committed")
    topic = kafka.topic(unique_name("topic"), partitions=1)
    app = ConfluentTransactions(kafka.bootstrap_servers, unique_name("app"))
    for value, ends in ((b"one", app.commit), (b"nothing", app.abort), (b"two", app.commit)):
        app.begin()
        app.send(topic, value)
        ends()
    kafka.consume(topic, read_committed=True, count=2)  # wait for the last marker, so that one poll returns both
    member = client.member(kafka.bootstrap_servers, group, topic, **EXPLICIT)
    assert values(take(member, 2)) == ["one", "two"]
    member.acknowledge("ACCEPT", "one", "two")
    assert member.commit() == {}
    app.begin()
    app.send(topic, b"open")
    app.close()
    assert member.poll(1_000) == []
    member.close()


def test_share_group_follows_share_auto_offset_reset(kafka: Kafka, client: Client) -> None:
    topic, servers = kafka.topic(unique_name("topic"), partitions=1), kafka.bootstrap_servers
    kafka.produce(topic, b"old", timestamp=int(time.time() - 3600) * 1000)
    kafka.produce(topic, b"new")
    recent, latest = unique_name("recent"), unique_name("latest")
    set_group_config(servers, recent, share_auto_offset_reset="by_duration:PT10M")
    member = client.member(servers, recent, topic)
    assert values(take(member, 1)) == ["new"]
    member.close()
    member = client.member(servers, latest, topic)
    deadline, found = time.monotonic() + TIMEOUT_S, []
    while not found:
        assert time.monotonic() < deadline
        found = values(member.poll(300))
        kafka.produce(topic, b"after")
    assert set(found) == {"after"}
    member.close()


@pytest.mark.java
def test_record_limit_acquire_mode_and_lock_renewal(kafka: Kafka, group: str) -> None:
    """Only the Java client supports strict record limits (KIP-1206) and renewing a lock (KIP-1222)."""
    topic = kafka.topic(unique_name("topic"), partitions=1)
    kafka.produce(topic, *[b"%d" % n for n in range(10)])
    java = Java()
    strict = {"share_acquire_mode": "record_limit", "max_poll_records": 3}
    member = java.member(kafka.bootstrap_servers, group, topic, **EXPLICIT, **strict)
    seen: list[str] = []
    while len(seen) < 10:
        taken = values(member.poll())
        assert len(taken) <= 3
        if not taken:
            continue
        member.acknowledge("RENEW", *taken)
        assert member.commit() == {}
        assert values(take(member, len(taken))) == taken, "renewed records must be returned by the next poll"
        member.acknowledge("ACCEPT", *taken)
        assert member.commit() == {}
        seen += taken
    assert seen == [str(n) for n in range(10)]
    member.close()
    java.close()


class Worker(threading.Thread):
    """A thread that polls and accepts records, and tracks which acknowledgements were committed."""

    def __init__(self, member: Member, is_done: threading.Event) -> None:
        super().__init__(daemon=True)
        self._member = member
        self._is_done = is_done
        self.taken: list[DeliveredRecord] = []
        self.confirmed: list[str] = []
        self.in_doubt: set[str] = set()
        """The values whose commit failed. The broker may still have stored the acknowledgement."""

    def run(self) -> None:
        while not self._is_done.is_set():
            taken = self._member.poll(200)
            self.taken += taken
            if not taken:
                continue
            self._member.acknowledge("ACCEPT", *values(taken))
            errors = self._member.commit()
            for record in taken:
                if not any(place.endswith(f"-{record.partition}") for place in errors):
                    self.confirmed.append(record.value)
                else:
                    self.in_doubt.add(record.value)


@pytest.mark.slow
def test_broker_failure_neither_loses_nor_redelivers_accepted_records(client: Client) -> None:
    count = 3_000
    with Cluster(brokers=3, timeout_s=TIMEOUT_S) as cluster:
        kafka, servers, group = cluster.kafka, cluster.bootstrap_servers, "group"
        set_group_config(servers, group, share_auto_offset_reset="earliest", share_record_lock_duration_ms=15_000)
        topic = kafka.topic("topic", partitions=3)
        is_done = threading.Event()
        members = [client.member(servers, group, topic, **EXPLICIT) for _ in range(3)]
        workers = [Worker(member, is_done) for member in members]
        for worker in workers:
            worker.start()
        for first in range(0, count, 100):
            kafka.produce(topic, *[b"%d" % n for n in range(first, first + 100)])
            if first == 1_000:
                cluster.brokers[1].kill()
            if first == 2_000:
                cluster.brokers[1].start()
            time.sleep(0.1)

        def all_accepted() -> bool:
            assert all(worker.is_alive() for worker in workers)
            # A record whose commit lost its response is not delivered again if the broker had stored the
            # acknowledgement. The group's lag tells whether it had.
            acknowledged = {value for worker in workers for value in (*worker.confirmed, *worker.in_doubt)}
            return len(acknowledged) == count and [summary.lag for summary in kafka.groups()] == [0]

        wait_until(
            all_accepted,
            f"all {count} records are accepted",
            timeout_s=2 * TIMEOUT_S,
            interval_s=0.2,
            details=lambda: f"Accepted: {sum(len(worker.confirmed) for worker in workers)}",
        )
        is_done.set()
        for worker in workers:
            worker.join(TIMEOUT_S)
        for member in members:
            member.close()
    # Members accept every delivery, so a record that was redelivered after a successful commit is committed twice. The
    # time of a poll proves nothing, because a client can return records that it fetched before the failover.
    commits = Counter(value for worker in workers for value in worker.confirmed)
    repeated = [value for value, times in commits.items() if times > 1]
    assert not repeated, f"{len(repeated)} accepted records were redelivered, for example {repeated[:5]}"
    times = Counter(record.value for worker in workers for record in worker.taken)
    assert max(times.values()) <= 5
