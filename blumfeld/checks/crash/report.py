"""The result of a crash test, as text and as JSON. This module does no I/O."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any, Final

from blumfeld.checks.events import printable

if TYPE_CHECKING:
    from blumfeld.checks.crash.waiting import Kind

FINDINGS_EXIT_CODE: Final = 3
MAX_LISTED: Final = 3
MAX_RECORD_LENGTH: Final = 200
WIDTH: Final = 108
_INDENT: Final = " " * 12


@dataclass(frozen=True, slots=True)
class AffectedInput:
    """An input record of a finding. `source` is its file and line."""

    source: str
    topic: str
    partition: int
    offset: int
    record: str


@dataclass(frozen=True, slots=True)
class Finding:
    """A fault of the service. The attributes are the keys of its JSON object."""

    kind: Kind
    scenario: str
    summary: str
    inputs: Sequence[AffectedInput]
    effects: Sequence[str]
    timeline: Sequence[str]
    output: Sequence[str]
    fix: str
    command: str

    def lines(self) -> Iterator[str]:
        """Yield the finding as text."""
        inputs = [f"{i.source} at {i.topic}-{i.partition} offset {i.offset}: {i.record}" for i in self.inputs]
        sections = {
            "Input": _first(inputs),
            "Extra" if self.kind == "duplicated" else "Missing": _first(self.effects),
            "Timeline": self.timeline,
            "Output": self.output or ["(the service printed nothing)"],
            "Fix": textwrap.wrap(self.fix, WIDTH, break_on_hyphens=False),
            "Repeat": [self.command],
        }
        yield f"{self.kind} in {self.scenario}: {printable(self.summary)}"
        for label, lines in sections.items():
            for number, line in enumerate(lines):
                yield (_INDENT if number else f"  {label}:".ljust(len(_INDENT))) + printable(line.expandtabs(4))


@dataclass(slots=True)
class Report:
    """The outcome of all scenarios. `not_checked` holds pairs of a scenario and a reason."""

    findings: list[Finding] = field(default_factory=list)
    not_checked: list[tuple[str, str]] = field(default_factory=list)
    checked: list[str] = field(default_factory=list)

    @property
    def exit_code(self) -> int:
        return FINDINGS_EXIT_CODE if self.findings else 0 if self.checked else 1

    def to_json(self) -> dict[str, Any]:
        """Return the object that `--json` prints."""
        return {
            "findings": [asdict(finding) for finding in self.findings],
            "not_checked": [{"scenario": scenario, "reason": reason} for scenario, reason in self.not_checked],
        }

    def lines(self) -> Iterator[str]:
        """Yield the findings, what was not checked, and the totals."""
        for finding in self.findings:
            yield from ("", *finding.lines())
        yield ""
        for reason in dict.fromkeys(reason for _, reason in self.not_checked):
            names = [scenario for scenario, other in self.not_checked if other == reason]
            is_all = len(names) == len(self.not_checked) > 1 and not self.checked
            yield f"Not checked ({'all scenarios' if is_all else ', '.join(names)}): {printable(reason)}."
        if self.checked:
            found, count = len(self.findings), len(self.checked)
            yield f"{found or 'No'} finding{'s' * (found != 1)} in {count} checked scenario{'s' * (count != 1)}."
        else:
            yield "No scenario could be checked."


def shorten(text: str) -> str:
    """Cut a long record for display."""
    return text if len(text) <= MAX_RECORD_LENGTH else f"{text[:MAX_RECORD_LENGTH]}..."


def _first(lines: Sequence[str]) -> list[str]:
    return list(lines) if len(lines) <= MAX_LISTED + 1 else [*lines[:MAX_LISTED], f"and {len(lines) - MAX_LISTED} more"]
