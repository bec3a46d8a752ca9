"""Tests that Kafka Streams with `exactly_once_v2` counts exactly despite application and broker failures.

The tests cover both the classic protocol and the streams group protocol (KIP-1071).
"""

from __future__ import annotations

import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import pytest

from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.list_transactions import ListTransactionsRequest
from blumfeld.testing import Cluster, Kafka, unique_name
from tests.helpers.raw import Raw
from tests.interop.coordinators import coordinator_of, kill_and_restart
from tests.interop.word_count import TIMEOUT_S, WordCount

pytestmark = [pytest.mark.java, pytest.mark.slow]

WORDS = ("one", "two", "three", "four", "five", "six", "seven")
REPEATED_KILLS = [pytest.param(protocol, 3, marks=pytest.mark.full) for protocol in ("classic", "streams")]
SHORT_SESSION = {
    "group.streams.min.session.timeout.ms": "6000",
    "group.streams.session.timeout.ms": "6000",
    "group.streams.min.heartbeat.interval.ms": "1000",
    "group.streams.heartbeat.interval.ms": "1000",
}
"""A short session, so that a killed member expires as quickly as the application's classic setting allows."""


def count_with_faults(kafka: Kafka, directory: Path, protocol: str, faults: list[Callable[[WordCount], None]]) -> None:
    """Produce lines, kill the application after each fault, and check that the final counts are exact."""
    app, rng = WordCount(kafka, unique_name("words"), directory, protocol), random.Random(3)
    kafka.topic(app.source, partitions=2)
    kafka.topic(app.target, partitions=2)
    expected: Counter[str] = Counter()

    def produce_lines(lines: int) -> None:
        sentences = [" ".join(rng.choices(WORDS, k=5)) for _ in range(lines)]
        expected.update(word for line in sentences for word in line.split())
        for partition in range(2):
            kafka.produce(app.source, *[line.encode() for line in sentences[partition::2]], partition=partition)

    def counts() -> dict[str, list[int]]:
        found: dict[str, list[int]] = {}
        for record in kafka.consume(app.target, read_committed=True):
            found.setdefault(record.key.decode(), []).append(int(record.value))
        return found

    for fault in faults:
        before = sum(map(len, counts().values()))
        with app.running():
            produce_lines(400)
            kafka.wait_until(
                lambda at=before: sum(map(len, counts().values())) > at, "the application emits new counts", TIMEOUT_S
            )
            produce_lines(400)
            fault(app)
    with app.running():
        kafka.wait_until(
            lambda: {word: seen[-1] for word, seen in counts().items()} == expected, "all words are counted", TIMEOUT_S
        )
        found = counts()
    assert {word: seen[-1] for word, seen in found.items()} == expected
    assert all(one < two for seen in found.values() for one, two in pairwise(seen)), "a word was counted twice"
    kafka.wait_until(
        lambda: app.name in groups_of(kafka, protocol), f"the group is listed with type {protocol}", TIMEOUT_S
    )


def groups_of(kafka: Kafka, protocol: str) -> set[str]:
    """Return the IDs of all groups of this type on the reachable brokers."""
    request = ListGroupsRequest(states_filter=[], types_filter=[protocol])
    found = set()
    for server in kafka.bootstrap_servers.split(","):
        with suppress(ConnectionError), Raw(server) as raw:
            found |= {group.group_id for group in raw.ask(request, 5).groups}
    return found


@pytest.mark.parametrize(("protocol", "kills"), [("streams", 1), *REPEATED_KILLS])
def test_counts_are_exact_when_the_application_is_killed(tmp_path: Path, protocol: str, kills: int) -> None:
    with Cluster(data=tmp_path / "data", profile="none", config=SHORT_SESSION) as cluster:
        count_with_faults(cluster.kafka, tmp_path, protocol, [lambda _: None] * kills)


@pytest.mark.parametrize(("protocol", "kills"), [("classic", 1), *REPEATED_KILLS])
def test_counts_are_exact_when_brokers_are_also_killed(tmp_path: Path, protocol: str, kills: int) -> None:
    with Cluster(3, data=tmp_path / "data", timeout_s=TIMEOUT_S, config=SHORT_SESSION) as cluster:
        kafka = cluster.kafka

        def coordinator(app: WordCount) -> int:
            """Return the ID of a broker that coordinates one of the application's transactional IDs."""
            request = ListTransactionsRequest(state_filters=[], producer_id_filters=[])
            for broker in cluster.brokers.values():
                with Raw(f"{broker.host}:{broker.port}") as raw:
                    listed = raw.ask(request, 0).transaction_states
                if any(state.transactional_id.startswith(app.name) for state in listed):
                    return broker.id
            raise AssertionError("the application has no transactions")

        victims = [
            coordinator,
            lambda app: kafka.leaders(app.target)[0],
            lambda app: coordinator_of(kafka, app.name, 0),
        ]
        restarting: list[threading.Thread | None] = [None]

        def kill(app: WordCount) -> None:
            restarting.append(kill_and_restart(cluster, victims.pop(0)(app), restarting[-1]))
            time.sleep(2)  # let the application run against the two remaining brokers

        count_with_faults(kafka, tmp_path, protocol, [kill] * kills)
        for thread in restarting[1:]:
            thread.join()
