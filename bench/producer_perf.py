"""Runs Apache Kafka's own producer performance tool (`kafka-producer-perf-test`) as a workload."""

from __future__ import annotations

import re
import subprocess
import time
from typing import Any

from bench import load
from bench.peers.jars import kafka_jars
from bench.peers.peer import Peer
from bench.peers.processes import cpu_seconds

RECORDS_PER_SECOND = 750_000
"""The assumed rate, which converts the measurement time to a number of records."""
TIMEOUT_S = 300.0
_SUMMARY = re.compile(r"([\d.]+) records/sec .* (\d+) ms 99th")


def run(peer: Peer, seconds: float) -> dict[str, Any]:
    """Send records of 100 B to six partitions with the tool's defaults. Return a result like the load generator's."""
    topic, count = f"perf-{time.monotonic_ns()}", int(seconds * RECORDS_PER_SECOND)
    command = [
        *("java", "-Duser.language=en", "-cp", ":".join(kafka_jars()), "org.apache.kafka.tools.ProducerPerformance"),
        *("--bootstrap-server", peer.bootstrap_servers, "--topic", topic),
        *("--num-records", str(count), "--record-size", "100", "--throughput", "-1"),
    ]
    load.create_topic(peer.bootstrap_servers, topic, 6)
    before = sum(map(cpu_seconds, peer.pids))
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
    spent = sum(map(cpu_seconds, peer.pids)) - before
    load.delete_topic(peer.bootstrap_servers, topic)
    summary = _SUMMARY.search(done.stdout)
    if summary is None or f"{count} records sent" not in done.stdout:
        return {"error": f"the tool did not send all records: {(done.stdout + done.stderr)[-500:]}"}
    return {
        "records_per_s": float(summary[1]),
        "p99_ms": float(summary[2]),
        "broker_cpu_us_per_record": spent * 1e6 / count,
    }
