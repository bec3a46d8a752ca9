"""Run the clean runs and the selected scenarios of a crash test, each on a new broker, and collect the report."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from blumfeld.checks.crash import NotChecked, OriginalReached, clean_runs, findings, hints
from blumfeld.checks.crash.baseline import Baseline, Service
from blumfeld.checks.crash.broker import Broker
from blumfeld.checks.crash.held_dead_letter import repeat_with_held_topic
from blumfeld.checks.crash.inputs import ODD_INPUT, ODDITIES, Input, with_partitions
from blumfeld.checks.crash.odd_input import odd_input
from blumfeld.checks.crash.report import CLEAN, NO_FAULT_OUTSIDE_KAFKA, NOT_EXERCISED, Report, shorten
from blumfeld.checks.crash.run import Run
from blumfeld.checks.crash.scenarios import SCENARIOS, Scenario
from blumfeld.checks.crash.verdict.judge import judge
from blumfeld.checks.crash.verdict.outcome import KINDS, Evidence, Experiment, Outcome
from blumfeld.client.errors import ClientError
from blumfeld.control.evidence.events import Write
from blumfeld.env.printable import counted
from blumfeld.rpc.node_client import NodeConnectionError

MAX_TOPICS: Final = 8
"""The number of topics that meet the fault of one scenario."""
_DOUBTS: Final = ("unknown", "undecided", "counter")
_Drive = Callable[[Run], None]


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
        keep: Receives each run that has ended, with its name.
        report: The results so far.
    """

    service: Service
    partitions: Mapping[str, int]
    start_broker: Callable[[], AbstractContextManager[Broker]]
    read_inputs: Callable[[Broker], Sequence[Input]]
    scenarios: Sequence[str]
    accepted: Collection[tuple[str, str]]
    options: Sequence[str]
    show: Callable[[str], None]
    keep: Callable[[str, Run], None]
    report: Report = field(default_factory=Report)
    _baseline: Baseline = field(init=False)
    _tried: set[Experiment] = field(default_factory=set)
    _began_s: float = 0.0
    _pending_label: str = ""

    def run(self) -> None:
        """Check the service, and fill in `report`."""
        service = self.service
        self._baseline = baseline = Baseline((), Evidence((), service.is_exactly_once, service.ignored_fields))
        try:
            if service.dependencies is not None:
                self._add_notes(CLEAN, service.dependencies.open())
            first = self._run_clean(f"{CLEAN} 1", clean_runs.first)
            self._run_clean(f"{CLEAN} 2", clean_runs.second)
        except NotChecked as reason:
            self.report.abandon(self.scenarios, service.redact(str(reason)) + hints.unreachable(service))
            return
        for line in findings.describe_effects(baseline.expectation):
            self.show(f"  Writes: {line}\n")
        written = {event.topic for event in first.events if isinstance(event, Write)}
        self._add_notes(CLEAN, findings.clean_notes(service, baseline, written))
        self._add_clean_gaps()
        if service.probe is not None and service.dependencies is None:
            self.report.notes[CLEAN, NO_FAULT_OUTSIDE_KAFKA] = None
        for name in self.scenarios:
            if name == "sigterm" and baseline.ignores_sigterm:
                self._begin(name)
                self._add(name, first, [Outcome("no-exit")])
            elif name not in ODDITIES:
                self._check(name)
        self._check_odd_input([name for name in self.scenarios if name in ODDITIES and self._topics(name)])

    # --- Scenarios ---

    def _topics(self, name: str) -> Sequence[str | None]:
        """Return the topics for which a scenario runs. There are none if it does not apply."""
        try:
            topics = SCENARIOS[name].topics(self._baseline)
        except NotChecked as reason:
            self.report.add_gap(name, str(reason), applies=reason.applies)
            return []
        if len(topics) > MAX_TOPICS:
            self.report.add_gap(name, f"only the first {MAX_TOPICS} of {len(topics)} topics met the fault")
        return topics[:MAX_TOPICS]

    def _check(self, name: str) -> None:
        topics = self._topics(name)
        for topic in topics:
            label, scope = (f"{name} {topic}", f"for {topic}, ") if len(topics) > 1 else (name, "")
            try:
                run, outcomes = self._perform(name, label, partial(SCENARIOS[name].perform, topic=topic))
                self._add(name, *self._try_variants(name, run, outcomes))
            except NotChecked as reason:
                self._end("not checked")
                self.report.add_gap(name, f"{scope}{reason}", applies=reason.applies)
                if reason.advice:
                    self._add_notes(name, [f"{NOT_EXERCISED}{scope}{reason}; {reason.advice}"])

    def _check_odd_input(self, names: Sequence[str]) -> None:
        """Try all odd records in one run. If that does not pass, try them one by one up to the first finding."""
        together = [name for name in names if all(name != scenario for scenario, _ in self.accepted)]
        has_failed = False
        if len(together) > 1:
            outcomes = [Outcome("undecided")]
            with suppress(NotChecked):  # the single runs give their own reasons
                drive = Scenario(partial(odd_input, names=together)).perform
                run, outcomes = self._perform(ODD_INPUT, ODD_INPUT, drive)
            has_failed = any(outcome.result in KINDS for outcome in outcomes)
            if has_failed or any(outcome.result == "undecided" for outcome in outcomes):
                self._end("split up")
            else:
                self._add(ODD_INPUT, run, outcomes, covers=together)
                self.show(f"  Together: {', '.join(together)}\n")
        known = len(self.report.findings)
        for name in (name for name in names if name not in self.report.checked):
            if len(self.report.findings) > known:
                self.report.add_gap(name, f"fix or accept the finding in {self.report.findings[-1].scenario} first")
                continue
            try:
                self._check(name)
            except OriginalReached:
                if has_failed:  # no further run can tell which record was the cause
                    self._add(ODD_INPUT, run, outcomes)
                raise
        if has_failed and len(self.report.findings) == known:
            self.report.add_gap(ODD_INPUT, "the odd records passed one by one, but not together")

    def _perform(self, name: str, label: str, drive: _Drive) -> tuple[Run, list[Outcome]]:
        """Judge the runs of a scenario up to the first finding. Return the run to report, and the outcomes of all."""
        self._begin(label)
        run, outcomes = self._judge(label, drive)
        drives = dict.fromkeys(findings.dead_letter_topics(outcomes), drive)
        while run.sequel and not self._has_finding(name, outcomes):
            self._end("continues")
            for remark in run.remarks:
                self.show(f"  So far: {remark}\n")
            self._begin(label)
            exits, drive = run.exits, run.sequel
            run, further = self._judge(f"{label} continued", drive)
            run.exits += exits
            outcomes += further
            drives = dict.fromkeys(findings.dead_letter_topics(further), drive) | drives
        for topic in () if self._has_finding(name, outcomes) else drives:
            excused = [outcome for outcome in outcomes if topic in outcome.dead_letters]
            repeat = partial(repeat_with_held_topic, drives[topic], topic, {outcome.place for outcome in excused})
            try:
                held, further = self._judge(f"{label} with {topic} held", repeat)
            except NotChecked as reason:
                doubt = f"a crash may lose the dead letters in {topic}, which could not be held: {reason}"
                outcomes.append(replace(excused[0], result="unknown", reason=doubt))
                continue
            outcomes += further
            if self._has_finding(name, further):
                return held, outcomes
        return run, outcomes

    def _try_variants(self, name: str, run: Run, outcomes: list[Outcome]) -> tuple[Run, list[Outcome]]:
        """Judge the variants of a run up to the first finding. What a variant leaves in doubt is only a note."""
        # A verdict may need a further clean run. Its gaps and masks must not change the results of other runs.
        trial = replace(self, report=Report(), _tried=set(self._tried))
        trial._baseline = replace(self._baseline)
        for moment, drive in () if self._has_finding(name, outcomes) else run.variants.items():
            try:
                variant, further = trial._judge(f"{name} {moment}", drive)
            except NotChecked as reason:
                run.remarks.append(f"the run with the fault {moment} has no result: {reason}")
                continue
            outcomes = outcomes + [outcome for outcome in further if outcome.result not in _DOUBTS]
            if self._has_finding(name, further):
                return variant, outcomes
            run.remarks += variant.remarks
            run.remarks += (f"with the fault {moment}, {o.reason}" for o in further if o.result in _DOUBTS)
            if run.unexercised:
                run.unexercised = variant.unexercised or variant.obstacle
        return run, outcomes

    def _has_finding(self, name: str, outcomes: Iterable[Outcome]) -> bool:
        return any(outcome.result in KINDS and (name, outcome.result) not in self.accepted for outcome in outcomes)

    def _judge(self, label: str, drive: _Drive) -> tuple[Run, list[Outcome]]:
        """Drive one run, and then each experiment that its verdict needs. Raises `NotChecked`."""
        run, repeat, baseline = self._run(label, drive), None, self._baseline
        self._tried.discard("repeat")
        while True:
            outcomes = judge(baseline.evidence, run.result, repeat)
            needed = next((o.needs for o in outcomes if o.needs and o.needs not in self._tried), None)
            if needed is None:
                return run, outcomes
            self._tried.add(needed)
            # The outcome then stays unknown, and says which run it lacks. A changed original is found again later.
            with suppress(NotChecked, OriginalReached):
                if needed == "repeat":
                    repeat = self._run(f"{label} again", drive).result
                elif needed == "restart":
                    record = self._run(f"{CLEAN} restart", partial(clean_runs.stepwise, has_restart=True)).result
                    baseline.evidence = replace(baseline.evidence, restart=record)
                else:
                    record = self._run(f"{CLEAN} stepwise", clean_runs.stepwise).result
                    baseline.evidence = replace(baseline.evidence, stepwise=record)
                    self._add_clean_gaps()

    # --- Runs ---

    def _run_clean(self, label: str, drive: _Drive) -> Run:
        self._begin(label)
        try:
            run = self._run(label, drive)
            if run.sequel:
                run = self._run(f"{label} again", run.sequel)
        except NotChecked as reason:
            self._end("not checked")
            for line in reason.output:
                self.show(f"  | {line}\n")
            raise
        self._end("ok")
        return run

    def _run(self, label: str, drive: _Drive) -> Run:
        """Run the service on a new broker. Raises `NotChecked`."""
        run = None
        try:
            with self.start_broker() as broker:
                broker.prepare(self.partitions, self.service.ignored_topics)
                if not self._baseline.inputs:
                    self._baseline.inputs = with_partitions(self.read_inputs(broker), broker.partition_counts)
                    self._show_label()
                if self.service.dependencies is not None:
                    self.service.dependencies.reset()
                with closing(Run(self.service, self._baseline, broker)) as run:
                    if self.service.reset is not None:
                        run.shell("--reset", self.service.reset)
                    drive(run)
                    run.record(is_final=True)
        except (NotChecked, ClientError, NodeConnectionError) as error:
            applies, output = getattr(error, "applies", True), run.output.excerpt() if run else ()
            reason, advice = self.service.redact(str(error)).rstrip("."), getattr(error, "advice", "")
            raise NotChecked(reason, applies=applies, output=output, advice=advice) from error
        finally:
            if run is not None:
                self.keep(label, run)
        return run

    # --- The report ---

    def _begin(self, label: str) -> None:
        self._began_s = time.monotonic()
        self._pending_label = label
        if self._baseline.inputs:  # Until they are read, a warning about them or the seed would interrupt the row.
            self._show_label()

    def _show_label(self) -> None:
        if self._pending_label:
            self.show(f"{self._pending_label:<29} ")
            self._pending_label = ""

    def _end(self, result: str) -> None:
        self._show_label()
        self.show(f"{result:<14} {time.monotonic() - self._began_s:5.1f} s\n")

    def _add(self, name: str, run: Run, outcomes: Sequence[Outcome], covers: Sequence[str] = ()) -> None:
        """Add the outcomes of a run to the report. `covers` names the scenarios of a run that combines several."""
        results = {outcome.result for outcome in outcomes}
        kinds = [kind for kind in KINDS if kind in results]
        self._baseline.has_lost |= "lost" in kinds and (name, "lost") not in self.accepted
        command = shlex.join(map(self.service.redact, [*self.options, "--scenario", name, "--", *self.service.command]))
        for kind in (kind for kind in kinds if (name, kind) not in self.accepted):
            self.report.add_finding(
                findings.finding(kind, name, [o for o in outcomes if o.result == kind], run, command)
            )
        gaps = {o.reason: o for o in outcomes if o.result in _DOUBTS}
        for reason, gap in gaps.items():
            if gap.result == "counter":
                self.report.add_gap(CLEAN, reason)
            else:
                self.report.add_gap(name, f"{reason} ({shorten(self.service.redact(gap.effects[0]))})")
        if run.obstacle and not kinds:
            self.report.add_gap(name, run.obstacle)
        is_checked = bool(kinds) or not (run.obstacle or "undecided" in results)
        self.report.checked.update(dict.fromkeys((covers or [name]) if is_checked else ()))
        shown = ", ".join(kind + " (accepted)" * ((name, kind) in self.accepted) for kind in kinds)
        passed = "partly checked" if gaps else "not exercised" if run.unexercised else "ok"
        self._end(shown or (passed if is_checked else "not checked"))
        if run.unexercised and not kinds:
            self._add_notes(name, [NOT_EXERCISED + run.unexercised])
            self.report.notes.update({(covered, NOT_EXERCISED + run.unexercised): None for covered in covers})
        self._add_notes(name, (outcome.reason for outcome in outcomes if outcome.result == "explained"))
        topics = findings.dead_letter_topics(outcomes)
        self._add_notes(name, (f"{topic} was taken for a dead letter topic" for topic in topics))
        self._add_notes(name, run.remarks)
        if run.exits and not kinds:
            self._add_notes(name, [f"the service exited {counted(run.exits, 'time')} and was restarted"])

    def _add_notes(self, name: str, notes: Iterable[str]) -> None:
        for note in dict.fromkeys(notes):
            self.report.notes[name, note] = None
            self.show(f"  Note: {note}\n")

    def _add_clean_gaps(self) -> None:
        self.report.masks = findings.masks(self._baseline.expectation)
        for reason in findings.clean_gaps(self.service, self._baseline):
            self.report.add_gap(CLEAN, reason)
