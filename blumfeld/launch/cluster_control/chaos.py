"""Run chaos mode (seeded random fault injection) on several brokers, and report the injected faults.

`pytest --kafka-chaos` and `blumfeld run --chaos` use this module.

The brokers choose and inject the faults; see `control/endpoints/chaos.py`. A broker keeps its list of faults in memory,
so the list is collected before the broker is stopped.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from blumfeld.launch.cluster_control.client import Control

SEED_VARIABLE: Final = "BLUMFELD_CHAOS_SEED"
"""The variable in which `blumfeld run --chaos` passes its seed to the command."""
RANDOM: Final = "random"
MAX_SEED_DIGITS: Final = 20
MAX_LISTED_FAULTS: Final = 50


def is_seed(text: str) -> bool:
    """Return whether a command-line argument is a valid chaos seed: a number or the word `random`."""
    return text == RANDOM or (text.isascii() and text.isdecimal() and len(text) <= MAX_SEED_DIGITS)


def parse_seed(text: str) -> int:
    """Parse a chaos seed, or generate one if the text is `random`. Raises ValueError if it is invalid."""
    if not is_seed(text):
        raise ValueError(f"the seed must be a non-negative integer, got {text!r}")
    return int.from_bytes(os.urandom(4), "big") % 1_000_000 if text == RANDOM else int(text)


class ChaosRun:
    """A chaos mode session that runs with one seed on several brokers and collects their faults.

    Brokers can be added and removed during the session. Any hashable key can identify a broker.
    """

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._lock = threading.Lock()
        self._active: dict[object, tuple[int, Control]] = {}
        self._finished: list[tuple[int, Any]] = []

    def add(self, key: object, node_id: int, control: Control) -> None:
        """Start chaos mode on a broker, unless this session has already started it there. Raises ControlError."""
        with self._lock:
            known = self._active.get(key)
            if known is not None and known[1].url == control.url:
                return
            control.send("chaos/start", seed=self._seed)
            if known is not None:  # the broker has crashed and restarted
                self._finished.append((node_id, None))
            self._active[key] = node_id, control

    def remove(self, key: object) -> None:
        """Stop chaos mode on a broker and keep its faults for the report."""
        with self._lock:
            if key in self._active:
                node_id, control = self._active.pop(key)
                self._finished.append((node_id, _ask(control, "chaos/stop")))

    def stop(self) -> dict[str, Any]:
        """Stop chaos mode on all brokers and return the report."""
        for key in list(self._active):
            self.remove(key)
        return self.report()

    def report(self) -> dict[str, Any]:
        """Return the chaos report: the seed, the number of injected faults, and the faults in order.

        The report also lists the brokers whose faults could not be collected.
        """
        with self._lock:
            parts = [*self._finished, *((node_id, _ask(port, "chaos")) for node_id, port in self._active.values())]
        faults = [{"broker": node_id, **fault} for node_id, part in parts if part for fault in part["faults"]]
        return {
            "seed": self._seed,
            "count": sum(part["count"] for _, part in parts if part),
            "faults": sorted(faults, key=lambda fault: fault["at_ms"]),
            "missing": sorted({node_id for node_id, part in parts if not part}),
        }


def _ask(control: Control, endpoint: str) -> Any:
    """Call a control endpoint and return its response, or None if the broker is paused or the call fails."""
    from blumfeld.launch.cluster_control.client import ControlError

    with suppress(ControlError):
        return control.send(endpoint)
    return None


def format_report(report: Mapping[str, Any], seed: int) -> str:
    """Format a report from `ChaosRun` as text that lists the injected faults.

    `seed` is the seed that the user can pass to repeat the run.
    """
    listed = report["faults"][-MAX_LISTED_FAULTS:]
    heading = f"Chaos seed {seed} injected {report['count']} fault(s)"
    lines = [heading + (f"; the last {len(listed)}:" if len(listed) < report["count"] else ":" if listed else ".")]
    for fault in listed:
        at = datetime.fromtimestamp(fault["at_ms"] / 1000).astimezone().time().isoformat("milliseconds")
        lines.append(
            f"  {at} broker {fault['broker']}: {fault['fault']}: {fault['api']} for {fault['target']} "
            f"from {fault['client_id'] or 'a client without an ID'}: {fault['outcome']}"
        )
    lines += [
        f"  Broker {node_id} crashed or is paused, so the faults that it injected are not listed."
        for node_id in report["missing"]
    ]
    return "\n".join(lines)
