"""Decide when a run is finished, and what its effects prove.

Invariants:
- Only the state after the service has stopped is judged.
- An input is lost only if its offset is committed, one of its effects is missing, and no dead letter accounts for it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, get_args

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.run import Fed, Run
from blumfeld.checks.crash.verdict.content import PROBE, Content
from blumfeld.checks.crash.verdict.expectation import Difference, Effect
from blumfeld.control.evidence.events import Read

Kind = Literal["lost", "stuck", "no-exit", "duplicated"]
KINDS: Final[tuple[Kind, ...]] = get_args(Kind)
QUIET_S: Final = 0.3
BRIEF_STOP_S: Final = 2.0
"""The time that a service gets after SIGTERM if it is not expected to exit."""


@dataclass(frozen=True, slots=True)
class Fact:
    """A fault of the service that a run has shown, with the records and effects concerned."""

    kind: Kind
    summary: str
    records: Sequence[Fed] = ()
    effects: Sequence[str] = ()


@dataclass(slots=True)
class Judge:
    """The judge of one run.

    Attributes:
        excused: The inputs whose effects may be missing or different, because the service may skip an odd record.
        sees_errors: Whether the service was given an error, which it may record in place of an effect.
    """

    run: Run
    excused: Collection[int] = ()
    sees_errors: bool = False
    facts: list[Fact] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    _doubt: str = ""
    _may_still_repeat: bool = False
    _seen: tuple[Sequence[Content], int] | None = None
    _difference: Difference = field(default_factory=Difference)
    _diverted: dict[int, str] = field(default_factory=dict)

    def missing(self, *, is_final: bool = False) -> list[Effect]:
        """Read the effects, and return those of the inputs so far that are missing without an excuse."""
        expectation, seen = self.run.baseline.expectation, (self.run.effects(is_final=is_final), len(self.run.fed))
        if seen != self._seen:
            before, self._seen = self._difference, seen
            self._difference = now = expectation.compare(seen[0], self.run.fed)
            if len(now.missing) + len(now.changed) < len(before.missing) + len(before.changed):
                self.run.note_progress()
            self._diverted = expectation.diverted(seen[0])
            if self.sees_errors:
                # A changed status can record the error. A changed total, which several inputs own, cannot.
                statuses = (actual for _, actual in now.changed if actual.owner and len(actual.owner.inputs) == 1)
                for effect in (*now.new, *statuses):
                    self._diverted |= dict.fromkeys(expectation.mentioned(effect.content), effect.content.place)
        return [effect for effect in self._difference.missing if not self._is_excused(effect)]

    def _is_excused(self, effect: Effect) -> bool:
        inputs = self.run.baseline.expectation.inputs_of(effect)
        is_odd = any(index in self.excused for index in inputs) and self.run.has_passed(inputs)
        return is_odd or any(index in self._diverted for index in inputs)

    def is_committed(self, effect: Effect) -> bool:
        """Return whether the service has committed the inputs of an effect."""
        return self.run.has_committed_all() if effect.owner is None else self.run.has_passed(effect.owner.inputs)

    def is_finished(self) -> bool:
        """Return whether the service has done all that it will do with the inputs so far."""
        run, baseline, missing = self.run, self.run.baseline, self.missing()
        if not run.fetched:
            return False
        if missing:  # the effects may still come from an outbox or a retry
            wait_s = run.service.timeout_s / (15 if baseline.has_lost else 3) + 2 * baseline.gap_s
            is_committed = all(map(self.is_committed, missing))
            return is_committed and run.idle_s > min(wait_s, run.patience_s - QUIET_S)
        if self._difference.changed or self._difference.raised:
            return run.has_committed_all() and run.idle_s > QUIET_S + baseline.gap_s
        is_due = (all(i in run.fed for i in baseline.expectation.inputs_of(e)) for e in baseline.expectation.caused)
        needs_commit = self._may_still_repeat or not any(is_due)
        return run.has_committed_all() or run.idle_s > QUIET_S + needs_commit * 2 * baseline.commit_s

    def stop(self, number: int, why: str = "") -> None:
        """Stop an instance with SIGTERM, and record it if the instance does not exit."""
        if not self.run.stop(number, self.run.service.timeout_s, why=why):
            self.add_no_exit()

    def add_no_exit(self) -> None:
        """Record that an instance outlived SIGTERM."""
        self.facts.append(
            Fact("no-exit", f"The service was still running {self.run.service.timeout_s:g} s after SIGTERM.")
        )

    def finish(self, *, restarts: bool = True) -> None:
        """Feed the remaining inputs, wait for the service, stop it, and judge its effects."""
        run = self.run
        # Without a new effect that follows the redelivered records, only a commit shows that they were handled.
        self._may_still_repeat = run.service.is_exactly_once and all(i in run.fed for i in run.baseline.effectful)
        run.feed(range(len(run.baseline.inputs)))
        if not run.instances:
            run.start()
        is_finished = run.until(self.is_finished, restarts=restarts)
        behaviour = f"made no progress for {run.idle_s:.0f} s" if run.instances else f"exited {run.exits} times"
        if any(fact.kind == "no-exit" for fact in self.facts):
            run.stop(1, BRIEF_STOP_S)
        else:
            self.stop(1, ", because the run is over")  # it may write its effects at shutdown
        missing, difference = self.missing(is_final=True), self._difference
        self._judge_losses([effect for effect in missing if self.is_committed(effect)])
        waiting = (*missing, *(clean for clean, _ in difference.changed if not is_finished))
        self._judge_progress([effect for effect in waiting if not self.is_committed(effect)], behaviour)
        self._judge_repeats()
        if self._doubt and not self.facts:
            raise NotChecked(self._doubt)
        if run.exits and not self.facts:
            self.notes.append(f"the service exited {run.exits} time(s) and was restarted")

    def _judge_losses(self, lost: Sequence[Effect]) -> None:
        diverted = {
            self._diverted.get(i) for e in self._difference.missing for i in (e.owner.inputs if e.owner else ())
        }
        self.notes += (f"some inputs went to {place} instead" for place in sorted(filter(None, diverted)))
        if sum(effect.owner is None for effect in self._difference.missing) > len(self.excused) > 0:
            self._doubt = "effects are missing, but they name no input, so the odd record may account for them"
        if not lost or self._seen is None:
            return
        anonymous = self.run.baseline.expectation.anonymous(self._seen[0]) if self.sees_errors else []
        odd_count = sum(record.index is None for record in self.run.records)
        if len(anonymous) - odd_count >= len({effect.owner or id(effect) for effect in lost}):
            self._doubt = f"effects are missing, but {anonymous[0]} may hold their dead letters, which name no input"
            return
        self.run.baseline.has_lost = True
        summary = f"{len(lost)} effect(s) never appeared, although the offsets of their inputs are committed."
        self.facts.append(
            Fact("lost", summary, self._odd_records() + self._records(lost), [_describe(effect) for effect in lost])
        )

    def _judge_progress(self, waiting: Sequence[Effect], behaviour: str) -> None:
        run = self.run
        if not waiting:
            return
        inputs = {index for effect in waiting for index in run.baseline.expectation.inputs_of(effect)}
        records = [record for record in run.records if record.offset >= run.committed(record.input.partition)]
        records = [record for record in records if record.index in inputs]
        topic, index = partition = records[0].input.partition
        summary = f"The service {behaviour}, and {topic}-{index} stays at offset {run.committed(partition)}."
        self.facts.append(
            Fact("stuck", summary, self._odd_records() or records, [_describe(effect) for effect in waiting])
        )

    def _judge_repeats(self) -> None:
        difference, raised = self._difference, self._raised_by_redelivery()
        repeated = [effect for effect in difference.repeated if not self._is_odd(effect)]
        effects = [
            *map(_describe, repeated),
            *(f"{_describe(now)} instead of {was.content.text}" for was, now in raised),
        ]
        parts = (f"{len(repeated)} effect(s) were repeated", f"{len(raised)} total(s) were raised by a redelivery")
        summary = " and ".join(text for text, found in zip(parts, (repeated, raised), strict=True) if found)
        if effects and self.run.service.is_exactly_once:
            records = self._records([*repeated, *(clean for clean, _ in raised)])
            self.facts.append(Fact("duplicated", f"{summary}.", records, effects))
        elif effects:
            self.notes.append(f"{summary}, which at-least-once delivery allows")
        changed = [pair for pair in (*difference.changed, *difference.raised) if pair not in raised]
        if changed := [(clean, actual) for clean, actual in changed if not self._is_odd(clean)]:
            was, now = changed[0]
            self.notes.append(
                f"{len(changed)} effect(s) changed, such as {_describe(now)} instead of {was.content.text}"
            )

    def _raised_by_redelivery(self) -> list[tuple[Effect, Effect]]:
        if self.excused:
            return []  # odd records shift the offsets, which an effect may contain
        expectation, deliveries = self.run.baseline.expectation, self._deliveries()
        again = [p for p in self._difference.raised if any(deliveries[i] > 1 for i in expectation.inputs_of(p[0]))]
        # A number that has the same new value without a redelivery is no total, but for example a generation.
        others = [expectation.changes(*pair) for pair in self._difference.raised if pair not in again]
        return [pair for pair in again if expectation.changes(*pair) not in others]

    def _is_odd(self, effect: Effect) -> bool:
        return any(index in self.excused for index in self.run.baseline.expectation.inputs_of(effect))

    def _odd_records(self) -> list[Fed]:
        inputs = self.run.baseline.inputs
        return [fed for fed in self.run.records if fed.index is None or fed.input is not inputs[fed.index]]

    def _deliveries(self) -> Counter[int]:
        """Return how often each input was fetched."""
        reads = [event for event in self.run.events if isinstance(event, Read) and not event.error]
        return Counter(
            index
            for index, record in self.run.fed.items()
            for read in reads
            if (read.topic, read.partition) == record.input.partition and read.offset <= record.offset < read.end
        )

    def _records(self, effects: Iterable[Effect]) -> list[Fed]:
        indexes = {index for effect in effects if effect.owner is not None for index in effect.owner.inputs}
        return [self.run.fed[index] for index in sorted(indexes)]


def _describe(effect: Effect) -> str:
    place = effect.content.place
    return f"{'probe' if place == PROBE else place}: {effect.content.text}"
