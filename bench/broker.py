"""Compares one broker with Apache Kafka: startup time, memory, latency, throughput and CPU per MiB.

Startup is measured first, one broker at a time, each with a fresh data directory. Then both brokers run, warm up (for
the JVM's compiler), and alternate on each workload, so that machine noise affects both alike. The output has medians
and ratios.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import load
from bench.figures import Figures, Goal, Value, at_most, ratio_at_least, ratio_at_most
from bench.first_ack import seconds_to_first_ack
from bench.imports import import_seconds
from bench.machine import Machine
from bench.options import add_checkouts, add_common
from bench.peers import OURS, peers
from bench.peers.peer import MakePeer, Peer
from bench.peers.processes import cpu_percent, cpu_seconds, peak_resident_mib, resident_mib

SETTLE_S = 2.0
PAUSE_S = 0.5
MIB = 1 << 20
_PRODUCE_CPU, _CONSUME_CPU = at_most(1.0), at_most(0.25)


@dataclass(frozen=True, slots=True)
class Load:
    """A workload: the record size, partition count and record count, and the goals for it."""

    size: int
    partitions: int
    count: int
    produce_goal: Goal
    consume_goal: Goal
    produce_cpu_goal: Goal | None = _PRODUCE_CPU
    consume_cpu_goal: Goal | None = _CONSUME_CPU

    def __str__(self) -> str:
        size = "1 KiB" if self.size == 1024 else f"{self.size} B"
        return f"{size}, {self.partitions} partition{'s' if self.partitions > 1 else ''}"


LOADS = (
    Load(100, 1, 1_000_000, ratio_at_least(1.1), ratio_at_least(1.1)),
    Load(100, 6, 1_000_000, ratio_at_least(1.1), ratio_at_least(1.1)),
    Load(1024, 1, 300_000, ratio_at_least(2.2), ratio_at_least(1.3)),
    Load(1024, 6, 300_000, ratio_at_least(2.2), ratio_at_least(1.3)),
)


@dataclass(frozen=True, slots=True)
class RunSize:
    """The number of repetitions and the size of the workloads."""

    starts: int = 5
    repeats: int = 5
    scale: float = 1.0
    warm_up_s: float = 15.0


def measure(makers: Mapping[str, MakePeer], effort: RunSize, machine: Machine) -> Figures:
    """Run all measurements for all brokers."""
    figures = Figures(list(makers))
    with TemporaryDirectory(prefix="bench-") as directory:
        home = Path(directory)
        measure_starts(makers, figures, effort.starts, home, machine)
        if not effort.repeats:
            return figures
        with ExitStack() as stack:
            running = {name: stack.enter_context(make(home / name, 1)) for name, make in makers.items()}
            for name, peer in running.items():
                _progress(f"{name}: warming up")
                peer.start()
                peer.wait_ready()
                warm_up(peer, effort)
            for repeat in range(effort.repeats):
                _progress(f"loads, {repeat + 1} of {effort.repeats}")
                measure_loads(running, figures, repeat, effort.scale, machine)
            for name, peer in running.items():
                figures.add("RSS under load, peak, MiB", name, peak_resident_mib(peer.pids[0]), at_most(120))
    return figures


def measure_starts(makers: Mapping[str, MakePeer], figures: Figures, starts: int, home: Path, machine: Machine) -> None:
    """Measure startup and idle resource use. Each broker's first start only warms the caches and is not counted."""
    for make in makers.values():
        _one_start(make, home)
    for number in range(starts):
        _progress(f"starts, {number + 1} of {starts}")
        for name, make in makers.items():
            figures.add_all(name, machine.undisturbed(partial(_one_start, make, home)))
    for seconds in import_seconds(home / "imports", starts):
        figures.add("broker import time, s of CPU", OURS, seconds, at_most(0.20))


def _one_start(make: MakePeer, home: Path) -> list[Value]:
    with make(home / f"start-{time.monotonic_ns()}", 1) as peer:
        seconds = seconds_to_first_ack(peer)
        spent = cpu_seconds(peer.pids[0])
        peer.wait_ready()
        time.sleep(SETTLE_S)
        return [
            Value("first ack after process start, s", seconds, at_most(0.40)),
            Value("CPU until the first ack, s", spent),
            Value("idle RSS, MiB", resident_mib(peer.pids[0]), at_most(45)),
            Value("idle CPU, %", cpu_percent(peer.pids[0], SETTLE_S)),
        ]


def measure_loads(
    running: Mapping[str, Peer],
    figures: Figures,
    repeat: int,
    scale: float,
    machine: Machine,
    loads: Sequence[Load] = LOADS,
) -> None:
    """Run every workload once against every broker."""
    pids = [pid for peer in running.values() for pid in peer.pids]
    for name, peer in _alternate(running, repeat):
        figures.add_all(name, machine.undisturbed(partial(_latencies, peer, scale), pids))
    for workload in loads:
        for name, peer in _alternate(running, repeat):
            figures.add_all(name, machine.undisturbed(partial(_one_load, peer, workload, scale), pids))


def warm_up(peer: Peer, effort: RunSize, loads: Sequence[Load] = LOADS) -> None:
    """Repeat all workloads for the warm-up period, and at least once each."""
    servers = peer.bootstrap_servers
    load.create_topic(servers, "latency", 1)
    load.ack_latencies(servers, "latency", count=max(int(3000 * effort.scale), 100))
    ends, number = time.monotonic() + effort.warm_up_s, 0
    while not number or time.monotonic() < ends:
        for workload in loads:
            topic, count = f"warm-up-{number}", max(int(workload.count * effort.scale), 100)
            number += 1
            load.create_topic(servers, topic, workload.partitions)
            load.produce(servers, topic, workload.partitions, workload.size, count)
            load.consume(servers, topic, workload.partitions, count)
            load.delete_topic(servers, topic)


def _alternate(running: Mapping[str, Peer], repeat: int) -> Iterator[tuple[str, Peer]]:
    """Yield each broker after a short pause, reversing the order on every other repetition."""
    names = list(running)
    for name in names if repeat % 2 == 0 else reversed(names):
        time.sleep(PAUSE_S)
        yield name, running[name]


def _latencies(peer: Peer, scale: float) -> list[Value]:
    latencies = load.ack_latencies(peer.bootstrap_servers, "latency", count=max(int(3000 * scale), 100))
    return [
        Value("ack p50, one in flight, ms", latencies.p50, ratio_at_most(0.8)),
        Value("ack p99, one in flight, ms", latencies.p99, ratio_at_most(1.0)),
    ]


def _one_load(peer: Peer, workload: Load, scale: float) -> list[Value]:
    servers, pid, count = peer.bootstrap_servers, peer.pids[0], max(int(workload.count * scale), 100)
    topic = f"load-{time.monotonic_ns()}"
    load.create_topic(servers, topic, workload.partitions)
    mib = count * workload.size / MIB
    before = cpu_seconds(pid)
    produced = load.produce(servers, topic, workload.partitions, workload.size, count)
    between = cpu_seconds(pid)
    consumed = load.consume(servers, topic, workload.partitions, count)
    after = cpu_seconds(pid)
    load.delete_topic(servers, topic)
    values = [
        Value(f"produce {workload}, records/s", produced, workload.produce_goal),
        Value(f"consume {workload}, records/s", consumed, workload.consume_goal),
    ]
    if workload.size == 1024:
        values += [
            Value(
                f"broker CPU, produce {workload}, ms/MiB", (between - before) * 1000 / mib, workload.produce_cpu_goal
            ),
            Value(f"broker CPU, consume {workload}, ms/MiB", (after - between) * 1000 / mib, workload.consume_cpu_goal),
        ]
    return values


def _progress(what: str) -> None:
    print(what, file=sys.stderr, flush=True)


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench broker", description=__doc__)
    defaults = RunSize()
    parser.add_argument("--starts", type=int, default=defaults.starts, help="Number of starts per broker")
    parser.add_argument(
        "--repeats", type=int, default=defaults.repeats, help="Runs per workload; 0 measures only starts"
    )
    parser.add_argument("--scale", type=float, default=defaults.scale, help="Workload size relative to the default")
    parser.add_argument("--warm-up", type=float, default=defaults.warm_up_s, metavar="SECONDS")
    add_checkouts(parser)
    add_common(parser)
    options = parser.parse_args(arguments)
    effort = RunSize(options.starts, options.repeats, options.scale, options.warm_up)
    machine = Machine(options.patience)
    figures = measure(peers(alone=options.alone, checkouts=options.checkout), effort, machine)
    print(figures.report(with_range=options.range), machine, sep="\n\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
