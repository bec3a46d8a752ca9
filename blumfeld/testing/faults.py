"""Inject faults into client requests, as in `with cluster.fault("produce", error="NOT_LEADER_OR_FOLLOWER"):`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from blumfeld.testing import arguments
from blumfeld.testing.controlling import ControlError
from blumfeld.testing.undoing import Undoing

if TYPE_CHECKING:
    from blumfeld.testing.cluster import BrokerHandle, Cluster


class Fault(Undoing):
    """An active request fault, as returned by `Cluster.fault`.

    The fault is removed by `undo`, at the end of its `with` block, or otherwise at the end of the pytest test.
    """

    def __init__(self, what: str, added: Mapping[BrokerHandle, str]) -> None:
        self._added = added
        self._done: dict[str, int] = {}
        super().__init__(what, self._remove)

    @property
    def times(self) -> int:
        """The number of requests affected, which remains available after the fault is removed.

        A broker that has stopped contributes only the count that was last read from it.
        """
        for broker, name in self._added.items():
            with suppress(ControlError):
                self._note(each for each in broker.control.call("faults") if each["id"] == name)
        return sum(self._done.values())

    def _remove(self) -> None:
        for broker, name in self._added.items():
            if broker.is_running:
                with suppress(ControlError):  # the broker has stopped, which removes its faults
                    self._note(broker.control.send("faults/remove", id=name) or ())

    def _note(self, found: Iterable[Mapping[str, Any]]) -> None:
        self._done |= {fault["id"]: fault["done"] for fault in found}


def add(cluster: Cluster, api: str | Sequence[str], broker: int | None, what: Mapping[str, Any]) -> Fault:
    """Add a fault to one or all running brokers. If any broker raises `ControlError`, none keeps the fault."""
    asked: dict[str, Any] = {"api": names(api)}
    for name, value in what.items():
        if isinstance(value, timedelta) or name in ("delay", "throttle"):
            asked[name] = arguments.seconds(name, value)
        elif value is True and name in ("drop", "close"):
            asked[name] = "request"
        elif value is not None:
            asked[name] = getattr(value, "name", value) if name == "error" else value
    added: dict[BrokerHandle, str] = {}
    fault = Fault(f"{asked.pop('api') or 'every request'}: {asked}", added)
    try:
        for each in running(cluster, broker):
            added[each] = each.control.call("faults/add", api=names(api), **asked)["id"]
    except BaseException:
        fault.undo()
        raise
    return fault


def listed(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the request faults of all running brokers."""
    return [{"broker": each.id, **fault} for each in running(cluster) for fault in each.control.call("faults")]


def names(given: str | Sequence[str]) -> str:
    """Join API names into the comma-separated form that control endpoints accept."""
    return given if isinstance(given, str) else ",".join(given)


def running(cluster: Cluster, broker: int | None = None) -> list[BrokerHandle]:
    """Return the given broker, or all running brokers if `broker` is None. Raises RuntimeError if none is running."""
    if broker is not None:
        return [cluster.brokers[broker]]
    found = [each for each in cluster.brokers.values() if each.is_running]
    if not found:
        raise RuntimeError("no broker is running: call start() or restart() on the cluster first")
    return found
