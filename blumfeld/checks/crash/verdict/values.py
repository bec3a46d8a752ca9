"""Judge an effect that exists, but with other values than in the clean runs.

Invariant: a value is `lost` or `wrong` only with proof. It is an earlier state of the row, it lacks exactly the amounts
of some inputs, or it also changes in a second run in which no redelivery or retry can be the cause.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from functools import cached_property
from typing import Final, Literal, NamedTuple

from blumfeld.checks.crash.verdict.content import EMPTY, Content, has_rows, number, place_name
from blumfeld.checks.crash.verdict.dead_letters import DeadLetters
from blumfeld.checks.crash.verdict.expectation import Cell, Difference, Expectation
from blumfeld.checks.crash.verdict.history import TOLERANCE, History, Step, TooManySums, find_factors
from blumfeld.checks.crash.verdict.outcome import Evidence, Experiment, Outcome, Result
from blumfeld.checks.crash.verdict.record import RunRecord

MAX_SHOWN_FIELDS: Final = 3
RETRIES: Final = 2
"""The number of retries of each input that the search for an explanation of a total allows."""
FORGOTTEN: Final = "A restart without any redelivery changes them too."
_LABEL_NAME: Final = re.compile(
    r"attempt|tries|retry|deliver|generation|epoch|instance|worker|duration|_ms$", re.IGNORECASE
)
_DIGITS: Final = re.compile(r"\d+")


@dataclass(frozen=True, slots=True)
class Change:
    """A clean effect, the effect in its place, and the paths at which they differ."""

    cell: Cell
    clean: Content
    actual: Content
    paths: frozenset[str]

    def values(self, path: str) -> tuple[str, str]:
        """Return the clean and the actual value of a field."""
        return self.clean.fields.get(path, ""), self.actual.fields.get(path, "")

    @property
    def is_numeric(self) -> bool:
        """Whether only numbers differ."""
        return all(number(value) is not None for path in self.paths for value in self.values(path))

    @property
    def is_rounding(self) -> bool:
        """Whether numbers differ only as floating-point sums in another order do."""
        return self.is_numeric and all(
            abs(Decimal(a) - Decimal(b)) <= TOLERANCE for a, b in map(self.values, self.paths)
        )

    def has_only_other_digits(self, path: str) -> bool:
        """Return whether both values of a field have the same text around their digits."""
        return len({_DIGITS.sub("0", value) for value in self.values(path)}) == 1

    def outcome(self, result: Result, reason: str = "", inputs: Collection[int] = ()) -> Outcome:
        """Return an outcome that shows the changed fields first, since a long effect is cut."""
        inputs = inputs or (self.cell.owner.inputs if self.cell.owner else ())
        pairs = ((path, *self.values(path)) for path in sorted(self.paths)[:MAX_SHOWN_FIELDS])
        fields = ", ".join(
            f"{path} should be {clean or 'empty'}, not {actual or 'empty'}" for path, clean, actual in pairs
        )
        return Outcome(result, reason, self.cell.place, inputs, [f"{fields}, in {self.actual}"])

    def unknown(self, reason: str, needs: Experiment | None = None) -> Outcome:
        """Return the outcome of a change that is not checked."""
        subject = f"{', '.join(sorted(self.paths)[:MAX_SHOWN_FIELDS])} in {place_name(self.cell.place)}"
        return replace(self.outcome("unknown", f"{subject} changed, and {reason}"), needs=needs)


class _Reading(NamedTuple):
    """The explanation of one field. `inputs` are those that the value lacks."""

    kind: Literal["repeats", "lacks", "either", "none"]
    inputs: frozenset[int] = frozenset()


def changes_of(expectation: Expectation, difference: Difference) -> Iterator[Change]:
    """Pair the absent effects of a cell with unexpected ones. Among equally near effects, the latest are paired."""
    cell, absent = difference.cell, list(difference.absent)
    candidates = list(difference.unexpected)
    while absent and candidates:
        clean = absent.pop()
        candidates.remove(actual := expectation.nearest(cell, clean, candidates))
        yield Change(cell, clean, actual, frozenset(expectation.changes(cell, clean, actual)))


class ValueJudge:
    """The rules for the changed values of one run. `repeat` is a second run of the same scenario."""

    def __init__(self, evidence: Evidence, record: RunRecord, letters: DeadLetters, repeat: RunRecord | None) -> None:
        self._evidence, self._record, self._letters, self._repeat = evidence, record, letters, repeat
        self._expectation = evidence.expectation

    def judge(self, change: Change) -> Outcome:
        """Return the outcome of a change, as if its inputs were committed."""
        cell, inputs = change.cell, self._expectation.inputs_of(change.cell)
        if not cell.is_shared and self._expectation.is_initial(cell, change.actual):
            return change.outcome("lost")
        if change.is_rounding:
            return change.outcome("explained", "numbers differ only in their rounding")
        labels = frozenset(path for path in change.paths if self._is_label(change, path))
        if labels == change.paths:
            return self._judge_labels(change)
        if self._record.excused and not cell.is_shared:
            if all(map(change.has_only_other_digits, change.paths)):
                return change.outcome("explained", "odd records changed numbers in other effects, such as offsets")
            return change.unknown("an odd record may explain that")
        if (
            not self._is_state(cell)
            and (self._letters.retried or self._letters.anonymous.total())
            and self._record.has_errors
        ):
            return change.unknown("an input that was retried later or set aside may explain that")
        change = replace(change, paths=change.paths - labels)
        if self._evidence.history is None:
            return change.unknown("no run with one input at a time shows why", needs="stepwise")
        readings = [self._read(self._evidence.history, change, path) for path in sorted(change.paths)]
        kinds = {reading.kind for reading in readings} - {"none"}
        letters = frozenset(self._letters.certain[index] for index in inputs if index in self._letters.certain)
        if (letters or self._record.excused) and kinds != {"lacks"}:
            explained = change.outcome("explained", "values changed because of odd records or dead letters")
            return replace(explained, dead_letters=letters)
        if kinds == {"repeats"}:
            return self.repetition(change)
        if "stop" in self._record.faults or "second-instance" in self._record.faults:
            if self._evidence.restart is None:
                return change.unknown("no run shows whether a restart alone changes it", needs="restart")
            if self._signatures(change) & self._forgotten:
                return change.outcome("wrong", FORGOTTEN)
        if kinds == {"lacks"}:
            # A count fits any input, so the fields that agree on an input are more exact.
            named = Counter(index for reading in readings for index in reading.inputs)
            return self._judge_lack(change, frozenset(i for i in named if named[i] == max(named.values())))
        return self._judge_unexplained(change)

    def repetition(self, change: Change) -> Outcome:
        """Return the outcome of a change that comes from handling an input again."""
        if self._evidence.is_exactly_once:
            return change.outcome("duplicated")
        return change.outcome("explained", "totals count an input again, which at-least-once delivery allows")

    # --- Labels: instance names, generations, attempts and durations ---

    def _is_constant(self, change: Change, path: str) -> bool:
        return (change.cell.stream, path) in self._expectation.constants

    def _is_label(self, change: Change, path: str) -> bool:
        """Return whether a field that is the same for all inputs has only counted up, as from worker-1 to worker-2."""
        clean, actual = change.values(path)
        if not self._is_constant(change, path) or self._expectation.is_initial(change.cell, change.actual):
            return False
        before, after = number(clean), number(actual)
        if before is None or after is None:
            return change.has_only_other_digits(path)
        return after > before >= 0 and change.cell.owner is not None

    def _judge_labels(self, change: Change) -> Outcome:
        explained = change.outcome(
            "explained", "fields changed that name an instance, or count starts, attempts or time"
        )
        if "second-instance" in self._record.faults or not (has_rows(change.cell.place) or change.cell.is_shared):
            return explained
        # A field that is zero in clean runs is a duration or a count of errors rather than a total.
        is_count = change.is_numeric and all(number(change.values(path)[0]) for path in change.paths)
        # A number that also changes without a redelivery is no total, but for example a generation.
        alike = (c for c in self._changes if c.cell.stream == change.cell.stream and c.paths == change.paths)
        if is_count and not self._record.excused and all(map(self._is_handled_again, alike)):
            return self.repetition(change)
        if all(map(_LABEL_NAME.search, change.paths)):
            return explained
        return change.unknown("it may be either a counter or the mark of unfinished work")

    def _is_handled_again(self, change: Change) -> bool:
        inputs = self._expectation.inputs_of(change.cell)
        is_retried = self._record.has_errors and not self._record.redeliveries
        return is_retried or any(index in self._record.redeliveries for index in inputs)

    # --- Reading a value from the steps that lead to the clean one ---

    def _read(self, history: History, change: Change, path: str) -> _Reading:
        steps = history.steps(change.cell, change.clean, path)
        before, after = map(number, change.values(path))
        if before is None or after is None or self._is_overwritten(steps):
            return self._read_state(steps, change.values(path)[1]) if self._is_state(change.cell) else _Reading("none")
        if change.cell.is_shared:
            return self._read_total(steps, after - before)
        own = self._read_total(steps, after - before)
        running = self._read_total(history.running_steps(change.cell, change.clean, path), after - before)
        return own if own.kind == "repeats" else running

    def _is_state(self, cell: Cell) -> bool:
        return cell.is_shared and (has_rows(cell.place) or cell.stream in self._expectation.tables)

    def _is_overwritten(self, steps: Sequence[Step]) -> bool:
        """Return whether each input replaces a number with one of its own, instead of adding to it."""
        inputs = self._expectation.inputs
        return len(steps) > 1 and all(any(s.after in inputs[i].fields.values() for i in s.inputs) for s in steps)

    def _read_state(self, steps: Sequence[Step], value: str) -> _Reading:
        """Find the inputs that an earlier state lacks. A redelivery replays inputs in order, so it cannot end there."""
        later = next((steps[at:] for at in reversed(range(len(steps))) if steps[at].before == value), None)
        if later is None:
            return _Reading("none")
        inputs = [index for step in steps for index in step.inputs if index in self._record.fed]
        lacking = frozenset(index for step in later for index in step.inputs) - self._letters.certain.keys()
        lacking -= self._record.excused
        is_ordered = self._are_ordered(inputs)
        is_toggle = len({step.after for step in steps}) < len(steps) and self._record.may_repeat(inputs)
        is_overtaken = any(index in self._letters.retried for index in inputs)
        return _Reading("lacks" if lacking and is_ordered and not is_toggle and not is_overtaken else "either", lacking)

    def _are_ordered(self, inputs: Sequence[int]) -> bool:
        return len({self._record.fed[index].partition for index in inputs}) == 1

    def _read_total(self, steps: Sequence[Step], excess: Decimal) -> _Reading:
        steps = [step for step in steps if step.amount]
        amounts = [step.amount or Decimal(0) for step in steps]
        try:
            repeats = find_factors(excess, amounts, [self._allowed_factors(step) for step in steps])
            omissions = find_factors(excess, amounts, [(0, -1)] * len(steps))
        except TooManySums:
            return _Reading("either")
        if omissions is None or not any(omissions):
            return _Reading("none" if repeats is None else "repeats")
        lacking = (index for step, factor in zip(steps, omissions, strict=True) if factor for index in step.inputs)
        return _Reading("lacks" if repeats is None else "either", frozenset(lacking))

    def _allowed_factors(self, step: Step) -> range:
        """Return how much more often than once a correct service may have applied a step."""
        record = self._record
        is_set_aside = any(index in self._letters.certain or index in record.excused for index in step.inputs)
        repeats = max((record.redeliveries[index] for index in step.inputs), default=0) + RETRIES * record.has_errors
        return range(-is_set_aside, repeats + 1)

    # --- Changes that need a second run ---

    def _judge_lack(self, change: Change, inputs: frozenset[int]) -> Outcome:
        if self._is_state(change.cell):
            return change.outcome("lost", inputs=inputs)
        if self._record.excused:
            return change.unknown("an odd record may explain that")
        return self._if_repeatable(change, "wrong")

    def _judge_unexplained(self, change: Change) -> Outcome:
        record, inputs = self._record, self._expectation.inputs_of(change.cell)
        is_constant = all(self._is_constant(change, path) for path in change.paths)
        if "second-instance" in record.faults and (is_constant or not change.is_numeric):
            return change.unknown("it may name the instance")
        if not record.has_errors and self._is_unfinished(change):
            return self._if_repeatable(change, "lost")
        if not record.may_repeat(list(record.fed)) and change.cell.owner is not None and self._are_ordered(inputs):
            return self._if_repeatable(change, "wrong")
        is_copied = change.paths <= self._expectation.fields[change.cell.stream].copied
        is_total = change.is_numeric and self._is_state(change.cell) and not is_copied
        if self._evidence.is_exactly_once and is_total and any(index in record.redeliveries for index in inputs):
            return change.outcome("duplicated")
        return change.unknown("a redelivery, a retry, another order or another batch size may explain that")

    def _is_unfinished(self, change: Change) -> bool:
        """Return whether a row has the status or the gap that a stop left, which was before any redelivery."""
        last = self._expectation.inputs_of(change.cell)[-1]
        stop = next((snapshot for snapshot in self._record.snapshots if last in snapshot.fed), None)
        rows = self._expectation.cells(stop.effects).get(change.cell, ()) if stop else ()
        is_gap = all(self._is_constant(change, path) or change.values(path)[1] in EMPTY for path in change.paths)
        is_unchanged = any(not self._expectation.changes(change.cell, row, change.actual) for row in rows)
        return has_rows(change.cell.place) and is_gap and is_unchanged

    def _if_repeatable(self, change: Change, result: Result) -> Outcome:
        if self._repeat is None:
            return change.unknown("the run was not repeated", needs="repeat")
        if self._signatures(change) & self._repeated:
            return change.outcome(result, "A second run changed them too.")
        return change.unknown("a second run did not show that again")

    def _signatures(self, change: Change) -> set[tuple[object, ...]]:
        """Return what another run must show to repeat a change. A rare random value must not count as a repeat."""
        return {
            (change.cell, path, change.values(path)) if self._is_constant(change, path) else (change.cell.stream, path)
            for path in change.paths
        }

    def _changes_in(self, record: RunRecord) -> list[Change]:
        differences = self._expectation.differences(record.effects)
        return [change for found in differences for change in changes_of(self._expectation, found)]

    @cached_property
    def _changes(self) -> list[Change]:
        return self._changes_in(self._record)

    @cached_property
    def _repeated(self) -> set[tuple[object, ...]]:
        return set().union(*map(self._signatures, self._changes_in(self._repeat) if self._repeat else ()))

    @cached_property
    def _forgotten(self) -> set[tuple[object, ...]]:
        """The signatures of what a restart changes. A topic whose records name no input may hold only a counter."""
        restart = self._evidence.restart
        changes = self._changes_in(restart) if restart and not restart.redeliveries else ()
        is_steady = restart is not None and restart.committed >= self._evidence.clean[0].committed
        return set().union(
            *(self._signatures(c) for c in changes if is_steady and (c.cell.owner or self._is_state(c.cell)))
        )
