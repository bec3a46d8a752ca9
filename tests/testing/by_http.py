"""Helpers that use the control port with plain HTTP and JSON, as a program in any language would."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any
from urllib.request import Request, urlopen

from blumfeld.testing import Cluster


def post(cluster: Cluster, verb: str, *, at: int | None = None, **arguments: Any) -> Any:
    """Post to the control port of broker `at` (by default the first broker) and return the JSON response."""
    with urlopen(Request(f"{cluster.control(at).url}/{verb}", json.dumps(arguments).encode())) as answer:
        return json.load(answer)


@contextmanager
def fault(cluster: Cluster, api: str = "", **what: Any) -> Iterator[None]:
    """Inject a fault into one broker, like `Cluster.fault`."""
    added = post(cluster, "faults/add", api=api, **what)
    yield
    assert post(cluster, "faults/remove", id=added["id"])


@contextmanager
def troubles(cluster: Cluster, verb: str, asked: dict[int, dict[str, Any]]) -> Iterator[None]:
    """Start a cluster fault on several brokers in order, and end the faults after the block."""
    begun = [(at, post(cluster, verb, at=at, **what)) for at, what in asked.items()]
    yield
    for at, trouble in begun:
        assert post(cluster, "troubles/end", at=at, id=trouble["id"]) == [trouble]


def cut(cluster: Cluster, one: int, other: int) -> AbstractContextManager[None]:
    """Cut the link between two brokers, like `Cluster.cut`."""
    return troubles(cluster, "links/cut", {one: {"to": other}, other: {"to": one}})


def delay(cluster: Cluster, one: int, other: int, seconds: float) -> AbstractContextManager[None]:
    """Delay the link between two brokers, like `Cluster.delay`."""
    late = {"seconds": seconds}
    return troubles(cluster, "links/delay", {one: {"to": other, **late}, other: {"to": one, **late}})


def hold_isr(cluster: Cluster, topic: str, partition: int, isr: list[int]) -> AbstractContextManager[None]:
    """Restrict the ISR like `Cluster.hold_isr`, starting with the excluded replicas. The leader must be in `isr`."""
    held = {"topic": topic, "partition": partition, "isr": isr}
    replicas = sorted(cluster.kafka.replicas(topic, partition), key=lambda broker: broker in isr)
    return troubles(cluster, "isr/hold", dict.fromkeys(replicas, held))


@contextmanager
def disk_fails(cluster: Cluster, broker: int) -> Iterator[None]:
    """Fail a broker's disk like `Disk.fail`, and restart the broker after the block."""
    assert post(cluster, "disk/fail", at=broker)
    cluster.kafka.wait_until(lambda: not cluster.brokers[broker].is_running, "the broker has stopped")
    yield
    cluster.brokers[broker].restart()
