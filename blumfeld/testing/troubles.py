"""Inject faults into the cluster itself: link cuts and delays, ISR shrinks and leader moves.

Each fault is removed at the end of its `with` block or of the test. A broker that stops loses its part of a fault.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.client.errors import NoBroker, RequestFailed
from blumfeld.testing import arguments
from blumfeld.testing.controlling import ControlError
from blumfeld.testing.faults import running
from blumfeld.testing.undoing import Undoing

if TYPE_CHECKING:
    from blumfeld.testing.arguments import Seconds
    from blumfeld.testing.cluster import BrokerHandle, Cluster

Asked = tuple["BrokerHandle", str, dict[str, Any]]
"""A broker, a control endpoint and the endpoint's arguments."""


def begin(what: str, asked: Iterable[Asked]) -> Undoing:
    """Inject one fault through several control calls. If a call raises `ControlError`, undo the earlier ones."""
    begun: list[tuple[BrokerHandle, str]] = []

    def end() -> None:
        for broker, trouble in reversed(begun):
            if broker.is_running:
                with suppress(ControlError):  # the broker has stopped
                    broker.control.send("troubles/end", id=trouble)

    undoing = Undoing(what, end)
    try:
        for broker, verb, given in asked:
            begun.append((broker, broker.control.call(verb, **given)["id"]))
    except BaseException:
        undoing.undo()
        raise
    return undoing


def listed(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the link, disk and ISR faults of all running brokers."""
    return [{"broker": each.id, **found} for each in running(cluster) for found in each.control.call("troubles")]


def cut(cluster: Cluster, one: int, other: int, *, one_way: bool) -> Undoing:
    """Block requests and responses between two brokers, or only from `one` to `other` if `one_way` is set."""
    here, there = cluster.brokers[one], cluster.brokers[other]
    lost: tuple[dict[str, Any], dict[str, Any]] = ({"lost": "requests"}, {"lost": "answers"}) if one_way else ({}, {})
    return begin(
        f"the link {one} {'→' if one_way else '↔'} {other} is cut",
        [(here, "links/cut", {"to": other, **lost[0]}), (there, "links/cut", {"to": one, **lost[1]})],
    )


def isolate(cluster: Cluster, broker: int) -> Undoing:
    """Cut the links between one broker and all others."""
    alone = cluster.brokers[broker]
    others = [each for each in running(cluster) if each is not alone]
    return begin(
        f"broker {broker} is isolated",
        [(alone, "links/cut", {}), *((each, "links/cut", {"to": broker}) for each in others)],
    )


def delay(cluster: Cluster, one: int, other: int, seconds: Seconds) -> Undoing:
    """Delay the requests between two brokers in both directions."""
    late = arguments.seconds("seconds", seconds)
    here, there = cluster.brokers[one], cluster.brokers[other]
    return begin(
        f"the link {one} ↔ {other} is delayed",
        [
            (here, "links/delay", {"to": other, "seconds": late}),
            (there, "links/delay", {"to": one, "seconds": late}),
        ],
    )


def hold_isr(cluster: Cluster, topic: str, partition: int, isr: Sequence[int]) -> Undoing:
    """Restrict a partition's ISR. Followers stop first, so that they cannot rejoin after the leader drops them."""
    leader = cluster.kafka.leaders(topic)[partition]
    replicas = sorted(cluster.kafka.replicas(topic, partition), key=lambda broker: (broker == leader, broker in isr))
    given = {"topic": topic, "partition": partition, "isr": list(isr)}
    asked = [(cluster.brokers[each], "isr/hold", given) for each in replicas if cluster.brokers[each].is_running]
    return begin(f"the ISR of {topic}-{partition} is held at {list(isr)}", asked)


def move_leader(cluster: Cluster, topic: str, partition: int, to: int) -> Undoing:
    """Move a partition's leader by reordering its replicas and running a preferred leader election."""
    kafka = cluster.kafka
    before = kafka.leaders(topic)[partition]
    kafka.move_leader(topic, partition, to=to)

    def back() -> None:
        former = cluster.brokers.get(before)
        if former is not None and former.is_running and not former.is_paused:
            with suppress(RequestFailed, NoBroker, TimeoutError):  # the topic or the former leader is gone
                cluster.kafka.move_leader(topic, partition, to=before)

    return Undoing(f"broker {to} leads {topic}-{partition}", back)


def active_controller(cluster: Cluster) -> int | None:
    """Return the controller that a majority of the brokers follows, or None."""
    found = [each.control.call("node")["active_controller"] for each in running(cluster) if not each.is_paused]
    return next((each for each in found if each is not None and found.count(each) * 2 > len(cluster.brokers)), None)
