"""Measures ten sustained workloads beside a warmed-up Apache Kafka.

Nine workloads are defined in load_generator/workloads.go, and the tenth is Kafka's producer performance tool. Each
implementation has one cluster for all rounds, and only one cluster is under load at a time. A round measures one
workload on each of them in turn, so that a drift in the machine's speed affects all alike, and the next round reverses
the order. The ratios compare the first two columns within each round.

Before the first round of a workload, Kafka runs it for the whole warm-up time, because a JVM can still get faster
after its JIT compiler has been idle for a while.
"""

from __future__ import annotations

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from bench import producer_perf
from bench.figures import Figures, Value, ratio_at_least, ratio_at_most
from bench.machine import Machine
from bench.options import add_checkouts, add_common
from bench.peers import OURS, peers
from bench.peers.kafka import KafkaPeer, why_unavailable
from bench.peers.peer import MakePeer, Peer

SOURCE = Path(__file__).parent / "load_generator"
BUILD_TIMEOUT_S = 600.0
SETUP_TIMEOUT_S = 180.0
"""The time that a workload may take in addition to its measurement."""
WARM_UP_RUNS = 4
"""The warm-up has several runs, because the start and the end of a run make a JVM discard compiled code."""
COLD_JIT_SHARE = 0.1
"""The JIT compiler's share of the CPU time above which a measurement is reported as cold."""
WORKLOADS = {
    "compacted_lz4": "compacted topic, lz4",
    "compacted_zstd": "compacted topic, zstd",
    "plain_lz4": "regular topic, lz4",
    "client_lz4": "compacted topic, lz4, from franz-go",
    "small": "64 producers, one record per request",
    "commit": "commit after every record",
    "keyed": "10,000 keyed records/s on 100 partitions",
    "fanout": "fan-out to 50 consumers",
    "share": "share group",
    "producer_perf": "Kafka's producer performance tool",
}
FIXED_RATE = ("keyed", "fanout", "share")
"""The workloads whose goal is a latency. The others run as fast as possible."""
CPU_GOALS = {"small": 0.5, "commit": 0.5, "compacted_lz4": 1.0, "compacted_zstd": 1.0, "plain_lz4": 1.0}
RATE_GOALS = {"small": 1.2, "commit": 1.2, "producer_perf": 1.0}
FLOOR = "Bare system calls"
RATE, P99, CPU = "records/s", "p99 ms", "broker CPU µs/record"


def build(directory: Path) -> Path:
    """Compile the load generator into `directory` and return the executable."""
    program = directory / "load_generator"
    command = ["go", "build", "-buildvcs=false", "-o", str(program), "."]
    subprocess.run(command, cwd=SOURCE, check=True, timeout=BUILD_TIMEOUT_S)
    return program


def run_workload(program: Path, peer: Peer, workload: str, seconds: float, *, floor: bool = False) -> dict[str, Any]:
    """Run one workload and return the load generator's result, which has the key "error" if the workload failed."""
    if workload == "producer_perf":
        return producer_perf.run(peer, seconds)
    command = [
        *(str(program), "-bootstrap", peer.bootstrap_servers, "-pids", ",".join(map(str, peer.pids))),
        *("-only", f"^{workload}$", "-seconds", str(seconds), f"-floor={floor}"),
    ]
    timeout_s = seconds + SETUP_TIMEOUT_S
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
    if workload in FIXED_RATE:
        yield Value(f"{title}, p50 ms", result["p50_ms"])
        yield Value(f"{title}, {P99}", result["p99_ms"], ratio_at_most(0.7))
    else:
        goal = ratio_at_least(RATE_GOALS[workload]) if workload in RATE_GOALS else None
        yield Value(f"{title}, {RATE}", result["records_per_s"], goal)
        yield Value(f"{title}, {P99}", result["p99_ms"])
    goal = ratio_at_most(CPU_GOALS[workload]) if workload in CPU_GOALS else None
    yield Value(f"{title}, {CPU}", result["broker_cpu_us_per_record"], goal)
    if "client_cores" in result:
        yield Value(f"{title}, cores used by the client", result["client_cores"])


def _title(workload: str, nodes: int) -> str:
    return f"{nodes} broker{'' if nodes == 1 else 's'}: {WORKLOADS[workload]}"


def _factories(options: argparse.Namespace) -> dict[str, MakePeer]:
    found = peers(alone=options.alone, checkouts=options.checkout)
    if KafkaPeer.name in found:
        properties = {
            "share.coordinator.state.topic.min.isr": "1",  # With the default of 2, share groups need two brokers.
            "group.initial.rebalance.delay.ms": "0",
        }
        found[KafkaPeer.name] = partial(KafkaPeer, properties=properties, own_session=True)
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


def _rounds(
    program: Path, clusters: Mapping[str, Peer], workload: str, options: argparse.Namespace, machine: Machine
) -> Iterator[dict[str, dict[str, Any]]]:
    """Warm up Kafka, and yield each round's results of one workload by implementation."""
    warm_at = time.monotonic() + options.warm_up
    while KafkaPeer.name in clusters and time.monotonic() < warm_at:
        run_workload(program, clusters[KafkaPeer.name], workload, options.warm_up / WARM_UP_RUNS)
    for number in range(options.rounds):
        results = {}
        for name in reversed([*clusters]) if number % 2 else clusters:
            print(f"{name}: round {number + 1}", file=sys.stderr, flush=True)
            peer = clusters[name]
            floor = name == OURS and len(peer.pids) == 1
            run = partial(run_workload, program, peer, workload, options.seconds, floor=floor)
            results[name] = machine.undisturbed(run, peer.pids)
        yield results


def measure(program: Path, options: argparse.Namespace, machine: Machine) -> tuple[Figures, list[str], list[str]]:
    """Run all rounds. Return the figures, the failed measurements and the measurements of a cold JVM."""
    factories = _factories(options)
    figures, failed, cold = Figures(list(factories), references=[FLOOR]), [], []
    for nodes in options.nodes:
        with _running(factories, nodes) as clusters:
            for workload in options.only:
                for number, results in enumerate(_rounds(program, clusters, workload, options, machine), 1):
                    label = f"round {number}, {_title(workload, nodes)}"
                    errors = {name: result["error"] for name, result in results.items() if "error" in result}
                    failed += [f"failed: {name}, {label}: {error}" for name, error in errors.items()]
                    if not errors:  # An incomplete round would shift the pairs.
                        _add_round(figures, workload, nodes, results)
                    if (share := results.get(KafkaPeer.name, {}).get("jit_share", 0)) > COLD_JIT_SHARE:
                        cold.append(f"cold JVM: {label}: {share:.0%} of the CPU time was compilation")
    return figures, failed, cold


def _add_round(figures: Figures, workload: str, nodes: int, results: Mapping[str, Mapping[str, Any]]) -> None:
    for name, result in results.items():
        figures.add_all(name, values(workload, nodes, result))
        if "floor_records_per_s" in result:
            figures.add(f"{_title(workload, nodes)}, {RATE}", FLOOR, result["floor_records_per_s"])
            figures.add(f"{_title(workload, nodes)}, {CPU}", FLOOR, result["floor_cpu_us_per_record"])


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench workloads", description=__doc__)
    parser.add_argument("--rounds", type=int, default=9, help="Number of runs per implementation")
    parser.add_argument("--seconds", type=float, default=2.0, help="Measurement time per workload")
    parser.add_argument("--warm-up", type=float, default=60.0, metavar="SECONDS", help="Kafka's warm-up per workload")
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3], help="Cluster sizes to measure")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS), help="Workloads to run")
    add_checkouts(parser)
    add_common(parser)
    options = parser.parse_args(arguments)
    if "producer_perf" in options.only and (reason := why_unavailable()):
        print(f"Skipping {WORKLOADS['producer_perf']}: {reason}", file=sys.stderr)
        options.only.remove("producer_perf")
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
