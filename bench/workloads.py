"""Measures eight sustained workloads beside a warmed-up Apache Kafka, using a low-overhead Go client (franz-go).

The workloads are defined in load_generator/workloads.go. Each implementation has one cluster for all rounds, so that a
JVM keeps its compiled code. Only one cluster is under load at a time, and the order is reversed after each round.
Before each measurement, the workload runs for 2 s, or on a JVM until the JIT compiler has used less than 5% of the CPU
time for 6 s. The ratio compares the first two columns.
"""

from __future__ import annotations

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from bench.figures import Figures, Value, ratio_at_least, ratio_at_most
from bench.machine import Machine
from bench.options import add_common
from bench.peers import OURS, peers
from bench.peers.kafka import KafkaPeer
from bench.peers.ours import BlumfeldPeer
from bench.peers.peer import MakePeer, Peer

SOURCE = Path(__file__).parent / "load_generator"
BUILD_TIMEOUT_S = 600.0
SETUP_TIMEOUT_S = 180.0
"""The time that a workload may take in addition to its warm-up and measurement."""
COLD_JIT_SHARE = 0.1
"""The JIT compiler's share of the CPU time above which a measurement is reported as cold."""
WORKLOADS = {
    "compacted_lz4": "compacted topic, lz4",
    "compacted_zstd": "compacted topic, zstd",
    "plain_lz4": "regular topic, lz4",
    "small": "64 producers, one record per request",
    "commit": "commit after every record",
    "keyed": "10,000 keyed records/s on 100 partitions",
    "fanout": "fan-out to 50 consumers",
    "share": "share group",
}
FIXED_RATE = ("keyed", "fanout", "share")
"""The workloads whose goal is a latency. The others run as fast as possible, and their goal is a rate."""


def build(directory: Path) -> Path:
    """Compile the load generator into `directory` and return the executable."""
    program = directory / "load_generator"
    command = ["go", "build", "-buildvcs=false", "-o", str(program), "."]
    subprocess.run(command, cwd=SOURCE, check=True, timeout=BUILD_TIMEOUT_S)
    return program


def run_workload(program: Path, peer: Peer, workload: str, seconds: float, warm_up_s: float) -> dict[str, Any]:
    """Run one workload and return the load generator's result, which has the key "error" if the workload failed."""
    command = [
        *(str(program), "-bootstrap", peer.bootstrap_servers, "-pids", ",".join(map(str, peer.pids))),
        *("-only", f"^{workload}$", "-seconds", str(seconds), "-warmup", str(warm_up_s)),
    ]
    timeout_s = seconds + warm_up_s + SETUP_TIMEOUT_S
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, timeout=timeout_s)
    except subprocess.TimeoutExpired:
        return {"error": f"the load generator did not finish within {timeout_s:g} s"}
    if not done.stdout:
        return {"error": f"the load generator exited with code {done.returncode}"}
    result: dict[str, Any] = json.loads(done.stdout)[workload]
    return result


def values(workload: str, nodes: int, result: Mapping[str, Any]) -> Iterator[Value]:
    """Yield the table rows of one result."""
    title = _title(workload, nodes)
    advantage = 1.0 if nodes == 1 else 1.2
    if workload in FIXED_RATE:
        yield Value(f"{title}, p50 ms", result["p50_ms"])
        yield Value(f"{title}, p99 ms", result["p99_ms"], ratio_at_most(round(1 / advantage, 2)))
    else:
        yield Value(f"{title}, records/s", result["records_per_s"], ratio_at_least(advantage))
        yield Value(f"{title}, p99 ms", result["p99_ms"])
    yield Value(f"{title}, broker CPU µs/record", result["broker_cpu_us_per_record"])


def _title(workload: str, nodes: int) -> str:
    return f"{nodes} broker{'' if nodes == 1 else 's'}: {WORKLOADS[workload]}"


def _factories(options: argparse.Namespace) -> dict[str, MakePeer]:
    found = peers(alone=options.alone)
    if KafkaPeer.name in found:  # With Kafka's default of 2, share groups do not work on a single broker.
        found[KafkaPeer.name] = partial(
            KafkaPeer, properties={"share.coordinator.state.topic.min.isr": "1"}, own_session=True
        )
    if options.checkout is not None:
        found[f"{OURS} ({options.checkout.resolve().name})"] = partial(BlumfeldPeer, checkout=options.checkout)
    return found


@contextmanager
def _running(factories: Mapping[str, MakePeer], nodes: int) -> Iterator[dict[str, Peer]]:
    """Start a cluster of each implementation, and stop all of them on exit."""
    with ExitStack() as stack:
        clusters = {}
        for name, make in factories.items():
            home = stack.enter_context(tempfile.TemporaryDirectory())
            clusters[name] = peer = stack.enter_context(make(Path(home) / "peer", nodes))
            peer.start()
            peer.wait_ready()
        yield clusters


def measure(program: Path, options: argparse.Namespace, machine: Machine) -> tuple[Figures, list[str], list[str]]:
    """Run all rounds. Return the figures, the failed measurements and the measurements of a cold JVM."""
    factories = _factories(options)
    figures, failed, cold = Figures(list(factories)), [], []
    for nodes in options.nodes:
        with _running(factories, nodes) as clusters:
            for number in range(options.rounds):
                for name in reversed(clusters) if number % 2 else clusters:
                    print(f"{name}: {nodes} broker(s), round {number + 1}", file=sys.stderr, flush=True)
                    peer = clusters[name]
                    for workload in options.only:
                        run = partial(run_workload, program, peer, workload, options.seconds, options.warm_up)
                        result = machine.undisturbed(run, peer.pids)
                        label = f"{name}, round {number + 1}, {_title(workload, nodes)}"
                        if "error" in result:
                            failed.append(f"failed: {label}: {result['error']}")
                            continue
                        if result["jit_share"] > COLD_JIT_SHARE:
                            cold.append(f"cold JVM: {label}: {result['jit_share']:.0%} of the CPU time was compilation")
                        figures.add_all(name, values(workload, nodes, result))
    return figures, failed, cold


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench workloads", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="Number of runs per implementation")
    parser.add_argument("--seconds", type=float, default=4.0, help="Measurement time per workload")
    parser.add_argument("--warm-up", type=float, default=60.0, metavar="SECONDS", help="Maximum warm-up per workload")
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3], help="Cluster sizes to measure")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS), help="Workloads to run")
    parser.add_argument("--checkout", type=Path, metavar="DIR", help="Also measure the Blumfeld checkout in DIR")
    add_common(parser)
    options = parser.parse_args(arguments)
    if options.checkout is not None and not (options.checkout / "blumfeld" / "__main__.py").is_file():
        parser.error(f"{options.checkout} is not a Blumfeld checkout: it has no blumfeld/__main__.py")
    if shutil.which("go") is None:
        print("Cannot build the load generator: `go` is not on the PATH. Install Go.", file=sys.stderr)
        return 1
    machine = Machine(options.patience)
    with tempfile.TemporaryDirectory() as directory:
        figures, failed, cold = measure(build(Path(directory)), options, machine)
    print(figures.report(with_range=options.range), *cold, *failed, machine, sep="\n\n")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main())
