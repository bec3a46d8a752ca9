"""Track the active faults and clock changes on all nodes, so that every page can show and undo them.

Rendering a page refreshes the list of faults, and all browsers share one refresh request. A page waits at most
`REFRESH_WAIT_S` seconds for the response.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.console.texts import duration

if TYPE_CHECKING:
    from blumfeld.console.control import Controls
    from blumfeld.console.response_cache import ResponseCache

REFRESH_WAIT_S: Final = 0.3
CLOCK_TOLERANCE_MS: Final = 1000
"""The tolerance for the difference between a node's clock and real time.

A larger difference is reported as a fault.
"""
FAULT, CLUSTER_FAULT, CLOCK = "fault", "trouble", "clock"
_UNDO: Final = {FAULT: "faults/remove", CLUSTER_FAULT: "cluster-faults/remove", CLOCK: "clock/resume"}


class ActiveFault(NamedTuple):
    """One active request fault, cluster fault or clock change, on one node or on several.

    A cluster fault is a link, disk or ISR fault. `ids` maps each node ID to the fault's ID on that node. `command`
    holds the arguments of `fault add` that recreate the fault, and is empty for other kinds. `affected` is the
    number of requests that a request fault has affected, summed over all nodes.
    """

    ids: Mapping[int, str]
    kind: str
    description: str
    command: tuple[str, ...] = ()
    affected: int = 0

    @property
    def id(self) -> str:
        """The ID by which an HTML form refers to this fault.

        The string lists the ID that each node assigned to the fault, so it still identifies the fault after the fault
        has expired on some nodes.
        """
        return " ".join(f"{node}:{fault_id}" for node, fault_id in self.ids.items())

    @property
    def text(self) -> str:
        """The fault's description. For a request fault, it includes the number of affected requests."""
        if self.kind != FAULT:
            return self.description
        scope = " (each broker counts the limit separately)" if len(self.ids) > 1 and "--times" in self.command else ""
        return f"{self.description}{scope}; {self.affected} affected so far"


def merge_nodes(faults: Iterable[ActiveFault]) -> list[ActiveFault]:
    """Merge identical faults that are active on different nodes into one entry.

    Identical faults on the same node remain separate entries.
    """
    merged: dict[object, ActiveFault] = {}
    occurrences: Counter[object] = Counter()
    for fault in faults:
        settings = fault.kind, fault.description, fault.command
        occurrences[settings, *fault.ids] += 1
        key = settings, occurrences[settings, *fault.ids]
        known = merged.get(key)
        merged[key] = (
            fault
            if known is None
            else known._replace(ids={**known.ids, **fault.ids}, affected=known.affected + fault.affected)
        )
    return list(merged.values())


class ActiveFaults:
    """The active faults of one cluster, as of the last refresh."""

    def __init__(self, controls: Controls, cache: ResponseCache) -> None:
        self._controls = controls
        self._cache = cache
        self.known: Sequence[ActiveFault] = ()
        self.clocks: Mapping[int, Mapping[str, Any]] = {}
        """The state of each node's clock, by node ID."""

    async def refresh(self) -> None:
        """Reload the active faults from the control ports, unless a recent result is cached.

        Wait at most `REFRESH_WAIT_S` seconds. A result that arrives later is shown on the next page load.
        """
        if self._controls:
            with suppress(TimeoutError):
                async with asyncio.timeout(REFRESH_WAIT_S):
                    await self._cache.get("disturbances", self._load)

    async def _load(self) -> None:
        faults, cluster_faults, clocks = await asyncio.gather(
            *(self._controls.ask_each(endpoint) for endpoint in ("faults", "cluster-faults", "clock"))
        )
        self.clocks = clocks.answers
        by_node = [
            *(_from_request_fault(node, fault) for node, found in faults.answers.items() for fault in found),
            *(_from_cluster_fault(node, fault) for node, found in cluster_faults.answers.items() for fault in found),
            *(fault for node, clock in clocks.answers.items() for fault in _from_clock(node, clock)),
        ]
        self.known = merge_nodes(by_node)

    async def undo(self, only: str = "") -> int:
        """Remove all faults, or only the fault whose ID is `only`, and return the number removed."""
        self._cache.invalidate()
        await self._load()
        found = [fault for fault in self.known if not only or {*only.split()} & {*fault.id.split()}]
        for fault in found:
            for node, fault_id in fault.ids.items():
                await self._controls.ask(node, _UNDO[fault.kind], **({} if fault.kind == CLOCK else {"id": fault_id}))
        return len(found)


def _from_request_fault(node: int, fault: Mapping[str, Any]) -> ActiveFault:
    options = {name: value for name, value in fault.items() if name not in ("id", "done", "api")}
    command = list(filter(None, (fault.get("api"),)))
    for name, value in options.items():
        command += [f"--{name.replace('_', '-')}", *(() if value is True else (f"{value}",))]
    description = f"{_describe_requests(fault)} {_describe_effect(fault)}"
    return ActiveFault({node: fault["id"]}, FAULT, description, tuple(command), fault["done"])


def _describe_requests(fault: Mapping[str, Any]) -> str:
    text = f"{fault['api'].replace(',', ', ')} requests" if "api" in fault else "all requests"
    if "client_id" in fault:
        text += f" from {fault['client_id']}"
    if "group" in fault:
        text += f" of group {fault['group']}"
    if "topic" in fault:
        text += f" for {fault['topic']}" + (f"-{fault['partition']}" if "partition" in fault else "")
    return text


def _describe_effect(fault: Mapping[str, Any]) -> str:
    effects = []
    if "error" in fault:
        effects.append(f"fail with {fault['error']}" + (" after being applied" if "applied" in fault else ""))
    if "delay" in fault:
        effects.append(f"are delayed by {fault['delay']:g} s")
    if "drop" in fault:
        effects.append("are dropped" if fault["drop"] == "request" else "are applied, but their responses are dropped")
    if "close" in fault:
        effects.append("close the connection" + ("" if fault["close"] == "request" else " after being applied"))
    if "throttle" in fault:
        effects.append(f"are throttled for {fault['throttle']:g} s")
    text = " and ".join(effects)
    if "times" in fault:
        text += f", limit {fault['times']}"
    if "probability" in fault:
        text += f", with {fault['probability'] * 100:g}% probability"
    return text


def _from_cluster_fault(node: int, fault: Mapping[str, Any]) -> ActiveFault:
    match fault:
        case {"trouble": "cut", "to": to}:
            text = f"the link to {_describe_peer(to)} is cut"
        case {"trouble": "delay", "to": to, "seconds": seconds}:
            text = f"requests to {_describe_peer(to)} are delayed by {seconds:g} s"
        case {"trouble": "isr", "topic": topic, "partition": partition, "isr": isr}:
            text = f"the ISR of {topic}-{partition} is restricted to {', '.join(map(str, isr))}"
        case _:
            text = ", ".join(str(value) for name, value in fault.items() if name != "id")
    return ActiveFault({node: fault["id"]}, CLUSTER_FAULT, text)


def _describe_peer(to: int | None) -> str:
    return "all other nodes" if to is None else f"node {to}"


def _from_clock(node: int, clock: Mapping[str, Any]) -> list[ActiveFault]:
    ahead_ms = clock["ahead_ms"]
    ahead = (
        f"{duration(round(abs(ahead_ms) / 1000))} {'ahead' if ahead_ms > 0 else 'behind'}"
        if abs(ahead_ms) > CLOCK_TOLERANCE_MS
        else ""
    )
    if not (clock["frozen"] or ahead):
        return []
    text = " and ".join(filter(None, ("is frozen" if clock["frozen"] else "", f"is {ahead}" if ahead else "")))
    return [ActiveFault({node: CLOCK}, CLOCK, f"the clock {text}")]
