"""Compares transactions of 10 and 1,000 records with Apache Kafka, on one broker and on three.

Only one cluster runs at a time, fresh in each round and warmed up with both sizes. One producer starts each transaction
when the previous one has committed. Records go round-robin to partitions that are replicated to all brokers.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import load
from bench.figures import Figures, Value, ratio_at_least
from bench.machine import Machine
from bench.options import add_common
from bench.peers import peers
from bench.peers.peer import MakePeer
from bench.peers.processes import cpu_seconds

PARTITIONS = 6
SIZE = 100
SIZES = (10, 1000)
"""The numbers of records per transaction."""
GOAL = ratio_at_least(1.5)


def measure(makers: Mapping[str, MakePeer], nodes: list[int], rounds: int, seconds: float, machine: Machine) -> Figures:
    """Run all measurements with a fresh cluster in each round."""
    figures = Figures(list(makers))
    for count in nodes:
        for number in range(rounds):
            for name, make in makers.items():
                values = machine.undisturbed(partial(_one_round, make, count, seconds))
                figures.add_all(name, values)
                shown = ", ".join(f"{value.value:.3g}" for value in values)
                print(f"{name}: {_brokers(count)}, {number + 1} of {rounds}: {shown}", file=sys.stderr, flush=True)
    return figures


def _one_round(make: MakePeer, nodes: int, seconds: float) -> list[Value]:
    with TemporaryDirectory(prefix="bench-") as directory, make(Path(directory) / "peer", nodes) as peer:
        peer.start()
        peer.wait_ready()
        servers, values = peer.bootstrap_servers, []
        load.create_topic(servers, "transactions", PARTITIONS, replicas=nodes)
        producer = load.TransactionalProducer(servers, "bench")
        for records in SIZES:
            producer.transact("transactions", PARTITIONS, SIZE, records, 2 * seconds)
        for records in SIZES:
            spent, began = sum(map(cpu_seconds, peer.pids)), time.perf_counter()
            done = producer.transact("transactions", PARTITIONS, SIZE, records, seconds)
            elapsed, spent = time.perf_counter() - began, sum(map(cpu_seconds, peer.pids)) - spent
            of = f"of {records:,} records, {_brokers(nodes)}"
            values.append(Value(f"transactions {of}, per second", done / elapsed, GOAL))
            values.append(Value(f"CPU per transaction {of}, ms", 1000 * spent / done))
        return values


def _brokers(count: int) -> str:
    return f"{count} broker{'s' if count > 1 else ''}"


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench transactions", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument(
        "--seconds", type=float, default=4.0, help="Duration per transaction size; the warm-up takes twice as long"
    )
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3], help="Cluster sizes to measure")
    add_common(parser)
    options = parser.parse_args(arguments)
    machine = Machine(options.patience)
    figures = measure(peers(alone=options.alone), options.nodes, options.rounds, options.seconds, machine)
    print(figures.report(with_range=options.range), machine, sep="\n\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
