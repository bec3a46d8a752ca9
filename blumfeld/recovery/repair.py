"""A planned repair: the report to print in a dry run, and the steps that perform the repair."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass(slots=True)
class Repair:
    """The findings and steps of a repair. Planning only reads files; nothing is written before `apply`."""

    findings: list[str] = field(default_factory=list)
    """The lines of the repair report that describe the state of the nodes or give warnings."""
    changes: list[str] = field(default_factory=list)
    """The lines of the repair report that describe the planned steps."""
    next_steps: list[str] = field(default_factory=list)
    """The lines of the repair report that tell the operator what to do next."""
    skipped: list[str] = field(default_factory=list)
    """The topics that the operator asked for, but that the steps do not restore completely."""
    steps: list[Callable[[], object]] = field(default_factory=list)
    backups: list[str] = field(default_factory=list)
    """The metadata backups that `apply` has made."""

    def apply(self) -> None:
        """Run the steps in order. Raises OSError or StorageError; the command can then be run again."""
        for step in self.steps:
            step()
