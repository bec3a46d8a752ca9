"""Measures how many milliseconds a test waits for a new broker, a reset or a snapshot restore.

Run it with `python -m bench snapshots`. The broker has 20 topics and 10,000 records. If Go and Java are available,
kfake and Apache Kafka are measured too; there the topics are deleted, recreated and refilled instead.
"""

from __future__ import annotations

import argparse
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from bench.bytecode import keep_bytecode
from bench.peers import kfake
from bench.peers.kafka import KafkaPeer, why_unavailable
from blumfeld.testing import Cluster, Kafka

TOPICS: Final = 20
RECORDS: Final = 500
START, RESET, RESTORE = "broker start to first record", "`reset()`", "`restore()`"

Round = dict[str, float]
StartBroker = Callable[[], str]
"""A function that starts a broker and returns its bootstrap servers."""


def timed(found: Round, name: str, call: Callable[[], object]) -> None:
    """Call `call` and store its duration in milliseconds as `found[name]`."""
    started = time.perf_counter()
    call()
    found[name] = (time.perf_counter() - started) * 1000


def fill(kafka: Kafka) -> None:
    """Create and fill the topics that form the initial state."""
    for number in range(TOPICS):
        topic = kafka.topic(f"topic-{number}")
        kafka.produce(topic, *[f"order {n} ".ljust(100, ".") for n in range(RECORDS)])


def empty(kafka: Kafka) -> None:
    """Delete all topics, as a suite must if the broker has no `reset()`."""
    for topic in kafka.topics():
        kafka.delete_topic(topic)


def start_and_time(begin: StartBroker, found: Round) -> Kafka:
    """Start a broker, time its first record round trip, and return a client."""
    since = time.perf_counter()
    kafka = Kafka(begin(), timeout_s=60)
    kafka.produce("first", "two coffees")
    assert [record.value for record in kafka.consume("first")] == [b"two coffees"]
    found[START] = (time.perf_counter() - since) * 1000
    return kafka


def ours(rounds: int) -> Iterator[Round]:
    """Yield Blumfeld's timings for each round."""
    with Cluster() as cluster:
        fill(cluster.kafka)
        for _ in range(rounds):
            found: Round = {}
            with blumfeld() as begin, start_and_time(begin, found):
                pass
            timed(found, "`snapshot()`", cluster.snapshot)
            timed(found, RESTORE, cluster.restore)
            timed(found, RESET, cluster.reset)
            timed(found, "`reset()` of an empty broker", cluster.reset)
            timed(found, "`clock.advance(1)`", lambda: cluster.clock.advance(1))
            cluster.restore()
            yield found


def others(peer: Callable[[], AbstractContextManager[StartBroker]], rounds: int) -> Iterator[Round]:
    """Yield the timings of a broker without snapshots for each round."""
    for _ in range(rounds):
        found: Round = {}
        with peer() as begin, start_and_time(begin, found) as kafka:
            fill(kafka)
            timed(found, RESTORE, lambda kafka=kafka: (empty(kafka), fill(kafka)))
            timed(found, RESET, partial(empty, kafka))
            yield found


@contextmanager
def blumfeld() -> Iterator[StartBroker]:
    """Provide a function that starts a Blumfeld broker."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(Cluster()).bootstrap_servers


@contextmanager
def fake(program: Path) -> Iterator[StartBroker]:
    """Provide a function that starts a kfake broker."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(kfake.running(program))


@contextmanager
def apache_kafka() -> Iterator[StartBroker]:
    """Provide a function that starts an already formatted Apache Kafka broker."""
    with TemporaryDirectory() as directory, KafkaPeer(Path(directory) / "kafka") as peer:

        def begin() -> str:
            peer.start()
            peer.wait_ready()
            return peer.bootstrap_servers

        yield begin


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=25)
    parser.add_argument("--alone", action="store_true", help="Measure only Blumfeld")
    options = parser.parse_args(arguments)
    keep_bytecode()
    measured = {"Blumfeld": list(ours(options.rounds))}
    with TemporaryDirectory() as directory:
        program = None if options.alone else kfake.build(Path(directory))
        if program is not None:
            measured["kfake"] = list(others(partial(fake, program), 5))
        if not options.alone and why_unavailable() is None:
            measured["Apache Kafka"] = list(others(apache_kafka, 3))
    print(f"| milliseconds | {' | '.join(measured)} |\n|---|{'---:|' * len(measured)}")
    for name in measured["Blumfeld"][0]:
        cells = [
            f"{statistics.median(each[name] for each in rounds):.1f}" if name in rounds[0] else ""
            for rounds in measured.values()
        ]
        print(f"| {name} | {' | '.join(cells)} |")
    return 0
