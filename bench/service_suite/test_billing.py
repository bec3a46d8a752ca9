"""Tests of a service that runs for the whole session. `bench/isolation.py` passes the settings in a variable."""

import json
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.testing import Cluster, Kafka

SETTINGS = json.loads(os.environ["BILLING_SETTINGS"])


@pytest.fixture(scope="session")
def billing(kafka_broker: Cluster) -> Iterator[None]:
    with kafka_broker.run(["python", "billing.py", SETTINGS["client"], SETTINGS["start"]], reads="orders"):
        yield


@pytest.fixture(scope="session")
def samples() -> Iterator[list[tuple[float, int]]]:
    """The time and the broker's resident pages at the end of each test, which are saved after the last one."""
    found: list[tuple[float, int]] = []
    yield found
    Path(SETTINGS["samples"]).write_text(json.dumps(found))


@pytest.mark.parametrize("number", range(SETTINGS["tests"]))
@pytest.mark.usefixtures("billing")
def test_an_order_is_billed_once(kafka: Kafka, samples: list[tuple[float, int]], number: int) -> None:
    kafka.produce("orders", {"id": number})
    kafka.assert_produced("invoices", {"id": number}, times=1, timeout=30)
    pages = int(Path(f"/proc/{kafka.cluster.broker.pid}/statm").read_text().split()[1])
    samples.append((time.perf_counter(), pages))
