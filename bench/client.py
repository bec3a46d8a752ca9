"""Measures the client's share of the time per record, which bounds the throughput of any broker.

Run it with `python -m bench client` (Linux only). It runs the workloads of `bench broker` against one broker. The
application thread passes records one by one, and librdkafka's threads do the rest. No broker can make a workload faster
than the busier of the two, or than both together spread over all CPUs.
"""

from __future__ import annotations

import argparse
import os
import statistics
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from bench import load
from bench.broker import LOADS
from bench.peers.ours import BlumfeldPeer
from bench.peers.processes import cpu_seconds


class Shares(NamedTuple):
    """Microseconds per record: elapsed time, and CPU time of the application thread, librdkafka and the broker."""

    elapsed: float
    program: float
    librdkafka: float
    broker: float

    @property
    def bound(self) -> float:
        """The elapsed time per record if the broker needed no time at all."""
        return max(self.program, self.librdkafka, (self.program + self.librdkafka) / (os.cpu_count() or 1))


def shares(run: Callable[[], float], count: int, pid: int) -> Shares:
    """Run a workload that returns its records per second, and return the time per record of each component."""
    program, client, broker = time.thread_time(), time.process_time(), cpu_seconds(pid)
    rate = run()
    program, client = time.thread_time() - program, time.process_time() - client
    broker = cpu_seconds(pid) - broker
    return Shares(1e6 / rate, *(1e6 * seconds / count for seconds in (program, client - program, broker)))


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench client", description=__doc__)
    parser.add_argument("--repeats", type=int, default=3, help="Number of runs per workload, after one warm-up run")
    parser.add_argument("--scale", type=float, default=1.0, help="Workload size relative to the default")
    options = parser.parse_args(arguments)
    print("| µs per record | elapsed | application CPU | librdkafka CPU | broker CPU | lower bound for any broker |")
    print("|---|---:|---:|---:|---:|---:|")
    with TemporaryDirectory(prefix="bench-") as directory, BlumfeldPeer(Path(directory), 1) as broker:
        broker.start()
        broker.wait_ready()
        servers, pid = broker.bootstrap_servers, broker.pids[0]
        for each in LOADS:
            count = max(int(each.count * options.scale), 100)
            found: dict[str, list[Shares]] = {"produce": [], "consume": []}
            for number in range(options.repeats + 1):
                topic = f"{each.size}-{each.partitions}-{number}"
                load.create_topic(servers, topic, each.partitions)
                where = (servers, topic, each.partitions)
                produced = shares(lambda: load.produce(*where, each.size, count), count, pid)  # noqa: B023
                consumed = shares(lambda: load.consume(*where, count), count, pid)  # noqa: B023
                load.delete_topic(servers, topic)
                if number:
                    found["produce"].append(produced)
                    found["consume"].append(consumed)
            for name, values in found.items():
                middle = Shares(*(statistics.median(column) for column in zip(*values, strict=True)))
                cells = " | ".join(f"{value:.2f}" for value in (*middle, middle.bound))
                print(f"| {name} {each} | {cells} |", flush=True)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
