"""The `--audit` options of `blumfeld run`. The audit itself runs behind the cluster's control port."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import click

COLLECT_INTERVAL_S: Final = 1.0
"""How often the evidence is collected, so that the brokers' bounded logs do not overflow during a long command."""
_FLAGS: Final = ("--audit", "--audit-fail")
_WITH_VALUE: Final = ("--audit-ignore", "--audit-json")


def options() -> list[click.Option]:
    """Return the options that `RunAudit.from_options` reads."""
    return [
        click.Option(
            ["--audit"],
            is_flag=True,
            help="Report Kafka client behaviour that passes in a test and causes harm in production.",
        ),
        click.Option(["--audit-fail"], is_flag=True, help="Run the audit, and exit with 1 if it has findings."),
        click.Option(
            ["--audit-ignore"],
            multiple=True,
            metavar="NAME,...",
            help="Leave out the audit's findings with these names.",
        ),
        click.Option(
            ["--audit-json"],
            type=click.Path(dir_okay=False, writable=True, path_type=Path),
            metavar="PATH",
            help="Run the audit, and write its findings to this JSON file.",
        ),
    ]


def without_options(arguments: Sequence[str]) -> list[str]:
    """Return `arguments` without the audit's options, which `blumfeld up` does not accept."""
    return [
        argument
        for previous, argument in zip(["", *arguments], arguments, strict=False)
        if argument.partition("=")[0] not in (*_FLAGS, *_WITH_VALUE) and previous not in _WITH_VALUE
    ]


@dataclass(slots=True)
class RunAudit:
    """The audit of one command."""

    ignored: frozenset[str]
    json_path: Path | None
    fails: bool
    _control_url: str = ""
    _finished: threading.Event = field(default_factory=threading.Event)

    @classmethod
    def from_options(cls, values: Mapping[str, Any]) -> RunAudit | None:
        """Return the audit that the parsed options ask for, or None."""
        if not any(values.get(name) for name in ("audit", "audit_fail", "audit_json")):
            return None
        from blumfeld.checks.audit.audit import parse_names

        try:
            return cls(parse_names(values["audit_ignore"]), values["audit_json"], values["audit_fail"])
        except ValueError as error:
            raise click.BadParameter(str(error), param_hint="--audit-ignore") from error

    def _call(self, endpoint: str) -> Any:
        from blumfeld.control.client import Control, ControlError

        try:
            return Control(self._control_url or None, "the cluster").call(endpoint)
        except ControlError as error:
            raise click.ClickException(f"Cannot audit the cluster: {error}") from error

    def start(self, control_url: str) -> None:
        """Start the audit of the cluster behind a control port."""
        self._control_url = control_url
        self._call("audit/start")
        threading.Thread(target=self._collect, name="audit", daemon=True).start()

    def _collect(self) -> None:
        while not self._finished.wait(COLLECT_INTERVAL_S):
            with suppress(click.ClickException):  # `finish` reports a lasting problem
                self._call("audit/collect")

    def finish(self) -> int:
        """Stop the audit, print its report, and return the exit code for a command that succeeded."""
        from blumfeld.checks.audit.audit import AuditReport

        self._finished.set()
        try:
            has_application = self._call("audit/collect")["has_application"]
            report = AuditReport(self._call("audit/stop"), self.ignored, lacks_application=not has_application)
            click.echo(report.summary(), err=True)
            if self.json_path is not None:
                report.write_json(self.json_path)
        except click.ClickException as error:
            error.show()
            return 1
        except OSError as error:
            click.echo(f"Error: cannot write the file of --audit-json: {error}", err=True)
            return 1
        return int(self.fails and bool(report.findings))
