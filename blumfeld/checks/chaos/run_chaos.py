"""The chaos options of `blumfeld run`: start chaos mode, report its faults, and shrink a failure.

All faults are collected in one JSON-lines file. If the command runs pytest, the plugin appends the faults of each test
to that file.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
import tempfile
import textwrap
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final, cast

import click

from blumfeld.checks.chaos import chaos, chaos_shrink
from blumfeld.control.evidence.chaos_plan import ChaosPlan
from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.checks.chaos.explanations import Analysis

_NO_CAUSE: Final = (
    "No cause is named, because these faults may belong to tests that passed. Add --chaos-shrink to find the faults "
    "that the failure needs, or name each test with POST $BLUMFELD_CLUSTER_CONTROL/tests/start and /tests/end."
)
_SECRET: Final = re.compile(r"(--user=|(?:password|secret|token|jaas)[\w.-]*=).*", re.IGNORECASE | re.DOTALL)


def _parse_seed(context: click.Context, parameter: click.Parameter, text: str | None) -> int | None:
    try:
        return None if text is None else chaos.parse_seed(text)
    except ValueError as error:
        raise click.BadParameter(
            f"{error}. Write --chaos=SEED to set a seed. For a random seed, put -- before the command, as in "
            "`--chaos -- CMD`."
        ) from error


OPTIONS: Final = (
    click.Option(
        ["--chaos"],
        is_flag=False,
        flag_value=chaos.RANDOM,
        metavar="[SEED]",
        callback=_parse_seed,
        help=(
            "Inject faults that a correct Kafka application must survive, and list the injected faults if CMD "
            "fails.  [default seed: random]"
        ),
    ),
    *(
        click.Option([f"--chaos-{name}"], multiple=True, metavar="LIST", help=chaos.HELP[name])
        for name in chaos.LIST_VARIABLES
    ),
    click.Option(["--chaos-shrink"], is_flag=True, help=chaos.HELP["shrink"]),
    click.Option(["--chaos-log"], metavar="FILE", help=chaos.HELP["log"]),
)


def without_options(options: Sequence[str]) -> list[str]:
    """Return `options` without the chaos options and their values, because `up` does not accept them."""
    rest = chaos_shrink.without_option(options, [f"--chaos-{name}" for name in (*chaos.LIST_VARIABLES, "log")])
    return [
        option
        for previous, option in zip(["", *rest], rest, strict=False)
        if option.partition("=")[0] not in ("--chaos", "--chaos-shrink")
        and not (previous == "--chaos" and chaos.is_seed(option))
    ]


def from_parameters(parameters: Mapping[str, Any], other_options: Sequence[str]) -> RunChaos | None:
    """Return the chaos mode that the parsed options request, or None. Each chaos option switches it on."""
    seed = parameters.get("chaos")
    if seed is None and not any(value for name, value in parameters.items() if name.startswith("chaos_")):
        return None
    if parameters.get("chaos_shrink") and parameters.get("data"):
        raise click.UsageError("--chaos-shrink needs an empty cluster for each rerun: remove --data")
    inherited = {name: os.environ.get(variable, "") for name, variable in chaos.LIST_VARIABLES.items()}
    faults, replay = (parameters.get(f"chaos_{name}") or inherited[name] for name in ("faults", "replay"))
    exempt = [*parameters.get("chaos_exempt", ()), inherited["exempt"]]
    try:
        plan = ChaosPlan.parse(chaos.parse_seed(chaos.RANDOM) if seed is None else seed, faults, exempt, replay)
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    log = parameters.get("chaos_log") or os.environ.get(chaos.LOG_VARIABLE)
    return RunChaos(plan, [*other_options], parameters.get("words") or (), log, bool(parameters.get("chaos_shrink")))


@dataclass
class RunChaos:
    """Chaos mode for one `blumfeld run` command."""

    plan: ChaosPlan
    other_options: Sequence[str]
    words: Sequence[str]
    given_log: str | None
    should_shrink: bool
    _log: str = ""
    _started_s: float = 0.0
    _faults: list[dict[str, Any]] = field(default_factory=list)
    _from_pytest: list[dict[str, Any]] = field(default_factory=list)
    """The faults of the tests that the pytest plugin has reported."""

    def start(self, control_url: str, temp_dir: str) -> dict[str, str]:
        """Start chaos mode, and return the variables that pass its settings to the command."""
        from blumfeld.control.client import Control, ControlError

        self._log = os.path.abspath(self.given_log or os.path.join(temp_dir, "faults.jsonl"))
        try:
            Control(control_url or None, "the cluster").call("chaos/start", seed=self.plan.seed, **self.plan.lists())
            open(self._log, "wb").close()
        except (ControlError, OSError) as error:
            raise click.ClickException(f"Cannot start chaos mode: {error}") from error
        click.echo(f"chaos seed  {self.plan.seed}", err=True)
        self._started_s = time.monotonic()
        return {
            chaos.SEED_VARIABLE: str(self.plan.seed),
            chaos.LOG_VARIABLE: self._log,
            chaos.RUN_VARIABLE: _printable(["blumfeld", "run", *self.other_options]),
            **{chaos.LIST_VARIABLES[name]: ",".join(items) for name, items in self.plan.lists().items()},
        }

    def finish(self, control_url: str, *, has_failed: bool) -> None:
        """Stop chaos mode, complete the log, and print the report."""
        from blumfeld.control.client import Control, ControlError

        seed = self.plan.seed
        try:
            report = Control(control_url, "the cluster").call("chaos/stop")
            self._from_pytest = [fault for fault in chaos.read_log(self._log) if "test_failed" in fault]
            chaos.append_to_log(self._log, [] if report is None else _with_results(report))
            self._faults = chaos.read_log(self._log)
        except (ControlError, OSError, ValueError) as error:
            click.echo(f"Cannot list the faults of chaos seed {seed}: {error}", err=True)
            return
        if report is None:
            click.echo(f"No faults to report: your command stopped chaos mode itself (seed {seed}).", err=True)
            return
        dropped = report["count"] - len(report["faults"])
        if dropped:
            warn(f"the brokers no longer had their oldest {dropped} fault(s) for the log.")
        report |= {
            "count": len(self._faults) + dropped,
            "faults": self._faults,
            "unfired": chaos.unfired(self.plan, self._faults),
        }
        click.echo(self._failure_text(report) if has_failed else _summary(report, seed), err=True)
        if not has_failed and self.plan.replay is None and chaos.missed_application(report):
            click.echo(f"  {chaos.NOT_EXERCISED}", err=True)

    def _failure_text(self, report: Mapping[str, Any]) -> str:
        from blumfeld.checks.chaos.verdict import summarise
        from blumfeld.checks.events import printable

        seed, failed, lines = self.plan.seed, report["failed_tests"], []
        if self._from_pytest or failed:
            lines.append(_summary(report, seed))
            report = {**report, "unfired": []}
        if self._from_pytest:
            lines.append("pytest has listed the faults of each failed test.")
        for test in failed:
            lines.append(f"Failed test {printable(test['name'])}:")
            if test["explanation"] is None:
                lines.append("  Other tests ran at the same time, so no cause is named. Run one test at a time.")
                continue
            own = [fault for fault in self._faults if fault.get("test") == test["name"]]
            text = chaos.format_report({**report, "count": len(own), "faults": own}, seed, test["explanation"])
            lines.append(textwrap.indent(text, "  "))
        in_pytest = {fault["test"] for fault in self._from_pytest}
        others = [fault for fault in self._faults if fault.get("test") not in in_pytest]
        if not (failed and all(test["explanation"] for test in failed)) and (others or not in_pytest):
            report = {**report, "count": report["count"] - len(self._from_pytest), "faults": others}
            lines.append(chaos.format_report(report, seed, [_NO_CAUSE, *summarise(cast("Analysis", report))]))
        if self.given_log or len(self._faults) > chaos.MAX_LISTED_FAULTS:
            lines.append(f"All faults are in {self.given_log or self._keep_log()}")
        return "\n".join([*lines, f"To repeat the run, use {chaos.format_options(self.plan, '--chaos')}"])

    def _keep_log(self) -> str:
        descriptor, path = tempfile.mkstemp(prefix="blumfeld-chaos-", suffix=".jsonl")
        os.close(descriptor)
        chaos.append_to_log(path, self._faults)
        return path

    def shrink_if_requested(self, code: int) -> None:
        """Shrink the faults of a command that exited with `code`. The first run's cluster must have stopped."""
        if not self.should_shrink:
            return
        duration_s = time.monotonic() - self._started_s
        tests = list(dict.fromkeys(fault["test"] for fault in self._from_pytest if fault["test_failed"]))
        for number, test in enumerate(tests or [None]):
            if number >= chaos_shrink.MAX_TESTS:
                click.echo(f"Not shrunk, because the limit is {chaos_shrink.MAX_TESTS} tests: {test}", err=True)
                continue
            click.echo(f"Shrinking {test or 'the failure'} in at most {chaos_shrink.MAX_RERUNS} reruns", err=True)
            faults = [fault for fault in self._faults if test is None or fault.get("test") == test]
            rerun = chaos_shrink.ProcessRerun(self.plan, self._rerun_command, code, duration_s, test)
            result = chaos_shrink.shrink(faults, rerun)
            only = f"{chaos.TEST_VARIABLE}={shlex.quote(test)} " if test else ""
            replay = _printable(self._command(replace(self.plan, replay=result.selectors)))
            click.echo(result.describe(only + replay), err=True)

    def _command(self, plan: ChaosPlan) -> list[str]:
        options = shlex.split(chaos.format_options(plan, "--chaos"))
        return ["blumfeld", "run", *self.other_options, *options, "--", *self.words]

    def _rerun_command(self, plan: ChaosPlan) -> list[str]:
        return [sys.executable, "-m", *self._command(plan)]


def _with_results(report: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return a report's faults, and add `test_failed` to those that belong to a test."""
    failed = {test["name"] for test in report["failed_tests"]}
    is_complete = len(report["failed_tests"]) < chaos.MAX_FAILED_TESTS  # otherwise any other test may have failed too
    return [
        fault | {"test_failed": fault["test"] in failed}
        if fault.get("test") in failed or ("test" in fault and is_complete)
        else fault
        for fault in report["faults"]
    ]


def _summary(report: Mapping[str, Any], seed: int) -> str:
    unfired = (f"  Did not fire: {selector}" for selector in report["unfired"])
    return "\n".join([f"Chaos seed {seed} injected {report['count']} fault(s).", *unfired])


def _printable(command: Sequence[str]) -> str:
    """Join a command for the shell, with `...` in place of credentials, because reports end up in CI logs."""
    return shlex.join(
        "..." if previous == "--user" else _SECRET.sub(r"\1...", word)
        for previous, word in zip(["", *command], command, strict=False)
    )
