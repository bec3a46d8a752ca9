"""Measures the schema registry: start-up time, memory, registration, lookup by ID, and a compatibility check.

Run it with `python -m bench.registry`. It starts a broker and a registry, registers `--schemas` Avro schemas in
subjects of five versions each, and restarts the registry. Start-up ends with the first HTTP response. The CPU rows
count only the registry process, so they stay meaningful on a busy machine.
"""

from __future__ import annotations

import argparse
import json
import random
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from typing import NamedTuple
from urllib.parse import urlsplit

from bench.bytecode import keep_bytecode
from bench.figures import Goal, at_most
from bench.lines import missed, print_result
from bench.peers.processes import cpu_seconds, resident_mib
from blumfeld.testing import Cluster

VERSIONS_PER_SUBJECT = 5
EVENTS = 200


class Instance(NamedTuple):
    """A running registry, with the cost of its start."""

    pid: int
    connection: HTTPConnection
    start_s: float
    start_cpu_s: float
    start_mib: float


@contextmanager
def running(servers: str) -> Iterator[Instance]:
    """Start a registry and wait for its first response."""
    started = time.perf_counter()
    command = [sys.executable, "-m", "blumfeld", "registry", servers, "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            address = urlsplit(process.stdout.readline().split()[-1]).netloc
            with closing(HTTPConnection(address, timeout=60)) as connection:
                request(connection, "GET", "/config")
                pid = process.pid
                yield Instance(pid, connection, time.perf_counter() - started, cpu_seconds(pid), resident_mib(pid))
        finally:
            process.terminate()


def request(connection: HTTPConnection, method: str, path: str, body: bytes | None = None) -> float:
    """Send a request that must succeed, and return its duration in milliseconds."""
    started = time.perf_counter()
    connection.request(method, path, body, {"Content-Type": "application/json"})
    response = connection.getresponse()
    text = response.read()
    assert response.status == 200, text
    return (time.perf_counter() - started) * 1000


def registration(number: int) -> tuple[str, str, bytes]:
    """Return the request that registers a record with 10 to 14 fields."""
    subject, version = divmod(number, VERSIONS_PER_SUBJECT)
    fields = [{"name": f"field{n}", "type": ["null", "string"], "default": None} for n in range(10 + version)]
    schema = json.dumps({"type": "record", "name": f"Record{subject}", "fields": fields})
    return "POST", f"/subjects/topic{subject}-value/versions", json.dumps({"schema": schema}).encode()


def event_union(fields: int) -> bytes:
    """Return a request body with a JSON schema that is a `oneOf` of events, each with `fields` optional fields."""
    properties = {f"field{n}": {"type": "string"} for n in range(fields)}
    events = [
        {"type": "object", "properties": properties | {"type": {"const": f"event{n}"}}, "additionalProperties": False}
        for n in range(EVENTS)
    ]
    return json.dumps({"schemaType": "JSON", "schema": json.dumps({"oneOf": events})}).encode()


def report_event_union(servers: str) -> None:
    """Print the time to check and register a version in which every event gains a field."""
    with running(servers) as instance:
        request(instance.connection, "POST", "/subjects/events-value/versions", event_union(20))
        duration_ms = request(instance.connection, "POST", "/subjects/events-value/versions", event_union(21))
    print_result(f"evolve a oneOf of {EVENTS} events", duration_ms / 1000, "s", at_most(2))


def report_starts(name: str, servers: str, starts: int, time_goal: Goal, memory_goal: Goal | None) -> None:
    """Print the medians of several starts."""
    instances = []
    for _ in range(starts):
        with running(servers) as instance:
            instances.append(instance)
    print_result(name, statistics.median(i.start_s for i in instances), "s", time_goal)
    print_result(f"{name}, CPU", statistics.median(i.start_cpu_s for i in instances), "s")
    print_result(f"{name}, RSS", statistics.median(i.start_mib for i in instances), "MiB", memory_goal)


def report_requests(
    name: str, servers: str, requests: Sequence[tuple[str, str, bytes | None]], goal: Goal | None = None
) -> None:
    """Print the latency and CPU time of sequential requests."""
    with running(servers) as instance:
        durations = sorted(request(instance.connection, *each) for each in requests)
        cpu_ms = (cpu_seconds(instance.pid) - instance.start_cpu_s) * 1000 / len(requests)
    print_result(f"{name}, median", statistics.median(durations), "ms", goal)
    print_result(f"{name}, p99", durations[len(durations) * 99 // 100], "ms")
    print_result(f"{name}, CPU", cpu_ms, "ms")


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench registry", description=__doc__)
    parser.add_argument("--schemas", type=int, default=10_000)
    parser.add_argument("--lookups", type=int, default=5_000)
    parser.add_argument("--starts", type=int, default=3)
    options = parser.parse_args(arguments)
    keep_bytecode()
    with Cluster() as cluster:
        servers = cluster.bootstrap_servers
        report_starts("ready without schemas", servers, options.starts, at_most(1), at_most(80))
        report_requests("register a schema", servers, [registration(number) for number in range(options.schemas)])
        report_starts(f"restart with {options.schemas:,} schemas", servers, options.starts, at_most(2), None)
        ids = random.Random(0).choices(range(1, options.schemas + 1), k=options.lookups)
        report_requests("lookup by ID", servers, [("GET", f"/schemas/ids/{n}", None) for n in ids], at_most(2))
        report_event_union(servers)
    return bool(missed)


if __name__ == "__main__":
    raise SystemExit(main())
