"""Run the clean runs and the selected scenarios of a crash test, each on a new broker, and collect the report."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from blumfeld.checks.crash import NotChecked, clean_runs
from blumfeld.checks.crash.advice import usual_fix
from blumfeld.checks.crash.baseline import Baseline, Service
from blumfeld.checks.crash.broker import Broker
from blumfeld.checks.crash.inputs import ODD_INPUT, ODDITIES, Input, with_partitions
from blumfeld.checks.crash.processes import run_shell
from blumfeld.checks.crash.report import AffectedInput, Finding, Report, shorten
from blumfeld.checks.crash.run import Run
from blumfeld.checks.crash.scenarios import SCENARIOS, obstacle, odd_input
from blumfeld.checks.crash.timeline import timeline
from blumfeld.checks.crash.verdict.content import PROBE
from blumfeld.checks.crash.verdict.expectation import Expectation
from blumfeld.checks.crash.waiting import Judge
from blumfeld.client.errors import ClientError
from blumfeld.rpc.node_client import NodeConnectionError

CLEAN: Final = "clean"


@dataclass(slots=True)
class Check:
    """One crash test.

    Attributes:
        partitions: The number of partitions of each input topic, unless the seed defines it.
        start_broker: Starts a new broker from the seed.
        read_inputs: Returns the inputs, encoded with the schemas of a broker's registry.
        scenarios: The selected scenarios, in the order of `SCENARIOS`.
        accepted: The pairs of a scenario and a kind of finding that are not reported.
        options: The words of the command line before the service's command, without any selection of scenarios.
        show: Prints text about the progress. A run's name has no line end, and its result follows.
    """

    service: Service
    partitions: Mapping[str, int]
    start_broker: Callable[[], AbstractContextManager[Broker]]
    read_inputs: Callable[[Broker], Sequence[Input]]
    scenarios: Sequence[str]
    accepted: Collection[tuple[str, str]]
    options: Sequence[str]
    show: Callable[[str], None]
    _report: Report = field(default_factory=Report)
    _baseline: Baseline = field(default_factory=lambda: Baseline((), Expectation((), (), ())))

    def run(self) -> Report:
        """Check the service."""
        try:
            first = self._attempt(f"{CLEAN} 1", clean_runs.first)
            self._attempt(f"{CLEAN} 2", clean_runs.second)
        except NotChecked as reason:
            self._report.not_checked += ((name, str(reason)) for name in self.scenarios)
            return self._report
        self._describe_effects()
        for name in self.scenarios:
            if name == "sigterm" and self._baseline.ignores_sigterm:
                self._add(name, first)
            elif name not in ODDITIES:
                self._check(name)
        self._check_odd_input([name for name in self.scenarios if name in ODDITIES])
        return self._report

    def _check(self, name: str) -> None:
        try:
            if found := obstacle(name, self._baseline):
                raise NotChecked(found)
            self._add(name, self._attempt(name, SCENARIOS[name]))
        except NotChecked as reason:
            self._report.not_checked.append((name, str(reason)))

    def _check_odd_input(self, names: Sequence[str]) -> None:
        """Try all odd records in one run. If that does not pass, try them one by one up to the first finding."""
        together = [name for name in names if all(name != scenario for scenario, _ in self.accepted)]
        has_failed = False
        with suppress(NotChecked):  # the single runs give their own reasons
            if len(together) > 1:
                has_failed = bool(self._attempt(ODD_INPUT, partial(odd_input, names=together)).facts)
                if not has_failed:
                    self._report.checked += together
                    self.show(f"  Together: {', '.join(together)}\n")
        known = len(self._report.findings)
        for name in (name for name in names if name not in self._report.checked):
            if len(self._report.findings) > known:
                reason = f"fix or accept the finding in {self._report.findings[-1].scenario} first"
                self._report.not_checked.append((name, reason))
            else:
                self._check(name)
        if has_failed and len(self._report.findings) == known:
            self._report.not_checked.append((ODD_INPUT, "the odd records passed one by one, but not together"))

    def _attempt(self, name: str, scenario: Callable[[Judge], None]) -> Judge:
        """Run a scenario on a new broker. Raises `NotChecked`."""
        self.show(f"{name:<21}")
        began_s, run = time.monotonic(), None
        try:
            with self.start_broker() as broker:
                broker.prepare(self.partitions)
                if not self._baseline.inputs:
                    self._baseline.inputs = with_partitions(self.read_inputs(broker), broker.partition_counts)
                if self.service.reset is not None:
                    run_shell("--reset", self.service.reset, broker.environment, self.service.timeout_s)
                with closing(Run(self.service, self._baseline, broker)) as run:
                    scenario(judge := Judge(run))
        except (NotChecked, ClientError, NodeConnectionError) as error:
            self.show("not checked\n")
            for line in run.output.excerpt() if run is not None and name.startswith(CLEAN) else ():
                self.show(f"  | {line}\n")
            raise NotChecked(str(error).rstrip(".")) from error
        kinds = (fact.kind + " (accepted)" * ((name, fact.kind) in self.accepted) for fact in judge.facts)
        result = "one by one" if name == ODD_INPUT and judge.facts else ", ".join(dict.fromkeys(kinds))
        self.show(f"{result or 'ok':<11} {time.monotonic() - began_s:5.1f} s\n")
        for note in () if judge.facts and name == ODD_INPUT else judge.notes:
            self.show(f"  Note: {shorten(note)}\n")
        return judge

    def _describe_effects(self) -> None:
        expectation = self._baseline.expectation
        places = [effect.content.place for effect in expectation.caused]
        for place in dict.fromkeys(places):
            what = "line(s) of --probe" if place == PROBE else f"record(s) in {place}"
            masks = ", ".join(sorted(path for masked, path in expectation.masks if masked == place))
            what += ", the last of each key" * any(table == place for table, _ in expectation.tables)
            self.show(
                f"  Effects: {places.count(place)} {what}{f'; masked because they vary: {masks}' if masks else ''}\n"
            )
        for place, is_owned in sorted(expectation.unstable):
            if is_owned or place not in places:
                reason = f"the effects in {place} differ between runs without faults, and are not compared"
                self._report.not_checked.append((CLEAN, reason))
        if places == [PROBE] and len(self._baseline.inputs) > 1 and not expectation.caused[0].owner:
            self._report.not_checked.append((CLEAN, "one line of --probe cannot show a loss; print one for each row"))
        if self.service.probe is not None and PROBE not in (*places, *(place for place, _ in expectation.unstable)):
            self._report.not_checked.append((CLEAN, "--probe showed no change, so only topics are compared"))

    def _add(self, name: str, judge: Judge) -> None:
        run = judge.run
        self._report.checked.append(name)
        for fact in {fact.kind: fact for fact in judge.facts if (name, fact.kind) not in self.accepted}.values():
            inputs = [
                AffectedInput(
                    record.input.source, *record.input.partition, record.offset, shorten(record.input.content.text)
                )
                for record in fact.records
            ]
            finding = Finding(
                kind=fact.kind,
                scenario=name,
                summary=fact.summary,
                inputs=inputs,
                effects=[shorten(effect) for effect in fact.effects],
                timeline=timeline(run.notes, run.events, run.topics, is_stuck=fact.kind == "stuck"),
                output=run.output.excerpt(),
                fix=usual_fix(fact.kind, name),
                command=shlex.join([*self.options, "--scenario", name, "--", *self.service.command]),
            )
            self._report.findings.append(finding)
