"""Inject faults into the cluster itself: link cuts and delays, ISR shrinks and leader moves.

Each fault is removed at the end of its `with` block or of the test. When a broker stops, the fault no longer applies on
that broker.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.client.errors import NoBroker, RequestFailed
from blumfeld.control.client import ControlError
from blumfeld.testing.faults.request_faults import running_brokers
from blumfeld.testing.faults.undo import UndoHandle
from blumfeld.testing.helpers import arguments

if TYPE_CHECKING:
    from blumfeld.testing.faults.targets import Broker, HasBrokers, HasClient
    from blumfeld.testing.helpers.arguments import Seconds

ControlCall = tuple["Broker", str, dict[str, Any]]
"""One control port call: a broker, an endpoint and the endpoint's arguments."""


def inject(description: str, calls: Iterable[ControlCall], on_change: Callable[[], None] = lambda: None) -> UndoHandle:
    """Inject a cluster fault with one or more control port calls, and return a handle that removes it.

    If a call fails, the earlier calls are undone. `on_change` is called after the injection and after the removal.
    """
    injected: list[tuple[Broker, str]] = []

    def end() -> None:
        for broker, fault_id in reversed(injected):
            if broker.is_running:
                with suppress(ControlError):  # the broker has stopped
                    broker.control.send("cluster-faults/remove", id=fault_id)
        on_change()

    handle = UndoHandle(description, end)
    try:
        for broker, endpoint, keywords in calls:
            injected.append((broker, broker.control.call(endpoint, **keywords)["id"]))
    except BaseException:
        handle.undo()
        raise
    on_change()
    return handle


def list_faults(cluster: HasBrokers) -> list[dict[str, Any]]:
    """Return the link, disk and ISR faults of all running brokers."""
    return [
        {"broker": item.id, **found}
        for item in running_brokers(cluster)
        for found in item.control.call("cluster-faults")
    ]


def cut(cluster: HasBrokers, one: int, other: int, on_change: Callable[[], None], *, one_way: bool) -> UndoHandle:
    """Block requests and responses between two brokers, or only from `one` to `other` if `one_way` is set."""
    first, second = cluster.brokers[one], cluster.brokers[other]
    lost: tuple[dict[str, Any], dict[str, Any]] = ({"lost": "requests"}, {"lost": "answers"}) if one_way else ({}, {})
    return inject(
        f"the link {one} {'→' if one_way else '↔'} {other} is cut",
        [(first, "links/cut", {"to": other, **lost[0]}), (second, "links/cut", {"to": one, **lost[1]})],
        on_change,
    )


def isolate(cluster: HasBrokers, broker: int, on_change: Callable[[], None]) -> UndoHandle:
    """Cut the links between one broker and all others."""
    isolated = cluster.brokers[broker]
    others = [item for item in running_brokers(cluster) if item is not isolated]
    return inject(
        f"broker {broker} is isolated",
        [(isolated, "links/cut", {}), *((item, "links/cut", {"to": broker}) for item in others)],
        on_change,
    )


def delay(cluster: HasBrokers, one: int, other: int, seconds: Seconds) -> UndoHandle:
    """Delay the requests between two brokers in both directions."""
    delay_s = arguments.seconds("seconds", seconds)
    first, second = cluster.brokers[one], cluster.brokers[other]
    return inject(
        f"the link {one} ↔ {other} is delayed",
        [
            (first, "links/delay", {"to": other, "seconds": delay_s}),
            (second, "links/delay", {"to": one, "seconds": delay_s}),
        ],
    )


def hold_isr(cluster: HasClient, topic: str, partition: int, isr: Sequence[int]) -> UndoHandle:
    """Restrict a partition's ISR to the given brokers, and return a handle that lifts the restriction.

    The excluded followers stop fetching first, so that they cannot rejoin the ISR after the leader removes them.
    """
    leader = cluster.kafka.leaders(topic)[partition]
    replicas = sorted(cluster.kafka.replicas(topic, partition), key=lambda broker: (broker == leader, broker in isr))
    keywords = {"topic": topic, "partition": partition, "isr": list(isr)}
    calls = [(cluster.brokers[item], "isr/hold", keywords) for item in replicas if cluster.brokers[item].is_running]
    handle = inject(f"the ISR of {topic}-{partition} is held at {list(isr)}", calls)
    new_leader = cluster.kafka.leaders(topic)[partition]
    if new_leader != leader and not set(cluster.kafka.isr(topic, partition)) <= set(isr):
        handle.undo()
        raise ControlError(
            f"the ISR of {topic}-{partition} was not shrunk, because the leader changed during the call: retry with "
            "an ISR that includes the new leader"
        )
    return handle


def move_leader(cluster: HasClient, topic: str, partition: int, to: int) -> UndoHandle:
    """Move a partition's leadership to the broker `to`, and return a handle that moves it back."""
    kafka = cluster.kafka
    before = kafka.leaders(topic)[partition]
    kafka.move_leader(topic, partition, to=to)

    def move_back() -> None:
        former = cluster.brokers.get(before)
        if former is not None and former.is_running and not former.is_paused:
            with suppress(RequestFailed, NoBroker, TimeoutError):  # the topic or the former leader is gone
                cluster.kafka.move_leader(topic, partition, to=before)

    return UndoHandle(f"broker {to} leads {topic}-{partition}", move_back)


def active_controller(cluster: HasBrokers) -> int | None:
    """Return the active controller's ID if a majority of the brokers agree on it, and otherwise None."""
    found = [item.control.call("node")["active_controller"] for item in running_brokers(cluster) if not item.is_paused]
    return next((item for item in found if item is not None and found.count(item) * 2 > len(cluster.brokers)), None)
