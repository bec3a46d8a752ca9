"""Measures the CPU time of the test client's waits on a topic with 10,000 JSON records.

Run it with `python -m bench.assertions` (Linux only). It uses only the public API, so `OTHER/bin/python
bench/assertions.py` measures the release that is installed in another environment. The test process's CPU time matters
most, because a service in that process shares its interpreter lock.
"""

from __future__ import annotations

import argparse
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from blumfeld.testing import Cluster, Kafka

RECORDS_PER_CALL = 2000
"""The number of records that fits into one batch, which releases up to 0.5.0 require."""
SMALL_TESTS = 200


def order(number: int) -> dict[str, object]:
    lines = [{"sku": f"tea-{number % 7}", "count": 1 + number % 3}]
    return {"id": number, "customer": f"customer-{number % 100}", "status": "paid", "total": 7.5, "lines": lines}


AWAITED = order(-1) | {"status": "refunded"}


def arrives(kafka: Kafka, topic: str, wait_s: float) -> None:
    late = threading.Timer(wait_s, kafka.produce, (topic, AWAITED))
    late.start()
    kafka.assert_produced(topic, AWAITED, timeout=wait_s + 60)
    late.join()


def never_arrives(kafka: Kafka, topic: str, wait_s: float) -> None:
    with suppress(AssertionError):
        kafka.assert_produced(topic, AWAITED, timeout=wait_s)


def stays_absent(kafka: Kafka, topic: str, wait_s: float) -> None:
    kafka.assert_not_produced(topic, AWAITED, timeout=wait_s)


def stays_single(kafka: Kafka, topic: str, wait_s: float) -> None:
    kafka.assert_produced(topic, {"id": 0}, partial=True, times=1, quiet=wait_s)


def too_few(kafka: Kafka, topic: str, wait_s: float) -> None:
    with suppress(TimeoutError):
        kafka.consume(topic, count=1 << 30, timeout=wait_s)


def never_consumed(kafka: Kafka, topic: str, wait_s: float) -> None:
    with suppress(AssertionError):
        kafka.assert_consumed("billing", topic, timeout=wait_s)


def one_pass(kafka: Kafka, topic: str, _: float) -> None:
    kafka.assert_produced(topic, order(0))


def small_tests(kafka: Kafka, topic: str, _: float) -> None:
    for number in range(SMALL_TESTS):
        if number % 5 == 0:
            topic = kafka.topic()
        kafka.produce(topic, order(number))
        kafka.assert_produced(topic, order(number))


ROWS: dict[str, Callable[[Kafka, str, float], None]] = {
    "`assert_produced`, the record arrives at the end": arrives,
    "`assert_produced`, the record never arrives": never_arrives,
    "`assert_not_produced`": stays_absent,
    "`assert_produced` with `quiet`": stays_single,
    "`consume` with `count`": too_few,
    "`assert_consumed`": never_consumed,
    "one pass, without a wait": one_pass,
    f"{SMALL_TESTS} times `produce` and `assert_produced` on small topics": small_tests,
}


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench assertions", description=__doc__)
    parser.add_argument("--records", type=int, default=10_000, help="Number of records in the topic")
    parser.add_argument("--wait", type=float, default=5.0, help="Length of each wait in seconds")
    options = parser.parse_args()
    print("| call | test process, CPU seconds | broker, CPU seconds |")
    print("|---|---:|---:|")
    with Cluster() as cluster:
        kafka, pid = cluster.kafka, cluster.broker.pid
        for name, call in ROWS.items():
            topic = kafka.topic()
            for start in range(0, options.records, RECORDS_PER_CALL):
                kafka.produce(topic, *map(order, range(start, min(start + RECORDS_PER_CALL, options.records))))
            own, broker = time.process_time(), cpu_seconds(pid)
            call(kafka, topic, options.wait)
            print(f"| {name} | {time.process_time() - own:.2f} | {cpu_seconds(pid) - broker:.2f} |", flush=True)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
