"""Inject faults into client requests, as in `with cluster.fault("produce", error="NOT_LEADER_OR_FOLLOWER"):`."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from enum import Enum
from typing import TYPE_CHECKING, Any

from blumfeld.control.client import ControlError
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing.faults.undo import UndoHandle, is_in_block, releases
from blumfeld.testing.helpers import arguments, notices
from blumfeld.testing.helpers.enums import without_enums

if TYPE_CHECKING:
    from blumfeld.testing.faults.targets import Broker, HasBrokers

_unchecked: deque[Fault] = deque(maxlen=1000)
"""The injected faults that have not yet been checked for whether they affected any request.

The pytest plugin drains this queue, so its size limit matters only when pytest is not used.
"""


class Fault(UndoHandle):
    """An active request fault, as returned by `Cluster.fault`.

    The fault is removed when `undo` is called, when its `with` block ends, or at the latest when the pytest test ends.
    """

    def __init__(self, what: str, cluster: HasBrokers, fault_ids: Mapping[Broker, str]) -> None:
        self._cluster = cluster
        self._fault_ids = fault_ids
        self._can_hold = False
        """Whether the fault has a delay or a throttle, which can outlast its removal."""
        self._fails_after_delay = False
        self._counts: dict[str, int] = {}
        self._confirmed: set[str] = set()
        """The IDs of the per-broker faults whose count of affected requests is known to be current."""
        super().__init__(what, self._remove)

    @property
    def times(self) -> int:
        """The number of requests that this fault affected. It can still be read after the fault is removed.

        The number is the sum over all brokers. A stopped broker cannot be queried, so the last count that was read from
        it is used.
        """
        self._read_counts()
        return sum(self._counts.values())

    def _has_never_fired(self) -> bool:
        """Return whether all brokers report that this fault affected no request.

        The result is False if a broker cannot be asked because it has stopped or is paused.
        """
        if self._undo is not None:
            self._read_counts()
        return not any(self._counts.values()) and self._confirmed == set(self._fault_ids.values())

    def _read_counts(self) -> None:
        if self._undo is not None:
            self._confirmed.clear()
        for broker, name in self._fault_ids.items():
            with suppress(ControlError):
                self._update_counts([item for item in broker.control.call("faults") if item["id"] == name])

    def _remove(self) -> None:
        self._confirmed.clear()
        for broker, name in self._fault_ids.items():
            if broker.is_running:
                with suppress(ControlError):  # the broker has stopped, which removes its faults
                    self._update_counts(broker.control.send("faults/remove", id=name) or ())
        if self._can_hold:
            releases.append(self._release)

    def _release(self) -> bool:
        """End the removed fault's delays and throttles, and return whether a broker has reported any."""
        counts = []
        for broker, name in self._fault_ids.items():
            with suppress(Exception):  # the broker has stopped, and a test's mocks can raise anything
                if broker.is_running:
                    counts.append(broker.control.send("faults/release", id=name))
        if any(counts) and self._fails_after_delay:
            notices.note_or_log(
                f"it ended while a fault ({self.what}) still delayed a request. That request failed during the "
                "teardown, which can break a shared service for later tests. Shorten the delay and wait for the "
                "service's reaction, or inject only the delay."
            )
        return any(counts)

    def _update_counts(self, found: Sequence[Mapping[str, Any]]) -> None:
        self._counts |= {fault["id"]: fault["done"] for fault in found}
        self._confirmed.update(fault["id"] for fault in found)


def is_injected_into(fault: Fault, cluster: object) -> bool:
    """Return whether a fault was injected into this cluster."""
    return fault._cluster is cluster


def add(cluster: HasBrokers, api: str | Sequence[str], broker: int | None, options: Mapping[str, Any]) -> Fault:
    """Add a request fault to one broker, or to all running brokers if `broker` is None.

    If any broker rejects the fault, the fault is removed from the other brokers and `ControlError` is raised.
    """
    apis = join_api_names(api)
    settings: dict[str, Any] = {}
    for name, value in options.items():
        if isinstance(value, timedelta) or name in ("delay", "throttle"):
            settings[name] = arguments.seconds(name, value)
        elif value is True and name in ("drop", "close"):
            settings[name] = "request"
        elif value is not None:
            settings[name] = _error_name(value) if name == "error" else value
    fault_ids: dict[Broker, str] = {}
    fault = Fault(f"{apis or 'every request'}: {settings}", cluster, fault_ids)
    fault._can_hold = "delay" in settings or "throttle" in settings
    is_failure = settings.get("error") or settings.get("close") or settings.get("drop") == "reply"
    fault._fails_after_delay = bool(settings.get("delay") and is_failure)
    try:
        for item in running_brokers(cluster, broker):
            fault_ids[item] = item.control.call("faults/add", api=apis, **settings)["id"]
    except BaseException:
        fault.undo()
        raise
    _unchecked.append(fault)
    return fault


def _error_name(error: object) -> object:
    """Return the name of an error code. An enum member that is not named after an error code means its value."""
    if isinstance(error, Enum) and not isinstance(error, ErrorCode):
        from blumfeld.control.injection.name_lookup import parse_error
        from blumfeld.control.node import BadRequest

        try:
            parse_error(error.name)
        except BadRequest:
            return without_enums(error)
    return getattr(error, "name", error)


def take_unfired() -> list[Fault]:
    """Return the injected faults that never affected a request, omitting those that an earlier call has checked.

    A fault whose `with` block is still running is not checked until a later call.
    """
    finished = [fault for fault in _unchecked if not is_in_block(fault)]
    for fault in finished:
        _unchecked.remove(fault)
    return [fault for fault in finished if fault._has_never_fired()]


def list_faults(cluster: HasBrokers) -> list[dict[str, Any]]:
    """Return the request faults of all running brokers."""
    return [{"broker": item.id, **fault} for item in running_brokers(cluster) for fault in item.control.call("faults")]


def join_api_names(apis: str | Sequence[str]) -> str:
    """Join API names into the comma-separated form that control endpoints accept."""
    return ",".join(arguments.names(apis))


def running_brokers(cluster: HasBrokers, broker: int | None = None) -> list[Broker]:
    """Return the given broker, or all running brokers if `broker` is None. Raises RuntimeError if none is running."""
    if broker is not None:
        return [cluster.brokers[broker]]
    found = [item for item in cluster.brokers.values() if item.is_running]
    if not found:
        raise RuntimeError("no broker is running: call start() or restart() on the cluster first")
    return found
