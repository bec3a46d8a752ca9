"""Measures the CPU time of compaction and crash recovery in whole brokers, beside Apache Kafka.

Records have a 10-byte key and a 100-byte value, and compaction removes nine in ten. The first compaction of each broker
is a warm-up. Recovery runs at startup, so a JVM is always cold for it; its cost is the CPU time of a start after
`kill -9` minus that of a start after a clean shutdown.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from bench.figures import Figures, Value, ratio_at_most
from bench.load import QUIET, TIMEOUT_S, create_topic
from bench.machine import Machine
from bench.options import add_common
from bench.peers import peers
from bench.peers.peer import MakePeer, Peer
from bench.peers.processes import cpu_seconds
from bench.raw import Raw
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch

PARTITIONS = 10
PROPERTIES = {"log.cleaner.backoff.ms": "100"}
COMPACT = {"cleanup.policy": "compact", "segment.ms": "60000", "min.cleanable.dirty.ratio": "0.01"}
AGE_MS = 600_000
"""The age of the records. It exceeds segment.ms, so that a current record rolls the segment."""


def append_to_all(raw: Raw, topic: str, batch: bytes) -> None:
    """Append one batch to every partition, retrying those whose leader is not ready."""
    remaining, deadline = list(range(PARTITIONS)), time.monotonic() + TIMEOUT_S
    while remaining:
        data = [ProduceRequest.Topic.Partition(index=index, records=batch) for index in remaining]
        topics = [ProduceRequest.Topic(name=topic, partition_data=data)]
        (response,) = raw.ask(ProduceRequest(acks=1, timeout_ms=30_000, topic_data=topics), 9).responses
        remaining = [result.index for result in response.partition_responses if result.error_code]
        assert time.monotonic() < deadline, response


def fill(peer: Peer, topic: str, records: int, per_batch: int) -> None:
    """Create a topic and produce `records` records to it."""
    create_topic(peer.bootstrap_servers, topic, PARTITIONS)
    rng, timestamp, per_partition = random.Random(1), time.time_ns() // 1_000_000 - AGE_MS, records // PARTITIONS
    with Raw(peer.bootstrap_servers, TIMEOUT_S) as raw:
        for _ in range(per_partition // per_batch):
            keys = [b"%010d" % rng.randrange(per_partition // 10) for _ in range(per_batch)]
            append_to_all(raw, topic, build_batch([Record(n, timestamp, k, bytes(100)) for n, k in enumerate(keys)]))


def stored_bytes(home: Path, topic: str) -> int:
    """Return the size of a topic's segments, or the largest possible size while compaction renames them."""
    with suppress(FileNotFoundError):
        if not any(home.glob(f"**/{topic}-*/*.swap")):
            return max(sum(file.stat().st_size for file in log.glob("*.log")) for log in home.glob(f"**/{topic}-*"))
    return sys.maxsize


def compaction_seconds(peer: Peer, home: Path, topic: str) -> float:
    """Enable compaction for a filled topic, and return the broker's CPU time until every partition has shrunk."""
    (pid,), size = peer.pids, stored_bytes(home, topic)
    admin, operation = AdminClient({"bootstrap.servers": peer.bootstrap_servers, **QUIET}), AlterConfigOpType.SET
    entries = [ConfigEntry(name, value, incremental_operation=operation) for name, value in COMPACT.items()]
    resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_S)
    time.sleep(1)  # The broker applies the change after the controller has responded.
    before, deadline = cpu_seconds(pid), time.monotonic() + TIMEOUT_S
    with Raw(peer.bootstrap_servers, TIMEOUT_S) as raw:
        append_to_all(raw, topic, build_batch([Record(0, time.time_ns() // 1_000_000, b"last", b"")]))
    while stored_bytes(home, topic) > size // 2:
        assert time.monotonic() < deadline, f"{topic} was not compacted within {TIMEOUT_S:g} s"
        time.sleep(0.1)
    return cpu_seconds(pid) - before


def start_seconds(peer: Peer) -> float:
    """Start the broker and return its CPU time until it is ready."""
    peer.start()
    peer.wait_ready()
    return cpu_seconds(peer.pids[0])


def measure(peer: Peer, home: Path, records: int) -> Iterator[Value]:
    """Yield the CPU seconds per million records of a broker that has not been started."""
    scale, goal = 1e6 / records, ratio_at_most(1)
    start_seconds(peer)
    fill(peer, "single", records, 1)
    peer.kill(1)
    after_crash = start_seconds(peer)
    peer.stop()
    yield Value("crash recovery, 1 record per batch, CPU s/million", (after_crash - start_seconds(peer)) * scale, goal)
    for topic in ("warm", "large"):
        fill(peer, topic, records, 100)
    compaction_seconds(peer, home, "warm")
    for topic, shape in (("large", "100 records"), ("single", "1 record")):
        yield Value(
            f"compaction, {shape} per batch, CPU s/million", compaction_seconds(peer, home, topic) * scale, goal
        )


def run_round(make_peer: MakePeer, records: int) -> list[Value]:
    """Measure a new broker in a temporary directory."""
    with tempfile.TemporaryDirectory() as home, make_peer(Path(home) / "peer", 1) as peer:
        return list(measure(peer, Path(home), records))


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench background", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="Number of runs per implementation")
    parser.add_argument("--records", type=int, default=1_000_000, help="Number of records per topic")
    add_common(parser)
    options = parser.parse_args(arguments)
    factories, machine = peers(alone=options.alone, properties=PROPERTIES), Machine(options.patience)
    figures = Figures(list(factories))
    for number in range(options.rounds):
        for name in reversed(factories) if number % 2 else factories:
            print(f"{name}: round {number + 1}", file=sys.stderr, flush=True)
            figures.add_all(name, machine.undisturbed(partial(run_round, factories[name], options.records)))
    print(figures.report(with_range=options.range), machine, sep="\n\n")
    return 0
