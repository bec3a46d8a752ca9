"""Times a small pytest suite on Blumfeld and on Apache Kafka, from the command to its exit (Linux only).

`sample_suite/` has 30 tests for confluent-kafka and 30 for kafka-python. They run on brokers that are already warm, and
on brokers that start for the run. As under Testcontainers, Apache Kafka has no initial rebalance delay and one
partition for offsets. Blumfeld has the `test` profile, once without that delay and once with its default.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.figures import Figures, Value, ratio_at_most
from bench.machine import Machine
from bench.options import add_common
from bench.peers import OURS, peers
from bench.peers.kafka import KafkaPeer
from bench.peers.ours import BlumfeldPeer
from bench.peers.peer import Peer
from bench.peers.processes import cpu_seconds

SUITE = Path(__file__).with_name("sample_suite")
CLIENTS = {"confluent-kafka": "test_confluent_kafka.py", "kafka-python": "test_kafka_python.py"}
DELAY = "group.initial.rebalance.delay.ms"
WITH_DELAY = f"{OURS}, default delay"
GOAL = ratio_at_most(0.6)


def run_pytest(arguments: Sequence[str], running_broker: str = "") -> None:
    """Run the suite without the development environment's plugins, and exit if a test fails."""
    command = [sys.executable, "-m", "pytest", "-q", "-x", "-p", "no:cacheprovider", *arguments]
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "RUNNING_BROKER": running_broker}
    result = subprocess.run(command, cwd=SUITE, env=os.environ | variables, capture_output=True, text=True)
    if result.returncode:
        raise SystemExit(f"The suite failed, so its time means nothing:\n{result.stdout}{result.stderr}")


def make_broker(name: str, directory: Path) -> Peer:
    properties = {} if name == WITH_DELAY else {DELAY: "0"}
    if name == KafkaPeer.name:
        properties["offsets.topic.num.partitions"] = "1"
        return KafkaPeer(directory, properties=properties, own_session=True)
    return BlumfeldPeer(directory, properties=properties, in_memory=True, profile="test")


def on_running_broker(broker: Peer, client: str, selection: Sequence[str]) -> list[Value]:
    """Measure one client's tests."""
    started, cpu_before = time.perf_counter(), cpu_seconds(broker.pids[0])
    run_pytest([CLIENTS[client], *selection], broker.bootstrap_servers)
    return [
        Value(f"{client} on a running broker, s", time.perf_counter() - started, GOAL),
        Value(f"{client}: the broker's CPU time, s", cpu_seconds(broker.pids[0]) - cpu_before),
    ]


def with_broker_start(name: str, selection: Sequence[str]) -> list[Value]:
    """Measure all tests and the broker's start. Apache Kafka's storage is formatted first, and its JVM is killed."""
    with tempfile.TemporaryDirectory() as scratch:
        started = time.perf_counter()
        if name == KafkaPeer.name:
            with make_broker(name, Path(scratch)) as broker:
                broker.start()
                broker.wait_ready()
                run_pytest(selection, broker.bootstrap_servers)
        else:
            settings = [] if name == WITH_DELAY else ["-o", f"blumfeld_broker={DELAY}=0"]
            run_pytest(["-p", "blumfeld.testing.plugin", *settings, *selection])
        return [Value("both clients with the broker's start, s", time.perf_counter() - started, GOAL)]


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench suite", description=__doc__)
    add_common(parser)
    parser.add_argument("--rounds", type=int, default=5, help="Number of alternating rounds")
    parser.add_argument("--warm-up", type=int, default=4, metavar="RUNS", help="Untimed runs on Apache Kafka")
    parser.add_argument("-k", default="", metavar="EXPRESSION", help="Run only these tests, as in pytest")
    options = parser.parse_args(arguments)
    compared, selection = list(peers(alone=options.alone)), ["-k", options.k]
    names = [*compared, WITH_DELAY]
    figures, machine = Figures(compared, [WITH_DELAY]), Machine(options.patience)

    with tempfile.TemporaryDirectory() as scratch, ExitStack() as stack:
        brokers = {name: stack.enter_context(make_broker(name, Path(scratch, str(n)))) for n, name in enumerate(names)}
        for name, broker in brokers.items():
            broker.start()
            broker.wait_ready()
            # One run loads Blumfeld's modules and creates the offsets topic. Only the JVM gains from more.
            for _ in range(options.warm_up if name == KafkaPeer.name else min(1, options.warm_up)):
                run_pytest(selection, broker.bootstrap_servers)
        for _ in range(options.rounds):
            for client in CLIENTS:
                for name, broker in brokers.items():
                    measure = partial(on_running_broker, broker, client, selection)
                    figures.add_all(name, machine.undisturbed(measure, broker.pids))

    for _ in range(options.rounds):
        for name in names:
            figures.add_all(name, machine.undisturbed(partial(with_broker_start, name, selection)))
    print(f"{figures.report(with_range=options.range)}\n{machine}")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
