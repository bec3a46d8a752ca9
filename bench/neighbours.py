"""Measures how noisy neighbours affect a well-behaved producer's latency, compared with Apache Kafka.

The producer sends one record every 5 ms without waiting for earlier acknowledgements. Each neighbour
(`neighbour_workloads.py`) runs in its own process. All brokers have the same topics and alternate on each neighbour.

Linux divides CPU time among sessions first. By default the producer shares a session with its neighbours, so it waits
longer for a CPU than for any broker. `--apart` approximates separate machines: each process gets its own session, and
the producer gets real-time priority if the system allows it.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from confluent_kafka import Producer

from bench import load, neighbour_workloads
from bench.figures import Figures, Goal, Value, at_most, ratio_at_most
from bench.first_ack import seconds_to_first_ack
from bench.machine import Machine
from bench.options import add_common
from bench.peers import peers
from bench.peers.kafka import KafkaPeer
from bench.peers.peer import MakePeer, Peer
from bench.peers.processes import resident_mib
from bench.raw import Raw
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest

GOOD = "good"
INTERVAL_S = 0.005
PAUSE_S = 0.5
TIMEOUT_S = 120.0
REPLAYED_MIB = 400
TOPICS, PARTITIONS = 1000, 4
NOT_WORSE = ratio_at_most(1.0)


@dataclass(frozen=True, slots=True)
class Row:
    """A neighbour workload and the goal for the producer's p99 latency under it."""

    neighbour: str | None
    title: str
    p99_goal: Goal = NOT_WORSE
    has_end: bool = False
    """Whether the workload is finite, in which case the producer is measured until it ends."""


STORM = Row("storm", "8 connections pipeline 1,000 Metadata requests and close", has_end=True)
GREED = Row("greed", "32 connections pipeline 16 fetches of 64 MiB and never read")
ROWS = (
    Row(None, "no neighbour"),
    Row("replay", "2 consumers read 400 MiB on 50 partitions", at_most(5)),
    Row("metadata", "4 connections poll the metadata of 1,000 topics", at_most(5)),
    STORM,
    GREED,
    Row("members", "1,000 members rebalance"),
    Row("search", "4 connections look up offsets by time in compressed batches"),
    Row("topics", "1,000 topics × 10 partitions are created", has_end=True),
)


def measure(
    makers: Mapping[str, MakePeer],
    rows: tuple[Row, ...],
    repeats: int,
    scale: float,
    watch_s: float,
    machine: Machine,
    *,
    apart: bool,
) -> Figures:
    """Run all measurements for all brokers. Topic creation runs once and last, because the topics remain."""
    figures = Figures(list(makers))
    with TemporaryDirectory(prefix="bench-") as home, ExitStack() as stack:
        running = {name: stack.enter_context(make(Path(home) / name, 1)) for name, make in makers.items()}
        for name, peer in running.items():
            print(f"{name}: filling", file=sys.stderr, flush=True)
            seconds_to_first_ack(peer)
            peer.wait_ready()
            fill(peer.bootstrap_servers, scale)
        pids = [pid for peer in running.values() for pid in peer.pids]
        for repeat in range(repeats):
            for row in rows:
                if row.neighbour == "topics" and repeat < repeats - 1:
                    continue
                print(f"{repeat + 1} of {repeats}: {row.title}", file=sys.stderr, flush=True)
                for name, peer in running.items():
                    figures.add_all(
                        name,
                        machine.undisturbed(
                            partial(measure_with_neighbour, peer, row, scale, watch_s, apart=apart), pids
                        ),
                    )
    return figures


def fill(servers: str, scale: float) -> None:
    """Create the topics and records that the neighbours request."""
    load.create_topic(servers, GOOD, 1)
    load.create_topic(servers, neighbour_workloads.REPLAYED, neighbour_workloads.REPLAYED_PARTITIONS)
    records = max(int(REPLAYED_MIB * 1024 * scale), neighbour_workloads.REPLAYED_PARTITIONS)
    load.produce(servers, neighbour_workloads.REPLAYED, neighbour_workloads.REPLAYED_PARTITIONS, 1024, records)
    load.create_topic(servers, neighbour_workloads.COMPRESSED, 1)
    producer = Producer(
        {"bootstrap.servers": servers, "compression.type": "gzip", "batch.size": 1_000_000, "linger.ms": 50}
    )
    for n in range(max(int(neighbour_workloads.COMPRESSED_RECORDS * scale), 1)):
        producer.produce(
            neighbour_workloads.COMPRESSED, b"%0100d" % n, timestamp=neighbour_workloads.FIRST_TIMESTAMP + n
        )
        if n % 10_000 == 0:
            producer.flush()
    assert producer.flush(TIMEOUT_S) == 0
    wanted = [
        CreateTopicsRequest.Topic(
            name=f"topic-{n}", num_partitions=PARTITIONS, replication_factor=1, assignments=[], configs=[]
        )
        for n in range(max(int(TOPICS * scale), 1))
    ]
    with Raw(servers, TIMEOUT_S) as connection:
        connection.ask(CreateTopicsRequest(topics=wanted, timeout_ms=int(TIMEOUT_S * 1000)), 5)


def measure_with_neighbour(peer: Peer, row: Row, scale: float, watch_s: float, *, apart: bool) -> list[Value]:
    """Measure the producer's latency, and for some workloads the broker's memory, while one neighbour runs."""
    client, before = LatencyProbe(peer.bootstrap_servers), resident_mib(peer.pids[0])
    if apart:
        use_realtime_priority()
    with neighbour(row.neighbour, peer.bootstrap_servers, scale, apart=apart) as process:
        times = client.ack_times(watch_s, process if row.has_end else None)
        grown = resident_mib(peer.pids[0]) - before
    values = [
        Value(f"{row.title}: ack p50, ms", statistics.median(times)),
        Value(f"{row.title}: ack p99, ms", statistics.quantiles(times, n=100)[98], row.p99_goal),
    ]
    if row is STORM:
        values.append(Value(f"{row.title}: longest wait, s", max(times) / 1000, at_most(0.1)))
    if row is GREED:
        values.append(Value(f"{row.title}: memory growth, MiB", max(grown, 0.0), at_most(64)))
    return values


@contextmanager
def neighbour(name: str | None, servers: str, scale: float, *, apart: bool) -> Iterator[subprocess.Popen[str] | None]:
    """Run a neighbour process during the block, then kill it and give the broker time to notice."""
    if name is None:
        yield None
        return
    command = [sys.executable, "-m", "bench.neighbour_workloads", name, servers, str(scale)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=apart) as process:
        assert process.stdout is not None
        try:
            assert process.stdout.readline(), f"{name} did not start"
            yield process
            assert process.poll() in (None, 0), f"{name} failed"
        finally:
            process.kill()
    time.sleep(PAUSE_S)


def use_realtime_priority() -> None:
    """Give this process's threads real-time priority, without passing it on to child processes."""
    try:
        for thread in os.listdir("/proc/self/task"):
            with suppress(ProcessLookupError):
                os.sched_setscheduler(int(thread), os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(1))
    except (AttributeError, OSError) as error:
        print(f"Could not give the producer real-time priority: {error}", file=sys.stderr)


class LatencyProbe:
    """A producer that sends a record every 5 ms to its own partition. The constructor connects it."""

    def __init__(self, servers: str) -> None:
        self._producer = Producer({"bootstrap.servers": servers, "acks": 1, **load.NO_BATCHING})
        self._producer.list_topics(GOOD, timeout=TIMEOUT_S)
        self._times: list[float] = []
        self._send()
        assert self._producer.flush(TIMEOUT_S) == 0

    def ack_times(self, watch_s: float, until: subprocess.Popen[str] | None = None) -> list[float]:
        """Produce for `watch_s` seconds and until `until` exits. Return each record's latency in milliseconds."""
        self._times = []
        due = time.perf_counter()
        ends = due + watch_s
        while due < ends or (until is not None and until.poll() is None):
            while (left := due - time.perf_counter()) > 0:
                self._producer.poll(left)
            self._send()
            due += INTERVAL_S
        assert self._producer.flush(TIMEOUT_S) == 0
        return self._times

    def _send(self) -> None:
        sent = time.perf_counter()

        def acknowledged(error: object, message: object) -> None:
            assert error is None, error
            self._times.append((time.perf_counter() - sent) * 1000)

        self._producer.produce(GOOD, b"x" * 100, partition=0, on_delivery=acknowledged)


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench neighbours", description=__doc__)
    parser.add_argument("--repeats", type=int, default=3, help="Number of runs per neighbour")
    parser.add_argument("--scale", type=float, default=1.0, help="Workload size relative to the default")
    parser.add_argument("--watch", type=float, default=5.0, metavar="SECONDS", help="Duration of each measurement")
    names = [row.neighbour or "nothing" for row in ROWS]
    parser.add_argument("--only", nargs="+", choices=names, default=names, help="Run only these neighbours")
    parser.add_argument(
        "--apart", action="store_true", help="Run the producer, neighbours and brokers in separate sessions"
    )
    add_common(parser)
    options = parser.parse_args(arguments)
    rows = tuple(row for name, row in zip(names, ROWS, strict=True) if name in options.only)
    machine = Machine(options.patience)
    makers = peers(alone=options.alone)
    if options.apart and KafkaPeer.name in makers:
        makers[KafkaPeer.name] = partial(KafkaPeer, own_session=True)
    figures = measure(makers, rows, options.repeats, options.scale, options.watch, machine, apart=options.apart)
    print(figures.report(with_range=options.range), machine, sep="\n\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
