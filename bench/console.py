"""Measures the console's message browser on a cluster that delays every request by 50 ms.

Run it with `python -m bench console`. The topic has 600 records on six partitions, each in a batch of its own. The
benchmark follows the continuation links as a browser does, and checks that the records appear newest first.
"""

from __future__ import annotations

import argparse
import html
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from typing import Final
from urllib.parse import urlsplit

from bench.bytecode import keep_bytecode
from bench.figures import Figures, at_most
from blumfeld.testing import Cluster

RECORDS: Final = 600
PARTITIONS: Final = 6
LATENCY_S: Final = 0.05
GOAL_S: Final = 3.0
PEER: Final = "Blumfeld"
_NEXT_PAGE: Final = re.compile(r'data-follow="append" href="([^"]+)"')
_VALUE: Final = re.compile(r"<summary>order (\d+)")


@contextmanager
def console(servers: str) -> Iterator[str]:
    """Run a console process, and yield its host and port."""
    command = [sys.executable, "-m", "blumfeld", "console", servers, "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield urlsplit(process.stdout.readline().split()[-1]).netloc
        finally:
            process.terminate()


def browse(address: str, path: str) -> list[int]:
    """Load a page and its automatic continuations, and return the numbers of the displayed records."""
    numbers: list[int] = []
    with closing(HTTPConnection(address, timeout=60)) as connection:
        while path:
            connection.request("GET", path)
            page = connection.getresponse().read().decode()
            numbers += map(int, _VALUE.findall(page))
            link = _NEXT_PAGE.search(page)
            path = html.unescape(link[1]) if link else ""
    return numbers


def measure(figures: Figures, brokers: int, rounds: int) -> None:
    """Time the newest page and a search of the whole topic. Raises AssertionError if the records are wrong."""
    newest = range(RECORDS - 1, -1, -1)
    cases = {
        "newest 100 records": ("", list(newest[:100])),
        f"search of {RECORDS} records": ("?q=needle", [number for number in newest if number % 25 == 0]),
    }
    with Cluster(brokers=brokers) as cluster, console(cluster.bootstrap_servers) as address:
        topic = cluster.kafka.topic(partitions=PARTITIONS)
        first_ms = time.time_ns() // 1_000_000 - RECORDS
        for number in range(RECORDS):
            value = f"order {number} {'hay' if number % 25 else 'needle'}"
            cluster.kafka.produce(topic, value, partition=number % PARTITIONS, timestamp=first_ms + number)
        with cluster.fault(delay=LATENCY_S, client_id="blumfeld-console"):
            browse(address, "/topics")  # a user arrives from the topic list
            for _ in range(rounds):
                for name, (query, expected) in cases.items():
                    started = time.perf_counter()
                    found = browse(address, f"/topics/{topic}/messages{query}")
                    seconds = time.perf_counter() - started
                    assert found == expected, f"{name}: expected records {expected}, got {found}"
                    figures.add(f"{name}, {brokers} broker{'s' * (brokers > 1)}, s", PEER, seconds, at_most(GOAL_S))


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args(arguments).rounds
    keep_bytecode()
    figures = Figures([PEER])
    for brokers in (1, 3):
        measure(figures, brokers, rounds)
    print(figures.report(with_range=True))
    return int(bool(figures.missed()))


if __name__ == "__main__":
    raise SystemExit(main())
