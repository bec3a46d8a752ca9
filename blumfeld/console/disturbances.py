"""Track the active faults and clock changes on all nodes, so that every page can show and undo them.

The list is refreshed when a page is rendered, with one request shared by all browsers. A page waits for it for at most
`REFRESH_WAIT_S` seconds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.console.texts import duration

if TYPE_CHECKING:
    from blumfeld.console.answers import Answers
    from blumfeld.console.control import Controls

MOMENT_S: Final = 0.3
AHEAD_MS: Final = 1000
"""The largest offset of a node's clock from real time that is not reported as a fault."""
FAULT, TROUBLE, CLOCK = "fault", "trouble", "clock"
_UNDO: Final = {FAULT: "faults/remove", TROUBLE: "troubles/end", CLOCK: "clock/resume"}


class Disturbance(NamedTuple):
    """One active request fault, cluster fault or clock change on a node.

    `command` holds the CLI arguments that recreate the fault. It is empty if the CLI has no such command.
    """

    node: int
    kind: str
    id: str
    text: str
    command: tuple[str, ...] = ()


class Disturbances:
    """The active faults of one cluster, as of the last refresh."""

    def __init__(self, controls: Controls, answers: Answers) -> None:
        self._controls = controls
        self._answers = answers
        self.known: Sequence[Disturbance] = ()
        self.clocks: Mapping[int, Mapping[str, Any]] = {}
        """The state of each node's clock, by node ID."""

    async def look(self) -> None:
        """Refresh the faults unless a recent result is cached. Slow responses appear on the next page load."""
        if self._controls:
            with suppress(TimeoutError):
                async with asyncio.timeout(MOMENT_S):
                    await self._answers.of("disturbances", self._ask)

    async def _ask(self) -> None:
        faults, troubles, clocks = await asyncio.gather(
            *(self._controls.ask_each(verb) for verb in ("faults", "troubles", "clock"))
        )
        self.clocks = clocks.answers
        self.known = [
            *(_of_fault(node, each) for node, found in faults.answers.items() for each in found),
            *(_of_trouble(node, each) for node, found in troubles.answers.items() for each in found),
            *(each for node, clock in clocks.answers.items() for each in _of_clock(node, clock)),
        ]

    async def undo(self, only: str = "") -> int:
        """Remove all faults, or only the fault whose ID is `only`, and return the number removed."""
        self._answers.forget()
        await self._ask()
        found = [each for each in self.known if not only or each.id == only]
        for each in found:
            await self._controls.ask(each.node, _UNDO[each.kind], **({} if each.kind == CLOCK else {"id": each.id}))
        return len(found)


def _of_fault(node: int, fault: Mapping[str, Any]) -> Disturbance:
    what = {name: value for name, value in fault.items() if name not in ("id", "done", "api")}
    command = ["fault", "add", *filter(None, (fault.get("api"),))]
    for name, value in what.items():
        command += [f"--{name.replace('_', '-')}", *(() if value is True else (f"{value}",))]
    return Disturbance(node, FAULT, fault["id"], f"{_whom(fault)} {_effect(fault)}", tuple(command))


def _whom(fault: Mapping[str, Any]) -> str:
    text = f"{fault['api'].replace(',', ', ')} requests" if "api" in fault else "all requests"
    if "client_id" in fault:
        text += f" from {fault['client_id']}"
    if "topic" in fault:
        text += f" for {fault['topic']}" + (f"-{fault['partition']}" if "partition" in fault else "")
    return text


def _effect(fault: Mapping[str, Any]) -> str:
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
    return f"{text}; {fault['done']} affected so far"


def _of_trouble(node: int, trouble: Mapping[str, Any]) -> Disturbance:
    match trouble:
        case {"trouble": "cut", "to": to}:
            text = f"the link to {_others(to)} is cut"
        case {"trouble": "delay", "to": to, "seconds": seconds}:
            text = f"requests to {_others(to)} are delayed by {seconds:g} s"
        case {"trouble": "isr", "topic": topic, "partition": partition, "isr": isr}:
            text = f"the ISR of {topic}-{partition} is restricted to {', '.join(map(str, isr))}"
        case _:
            text = ", ".join(str(value) for name, value in trouble.items() if name != "id")
    return Disturbance(node, TROUBLE, trouble["id"], text)


def _others(to: int | None) -> str:
    return "all other nodes" if to is None else f"node {to}"


def _of_clock(node: int, clock: Mapping[str, Any]) -> list[Disturbance]:
    ahead_ms = clock["ahead_ms"]
    ahead = (
        f"{duration(abs(ahead_ms) / 1000)} {'ahead' if ahead_ms > 0 else 'behind'}" if abs(ahead_ms) > AHEAD_MS else ""
    )
    if not (clock["frozen"] or ahead):
        return []
    text = " and ".join(filter(None, ("is frozen" if clock["frozen"] else "", f"is {ahead}" if ahead else "")))
    return [Disturbance(node, CLOCK, f"clock-{node}", f"the clock {text}")]
