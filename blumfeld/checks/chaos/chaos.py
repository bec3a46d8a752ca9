"""Run chaos mode (seeded random fault injection) on several brokers, and report the injected faults.

`pytest --kafka-chaos` and `blumfeld run --chaos` use this module.

The brokers choose and inject the faults; see `control/evidence/chaos.py`. A broker keeps its list of faults in memory,
so the list is collected before the broker is stopped.
"""

from __future__ import annotations

import json
import os
import shlex
import threading
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from blumfeld.control.evidence.chaos_plan import ChaosPlan

if TYPE_CHECKING:
    from blumfeld.checks.chaos.explanations import Analysis
    from blumfeld.control.client import Control

NOT_EXERCISED: Final = (
    "not exercised: no fault reached an application. Connect a client that writes, fetches or commits, and is neither "
    "exempt nor one of Blumfeld's own. A short run may need another seed or more kinds of fault."
)
SEED_VARIABLE: Final = "BLUMFELD_CHAOS_SEED"
"""The variable in which `blumfeld run --chaos` passes its seed to the command."""
LIST_VARIABLES: Final = {name: f"BLUMFELD_CHAOS_{name.upper()}" for name in ("faults", "exempt", "replay")}
"""The variable for each list of a `ChaosPlan`."""
LOG_VARIABLE: Final = "BLUMFELD_CHAOS_LOG"
RUN_VARIABLE: Final = "BLUMFELD_CHAOS_RUN"
"""The variable in which `blumfeld run --chaos` passes the start of the command line that repeats it."""
TEST_VARIABLE: Final = "BLUMFELD_CHAOS_TEST"
"""The variable that restricts pytest to the one test that is being shrunk."""
RANDOM: Final = "random"
HELP: Final = {
    "faults": "Inject only these chaos faults: the groups retries, duplicates and rebalances, or single kinds.",
    "exempt": "Spare these from chaos faults: client:ID, group:ID or topic:NAME, with * as a wildcard.",
    "replay": "Inject exactly these chaos faults, each written as KIND:API:RESOURCE:OCCURRENCE.",
    "shrink": "After a failure, rerun with fewer chaos faults, and print a command that replays the necessary ones.",
    "log": "Write every chaos fault to this file, as one line of JSON.",
}
MAX_SEED_DIGITS: Final = 20
MAX_LISTED_FAULTS: Final = 50
MAX_KEPT_EVENTS: Final = 100_000
"""The limit on the events that are collected from the brokers between tests. The oldest are dropped first."""
MAX_FAILED_TESTS: Final = 200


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

    def __init__(self, plan: ChaosPlan) -> None:
        self._plan = plan
        self._lock = threading.Lock()
        self._active: dict[object, tuple[int, Control]] = {}
        self._finished: list[tuple[int, Any]] = []
        self._test: str | None = None
        self._evidence: deque[tuple[int, Any]] = deque()
        """The brokers' responses that contain events, each with the number of `begin_test` calls before it."""
        self._turn = self._kept = self._dropped = 0
        self._failed_tests: deque[dict[str, Any]] = deque(maxlen=MAX_FAILED_TESTS)

    def add(self, key: object, node_id: int, control: Control) -> None:
        """Start chaos mode on a broker, unless this session has already started it there. Raises ControlError."""
        with self._lock:
            known = self._active.get(key)
            if known is not None and known[1].url == control.url:
                return
            control.send("chaos/start", seed=self._plan.seed, **self._plan.lists())
            if self._test is not None:
                self._keep(_ask(control, "chaos/test", name=self._test))
            if known is not None:  # the broker has crashed and restarted
                self._finished.append((node_id, None))
            self._active[key] = node_id, control

    def remove(self, key: object) -> None:
        """Stop chaos mode on a broker and keep its faults for the report."""
        with self._lock:
            if key in self._active:
                node_id, control = self._active.pop(key)
                self._finished.append((node_id, self._keep(_ask(control, "chaos/stop"))))

    def _keep(self, part: Any) -> Any:
        if part:
            part["evidence"]["topics"] = []  # only the audit needs them, and they would be kept once for each test
            self._evidence.append((self._turn, part))
            self._kept += _size(part["evidence"])
            while self._kept > MAX_KEPT_EVENTS:
                oldest = self._evidence.popleft()[1]["evidence"]
                self._kept -= _size(oldest)
                self._dropped += len(oldest["events"]) + oldest["dropped"]
        return part

    def begin_test(self, test: str | None) -> None:
        """Attribute the faults from now on to `test`, or to no test."""
        with self._lock:
            for _, control in self._active.values():
                self._keep(_ask(control, "chaos/test", name=test))
            self._test, self._turn = test, self._turn + 1

    def add_failure(self, test: str, message: str, *, was_alone: bool) -> None:
        """Explain the failure of the test that the last `begin_test` ended, unless other tests overlapped with it."""
        from blumfeld.checks.chaos.verdict import explain

        with self._lock:
            parts = [part for turn, part in self._evidence if turn == self._turn - 1]
            lines = explain(_analyse(parts), message) if was_alone else None
            self._failed_tests.append({"name": test, "explanation": lines})

    def stop(self) -> dict[str, Any]:
        """Stop chaos mode on all brokers and return the report, with the possible causes of a failure."""
        for key in list(self._active):
            self.remove(key)
        analysis = _analyse([part for _, part in self._evidence])
        analysis["dropped_events"] += self._dropped
        return {**self.report(), **analysis, "failed_tests": list(self._failed_tests)}

    def report(self) -> dict[str, Any]:
        """Return the chaos report: the seed, the number of injected faults, and the faults in order.

        The report also lists the brokers whose faults could not be collected, and the faults of a replay that did not
        fire.
        """
        with self._lock:
            parts = [*self._finished, *((node_id, _ask(port, "chaos")) for node_id, port in self._active.values())]
        faults = [{"broker": node_id, **fault} for node_id, part in parts if part for fault in part["faults"]]
        return {
            "seed": self._plan.seed,
            "count": sum(part["count"] for _, part in parts if part),
            "faults": sorted(faults, key=lambda fault: fault["at_ms"]),
            "missing": sorted({node_id for node_id, part in parts if not part}),
            "unfired": unfired(self._plan, faults),
        }


def _size(log: Mapping[str, Any]) -> int:
    return len(log["events"]) + len(log["api_versions"]) + 1


def _analyse(parts: Sequence[Mapping[str, Any]]) -> Analysis:
    from blumfeld.checks.chaos.explanations import analyse

    return analyse([part["evidence"] for part in parts], max((part["at_ms"] for part in parts), default=0))


def unfired(plan: ChaosPlan, faults: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return the selectors of a replay that caused none of the given faults."""
    fired = {fault.get("replays") for fault in faults}
    return [text for text in map(str, plan.replay or ()) if text not in fired]


def format_options(plan: ChaosPlan, option: str) -> str:
    """Return the command-line options that repeat a plan. `option` is `--chaos` or `--kafka-chaos`."""
    lists = (f"{option}-{name}={','.join(items)}" for name, items in plan.lists().items())
    return shlex.join([f"{option}={plan.seed}", *lists])


def append_to_log(path: str, faults: Iterable[Mapping[str, Any]]) -> None:
    """Append faults to a JSON-lines file in one write, so that several processes can share it. Raises OSError."""
    with open(path, "ab", buffering=0) as log:
        log.write("".join(f"{json.dumps(fault)}\n" for fault in faults).encode())


def read_log(path: str) -> list[dict[str, Any]]:
    """Return the faults in a JSON-lines file. Raises OSError or ValueError."""
    with open(path, encoding="utf-8") as log:
        return [json.loads(line) for line in log]


def _ask(control: Control, endpoint: str, **arguments: Any) -> Any:
    """Call a control endpoint and return its response, or None if the broker is paused or the call fails."""
    from blumfeld.control.client import ControlError

    with suppress(ControlError):
        return control.send(endpoint, **arguments)
    return None


def missed_application(report: Mapping[str, Any]) -> bool:
    """Return whether a report from `ChaosRun` proves that no fault reached a client other than Blumfeld's own."""
    from blumfeld.control.evidence.events import is_own_client

    is_complete = not report["missing"] and report["count"] == len(report["faults"])
    return is_complete and all(is_own_client(fault["client_id"] or "") for fault in report["faults"])


def format_report(report: Mapping[str, Any], seed: int, explanation: Sequence[str]) -> str:
    """Format a report from `ChaosRun` as text: the lines of `explanation`, and then the injected faults.

    `seed` is the seed that the user can pass to repeat the run.
    """
    from blumfeld.checks.events import printable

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
    lines += [f"  Did not fire: {selector}" for selector in report.get("unfired", ())]
    if not (report["count"] or report["missing"]):
        explanation = ["No fault was injected. Check whether the test also fails without chaos, or after another one."]
    return "\n".join([*explanation, *map(printable, lines)])
