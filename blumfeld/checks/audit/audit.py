"""Run the audit on several brokers and report its findings, for `pytest --kafka-audit` and `blumfeld run --audit`.

A broker keeps its evidence in memory, so the evidence is collected before the broker is stopped.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from blumfeld.checks.audit.findings import MAX_FACTS, NAMES, Audit, Finding, incomplete
from blumfeld.checks.events import printable
from blumfeld.control.client import Control, ControlError
from blumfeld.control.evidence.events import Log

MAX_LISTED: Final = 5
"""The number of facts with the same name and fix that the summary lists."""
_CONNECT: Final = "Connect the application to a fixture's broker, or to $KAFKA_BOOTSTRAP_SERVERS of `blumfeld run`."


@dataclass(slots=True)
class _Source:
    node_id: int
    control: Control
    cursor: list[int] | None = None
    is_current: bool = True
    """Whether the last attempt to read the broker succeeded."""


class AuditRun:
    """An audit of brokers that can be added and removed while it runs. Any hashable key can identify a broker."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._audit = Audit()
        self._sources: dict[object, _Source] = {}
        self._unread: set[int] = set()
        self._added: list[Finding] = []
        self._test: str | None = None
        self.has_clients = False
        """Whether any client was observed, by this audit or by one that it includes."""
        self.has_application = False
        """Whether any of those clients was not one of Blumfeld's own."""

    def add(self, key: object, node_id: int, control: Control) -> None:
        """Start observing a broker, unless this audit already does."""
        with self._lock:
            known = self._sources.get(key)
            if known is not None and known.control.url == control.url:
                return
            if known is not None:  # the broker has crashed and restarted
                self._unread.add(node_id)
            self._sources[key] = _Source(node_id, control)
            with suppress(ControlError):  # reading the broker fails too, and is reported
                control.send("evidence/start")

    def remove(self, key: object) -> None:
        """Collect the evidence of a broker and stop observing it."""
        with self._lock:
            if key in self._sources:
                self.collect()
                source = self._sources.pop(key)
                if not source.is_current:
                    self._unread.add(source.node_id)
                with suppress(ControlError):
                    source.control.send("evidence/stop")

    def collect(self) -> None:
        """Read the brokers' new events, and attribute them to the current test."""
        with self._lock:
            logs: list[Log] = []
            for source in self._sources.values():
                try:
                    logs.append(source.control.call("evidence", cursor=source.cursor))
                    source.cursor, source.is_current = logs[-1]["cursor"], True
                except ControlError:
                    source.is_current = False
            self._audit.add(logs, self._test)
            self.has_clients |= self._audit.has_clients
            self.has_application |= self._audit.has_application

    def begin_test(self, test: str | None) -> None:
        """Attribute the events from now on to `test`."""
        with self._lock:
            self.collect()
            self._test = test

    def include(self, findings: Iterable[Finding], *, has_clients: bool = False, has_application: bool = False) -> None:
        """Include the findings of another audit in this one's result."""
        with self._lock:
            self.has_clients |= has_clients
            self.has_application |= has_application
            self._added += findings
            if len(self._added) > MAX_FACTS:
                self._added[MAX_FACTS:] = [incomplete(f"Only {MAX_FACTS} findings of other processes were kept.")]

    def stop(self, *, is_partial: bool = False) -> list[Finding]:
        """Stop observing all brokers and return the findings.

        Args:
            is_partial: Whether another audit will include this one, so that observing no client is not a finding.
        """
        with self._lock:
            for key in list(self._sources):
                self.remove(key)
            unread = [
                incomplete(f"Broker {node_id} crashed, was paused or has no control port, so it could not be read.")
                for node_id in sorted(self._unread)
            ]
            findings = [*self._audit.findings(), *self._added, *unread]
            if not (findings or self.has_clients or is_partial):
                findings.append(incomplete("No client used an audited broker.", _CONNECT))
            return findings


def parse_names(texts: Iterable[str]) -> frozenset[str]:
    """Parse lists of finding names that are separated by commas or spaces. Raises ValueError for an unknown name."""
    names = frozenset(name for text in texts for name in text.replace(",", " ").split())
    if unknown := sorted(names - set(NAMES)):
        raise ValueError(f"unknown finding {unknown[0]!r}; the findings are {', '.join(NAMES)}")
    return names


def check_findings(findings: Sequence[Any]) -> None:
    """Raise ValueError unless every item has the form of a finding."""
    for finding in findings:
        if not isinstance(finding, dict) or finding.keys() != incomplete("").keys() or finding["name"] not in NAMES:
            raise ValueError(f"a finding must have a known name, client_id, test, evidence and fix, got {finding!r}")
        for key, value in finding.items():
            if not isinstance(value, str) and (value is not None or key not in ("client_id", "test")):
                raise ValueError(f"a finding's {key} must be a string, got {value!r}")


class AuditReport:
    """The findings of a finished audit, apart from those whose names are in `ignored`.

    `lacks_application` only adds a note to the summary. A finding would fail tests that use nothing but the fixture.
    """

    def __init__(
        self, findings: Sequence[Finding], ignored: Collection[str], *, lacks_application: bool = False
    ) -> None:
        kept = (finding for finding in findings if finding["name"] not in ignored)
        self.findings = sorted(kept, key=lambda finding: NAMES.index(finding["name"]))
        self._ignored = len(findings) - len(self.findings)
        self.is_empty_pass = lacks_application and not self.findings

    def write_json(self, path: Path) -> None:
        """Write the findings to a file. Raises OSError."""
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps({"findings": self.findings, "ignored": self._ignored}, indent=2) + "\n")

    def summary(self) -> str:
        """Return the findings as text. Each fact appears once, with its count and its first finding as the example."""
        count = f"{len(self.findings)} finding(s)" if self.findings else "no findings"
        lines = [f"Kafka audit: {count}" + (f", {self._ignored} ignored" if self._ignored else "")]
        if self.is_empty_pass:
            lines.append("  not exercised: the audit saw no application, and Blumfeld's own clients do not count.")
            lines.append(f"  Fix: {_CONNECT}")
        for name, named in _grouped(self.findings, lambda finding: finding["name"]).items():
            lines.append(f"{name} ({len(named)})")
            for fix, fixed in _grouped(named, lambda finding: finding["fix"]).items():
                facts = list(_grouped(fixed, _subject).values())
                lines += map(_describe, facts[:MAX_LISTED])
                if rest := sum(map(len, facts[MAX_LISTED:])):
                    lines.append(f"  ... and {rest} more, which the JSON report lists")
                lines.append(f"  Fix: {printable(fix)}")
        return "\n".join(lines)


def _grouped(findings: Iterable[Finding], key: Callable[[Finding], str]) -> dict[str, list[Finding]]:
    groups: dict[str, list[Finding]] = {}
    for finding in findings:
        groups.setdefault(key(finding), []).append(finding)
    return groups


def _subject(finding: Finding) -> str:
    """Return what a finding is about, without the numbers and UUIDs by which the instances of one client differ."""
    subject = finding["evidence"] if finding["client_id"] is None else finding["client_id"]
    return re.sub(r"[0-9a-f-]{16,}|[0-9a-f]{8,}|[0-9]+", "#", subject)


def _describe(repeats: Sequence[Finding]) -> str:
    example, tests = repeats[0], {finding["test"] for finding in repeats} - {None}
    line = f"{example['test']}: {example['evidence']}" if example["test"] else example["evidence"]
    if len(repeats) > 1:
        line += f" ({len(repeats)} times" + (f" in {len(tests)} tests)" if len(tests) > 1 else ")")
    return f"  {printable(line)}"
