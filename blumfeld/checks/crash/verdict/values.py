"""Judge an effect that exists, but with other values than in the clean runs.

This is step 4 of the verdict (see `judge.py`). A *constant* is a field that has one value for all inputs in the clean
runs. A change *recurs* if a second run of the scenario shows it too; one that must recur and does not is not checked.

- `_is_untouched`: The row of a single input is as before that input. Outcome: `lost`. Example: `o-6` stays `pending`.
- `is_rounding`: Numbers differ only in their rounding. Outcome: explained. Example: 44.789999999 instead of 44.79.
- `_judge_beside_odd`: The run has odd records, and the cell is not shared. Outcome: explained if only digits differ,
  else not checked. Example: `offset` is 7 instead of 6.
- `_is_generation`: A constant gets a new number at each restart. Outcome: explained. Example: the restart run has
  `epoch` 1, then 2, then 3.
- `_may_be_abandoned`: With a second instance, a constant has other words only in the rows of redelivered inputs.
  Outcome: not checked. Example: `o-6` moves to the other instance, and stays `pending`.
- `_names_instance`: A constant differs with a second instance, but not in the restart run. Outcome: explained. Example:
  `by` is `green` instead of `blue`.
- `_is_counter`: A constant between -1 and 1 moves away from zero, but not in the restart run. Either its inputs may be
  repeated, or the new value does not last. Outcome: explained. In a row or a shared cell, it is a repeat unless it
  starts at 0. Example: `attempts` is 2 for a retried input; `seconds` is 2 for a held one.
- `_counts_deliveries`: Any other constant in the record of a single input moves by at most 1 for each redelivery or
  retry record of that input. It does not reach 0, or change in the restart run. Outcome: explained. Example:
  `attempts_left` is 4 instead of 5, and `o-6` is once in `orders-retry`.
- `_may_be_reordered`: An input was retried through a topic, and the effect is no shared row. Outcome: not checked.
  Example: `o-6` comes last, so the balance in the record of `o-10` is lower.
- `_judge_data`: A shared cell has an input with a dead letter or an odd key, and lacks no other input. Outcome:
  explained. Example: the total of `ana` lacks the amount of her dead letter.
- `_is_forgotten`: The restart run changes the same field. Outcome: `wrong`. Example: `fee` is 3, then 9, then 9.
- `repetition`: A total differs by the amounts of inputs that may be repeated. Outcome: a repeat. Example: the total of
  `ana` has the redelivered 7 twice.
- `_read_total`: A total lacks exactly the amounts of some inputs. Outcome: `lost` in a shared row; `wrong` in a record,
  if it recurs. Example: the total of `ana` is 13 instead of 5 + 7 + 8.
- `_read_state`: A shared row has an earlier value, and its inputs are in one partition. Outcome: `lost`. Example: the
  status of `ana` is `paid`, although `sent` came last.
- `_may_name_instance`: Text differs with a second instance. Outcome: not checked. Example: the invoice number is
  `b-106` instead of `a-106`.
- `_is_unfinished`: Without errors, a row keeps a constant or an empty field as a kill left it. Outcome: `lost`, if it
  recurs. Example: `o-6` was inserted as `pending`, and skipped when it was redelivered.
- `_has_no_excuse`: The run has no redelivery and no error, and the inputs are in one partition. Outcome: `wrong`, if it
  recurs. Example: the mean of `ana` is 6.5 instead of 6.7.
- `_is_redelivered_total`: With `--exactly-once`, a shared row has other numbers after a redelivery. Outcome:
  `duplicated`. Example: the mean of `ana` changes.
- `_judge_unexplained`: Anything else. Outcome: not checked. Example: both a loss and a repeat explain a total.

Retries inside a process leave no evidence, so `attempts_left` 4 looks like 4 of 5 items done. It is not checked; pass
`--ignore-field attempts_left`. An unfinished row is never taken for an instance name or a counter. An earlier value is
not checked if a repeat can lead to it, as for a switch that each input flips (`_may_toggle`).

A Protobuf 0 can also mean that the field is unset, so it explains less than a stored number. Such a field counts starts
only as 0, 1, 2, and counts attempts or time only if `_has_no_excuse` does not apply.

Invariant: a value is `lost` or `wrong` only with proof. It is an earlier state of the row, it lacks exactly the amounts
of some inputs, or it also changes in a second run in which no redelivery or retry can be the cause. The name of a
field and the direction of a change explain nothing on their own.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from functools import cached_property
from typing import Final, Literal, NamedTuple

from blumfeld.checks.crash.verdict.content import Content, has_rows, number, place_name
from blumfeld.checks.crash.verdict.dead_letters import DeadLetters
from blumfeld.checks.crash.verdict.expectation import Cell, Difference, Expectation
from blumfeld.checks.crash.verdict.history import RESTART_SHARES, TOLERANCE, History, Step, TooManySums, find_factors
from blumfeld.checks.crash.verdict.outcome import Evidence, Experiment, Outcome, Result
from blumfeld.checks.crash.verdict.record import RunRecord

MAX_SHOWN_FIELDS: Final = 3
RETRIES: Final = 2
"""The number of retries of each input that the search for an explanation of a total allows."""
FORGOTTEN: Final = "A restart without any redelivery changes them too."
RECURS: Final = "A second run changed them too."
_NO_RESTART_RUN: Final = "no run shows whether a restart alone changes it"
_DIGITS: Final = re.compile(r"-?([0-9]+(?:\.[0-9]+)?)")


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

    def has_counted(self, path: str) -> bool:
        """Return whether a number, also one inside a text, starts at about zero and has moved away from it."""
        clean, actual = (map(Decimal, _DIGITS.findall(value)) for value in self.values(path))
        before, after = next(((a, b) for a, b in zip(clean, actual, strict=False) if a != b), (0, 0))
        return self.has_only_other_digits(path) and before <= 1 and before < after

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


def _is_stored(cell: Cell) -> bool:
    return has_rows(cell.place) or cell.is_shared


def _alike(changes: Sequence[Change], change: Change, path: str) -> list[Change]:
    """Return the changes that give a field of a change's stream the same value, or any if it stored none."""
    in_stream = (other for other in changes if other.cell.stream == change.cell.stream)
    if path in change.clean.omitted:
        return [other for other in in_stream if path in other.paths]
    return [other for other in in_stream if other.values(path) == change.values(path)]


class ValueJudge:
    """The rules for the changed values of one run. `repeat` is a second run of the same scenario."""

    def __init__(self, evidence: Evidence, record: RunRecord, letters: DeadLetters, repeat: RunRecord | None) -> None:
        self._evidence, self._record, self._letters, self._repeat = evidence, record, letters, repeat
        self._expectation = evidence.expectation

    def judge(self, change: Change) -> Outcome:
        """Return the outcome of a change, as if its inputs were committed."""
        if self._is_untouched(change):
            return change.outcome("lost")
        if change.is_rounding:
            return change.outcome("explained", "numbers differ only in their rounding")
        if self._record.excused and not change.cell.is_shared:
            return self._judge_beside_odd(change)
        if self._evidence.history is None:
            return change.unknown("no run with one input at a time shows why", needs="stepwise")
        constants = [path for path in change.paths if self._is_constant(change, path)]
        if constants and self._lacks_restart_run:
            return change.unknown(_NO_RESTART_RUN, needs="restart")
        names = {path for path in constants if self._is_generation(change, path) or self._names_instance(change, path)}
        counters = {path for path in constants if self._is_counter(change, path)} - names
        if rest := change.paths - names - counters:
            return self._judge_data(self._evidence.history, replace(change, paths=rest))
        if any(self._may_be_total(change, path) for path in counters):
            return self.repetition(change)
        return change.outcome("explained", "fields changed that name an instance, or count starts, attempts or time")

    def _is_untouched(self, change: Change) -> bool:
        """Return whether the row of a single input is as it was before that input."""
        return not change.cell.is_shared and self._expectation.is_initial(change.cell, change.actual)

    def _judge_beside_odd(self, change: Change) -> Outcome:
        if all(map(change.has_only_other_digits, change.paths)):
            return change.outcome("explained", "odd records changed numbers in other effects, such as offsets")
        return change.unknown("an odd record may explain that")

    def _judge_data(self, history: History, change: Change) -> Outcome:
        if self._may_be_reordered(change):
            return change.unknown("an input that was retried later or set aside may explain that")
        readings = [self._read(history, change, path) for path in sorted(change.paths)]
        kinds = {reading.kind for reading in readings} - {"none"}
        letters = self._letters.places(self._expectation.inputs_of(change.cell))
        if (letters or self._record.excused) and kinds != {"lacks"}:
            explained = change.outcome("explained", "values changed because of odd records or dead letters")
            return replace(explained, dead_letters=frozenset(letters))
        if self._is_forgotten(change):
            return change.outcome("wrong", FORGOTTEN)
        if kinds == {"repeats"}:
            return self.repetition(change)
        if self._lacks_restart_run:
            return change.unknown(_NO_RESTART_RUN, needs="restart")
        if kinds == {"lacks"}:
            # A count fits any input, so the fields that agree on an input are more exact.
            named = Counter(index for reading in readings for index in reading.inputs)
            return self._judge_lack(change, frozenset(i for i in named if named[i] == max(named.values())))
        return self._judge_unexplained(change)

    def _may_be_reordered(self, change: Change) -> bool:
        """Return whether a value may depend on the order of the inputs, and an error has changed that order."""
        has_moved = bool(self._letters.retried or self._letters.anonymous.total())
        return self._record.has_errors and has_moved and not self._is_state(change.cell)

    def repetition(self, change: Change) -> Outcome:
        """Return the outcome of a change that comes from handling an input again."""
        if self._evidence.is_exactly_once:
            return change.outcome("duplicated")
        return change.outcome("explained", "totals count an input again, which at-least-once delivery allows")

    # --- Fields that have one value in the clean runs, and describe the service instead of its data ---

    def _is_constant(self, change: Change, path: str) -> bool:
        return (change.cell.stream, path) in self._expectation.constants

    def _is_generation(self, change: Change, path: str) -> bool:
        """Return whether each restart gives a field a new number. Forgotten state has one default after all of them."""
        restart = self._evidence.restart
        values = History(self._expectation, restart).values_in_turn(change.cell.stream, path) if restart else []
        effects = (effect for effect in restart.effects if effect.place == change.cell.place) if restart else ()
        is_count = values == [str(start) for start in range(len(values))]
        if not is_count and any(path in effect.omitted for effect in effects):
            return False
        return len(values) == len(set(values)) == len(RESTART_SHARES) + 1 and change.has_only_other_digits(path)

    def _names_instance(self, change: Change, path: str) -> bool:
        """Return whether a field has another value with a second instance, but not after a restart of the first."""
        is_own = not change.actual.is_empty(path) and not _alike(self._restart_changes, change, path)
        is_left = self._is_unfinished(change) or self._may_be_abandoned(change, path)
        return "second-instance" in self._record.faults and is_own and not is_left

    def _may_be_abandoned(self, change: Change, path: str) -> bool:
        """Return whether only the rows of redelivered inputs have another text. A rebalance may have cut their work."""
        inputs = (self._expectation.inputs_of(other.cell) for other in _alike(self._changes, change, path))
        is_other_text = has_rows(change.cell.place) and not change.has_only_other_digits(path)
        return is_other_text and all(map(self._record.may_repeat, inputs))

    def _is_counter(self, change: Change, path: str) -> bool:
        """Return whether a field counts attempts or time. It then rises only for the inputs that met the fault."""
        after_restart = _alike(self._restart_changes, change, path)
        is_set_again = path in change.clean.omitted and any(other.cell == change.cell for other in after_restart)
        is_forgotten = is_set_again or len(after_restart) > 1  # a duration can differ once by chance
        if change.cell.owner is None or is_forgotten or self._is_unfinished(change):
            return False
        if path in change.clean.omitted and self._has_no_excuse(change):
            return False
        if not change.has_counted(path):
            return all(
                self._counts_deliveries(other, path) for other in _alike(self._changes, change, path) or [change]
            )
        alike, stream = _alike(self._changes, change, path), change.cell.stream
        is_retried = all(self._record.may_repeat(self._expectation.inputs_of(other.cell)) for other in alike)
        last = max(cell.owner.inputs[-1] for cell in self._expectation.clean if cell.owner and cell.stream == stream)
        is_lasting = len(alike) > 1 and any(last in self._expectation.inputs_of(other.cell) for other in alike)
        return is_retried or not is_lasting

    def _counts_deliveries(self, change: Change, path: str) -> bool:
        """Return whether a record's number has moved by at most 1 for each further delivery of its input.

        An error alone is no evidence, because skipped work lowers a count too. So does unfinished work in a row, and
        a zero can say that nothing was done.
        """
        before, after = map(number, change.values(path))
        if _is_stored(change.cell) or before is None or not after:
            return False
        (index,), record = self._expectation.inputs_of(change.cell), self._record
        retries = (effect for effect in record.effects if effect.place == self._letters.retried.get(index))
        count = record.redeliveries[index] + sum(index in self._expectation.ownership.mentioned(r) for r in retries)
        return abs(after - before) in range(1, count + 1)

    def _may_be_total(self, change: Change, path: str) -> bool:
        """Return whether a counter is stored and counts its input. One that starts at zero counts errors or time."""
        return _is_stored(change.cell) and bool(number(change.values(path)[0])) and not self._record.excused

    # --- Reading a value from the steps that lead to the clean one ---

    def _read(self, history: History, change: Change, path: str) -> _Reading:
        steps = history.steps(change.cell, change.clean, path)
        before, after = map(number, change.values(path))
        is_fixed = self._is_constant(change, path) and not _is_stored(change.cell)  # such as a fee, which is no sum
        if before is None or after is None or is_fixed or self._is_overwritten(steps):
            return self._read_state(steps, change.values(path)[1]) if self._is_state(change.cell) else _Reading("none")
        if change.cell.is_shared:
            return self._read_total(steps, after - before)
        own = self._read_total(steps, after - before)
        running = self._read_total(history.running_steps(change.cell, change.clean, path), after - before)
        return own if own.kind == "repeats" else running

    def _is_state(self, cell: Cell) -> bool:
        return cell.is_shared and (has_rows(cell.place) or cell.stream in self._expectation.tables)

    def _is_overwritten(self, steps: Sequence[Step]) -> bool:
        """Return whether each input replaces a value with one of its own, instead of adding to it."""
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
        is_toggle = self._may_toggle(steps) and self._record.may_repeat(inputs)
        is_overtaken = any(index in self._letters.retried for index in inputs)
        return _Reading("lacks" if lacking and is_ordered and not is_toggle and not is_overtaken else "either", lacking)

    def _may_toggle(self, steps: Sequence[Step]) -> bool:
        """Return whether a field returns to an earlier value, which its inputs do not contain."""
        return len({step.after for step in steps}) < len(steps) and not self._is_overwritten(steps)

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
        if self._may_name_instance(change):
            return change.unknown("it may name the instance")
        if self._is_unfinished(change):
            return self._if_repeatable(change, "lost")
        if self._has_no_excuse(change):
            return self._if_repeatable(change, "wrong")
        if self._evidence.is_exactly_once and self._is_redelivered_total(change):
            return change.outcome("duplicated")
        return change.unknown("a redelivery, a retry, another order or another batch size may explain that")

    def _may_name_instance(self, change: Change) -> bool:
        is_unset = any(self._is_constant(change, path) for path in change.paths & change.actual.omitted)
        return "second-instance" in self._record.faults and (is_unset or not change.is_numeric)

    def _has_no_excuse(self, change: Change) -> bool:
        """Return whether the run had no redelivery and no error, and the inputs of a change have a fixed order."""
        owner = change.cell.owner
        return (
            not self._record.may_repeat(list(self._record.fed))
            and owner is not None
            and self._are_ordered(owner.inputs)
        )

    def _is_redelivered_total(self, change: Change) -> bool:
        """Return whether a shared row has computed numbers, such as a mean, and one of its inputs was redelivered."""
        is_copied = change.paths <= self._expectation.fields[change.cell.stream].copied
        is_redelivered = not self._record.redeliveries.keys().isdisjoint(self._expectation.inputs_of(change.cell))
        return change.is_numeric and self._is_state(change.cell) and not is_copied and is_redelivered

    def _is_unfinished(self, change: Change) -> bool:
        """Return whether a row has the status or the gap that a stop left, unless a second run shows otherwise."""
        if self._record.has_errors or not has_rows(change.cell.place) or (self._repeat and not self._recurs(change)):
            return False
        last = self._expectation.inputs_of(change.cell)[-1]
        stop = next((snapshot for snapshot in self._record.snapshots if last in snapshot.fed), None)
        rows = self._expectation.cells(stop.effects).get(change.cell, ()) if stop else ()
        is_gap = all(self._is_constant(change, path) or change.actual.is_empty(path) for path in change.paths)
        return is_gap and any(not self._expectation.changes(change.cell, row, change.actual) for row in rows)

    def _if_repeatable(self, change: Change, result: Result) -> Outcome:
        if self._repeat is None:
            return change.unknown("the run was not repeated", needs="repeat")
        if self._recurs(change):
            return change.outcome(result, RECURS)
        return change.unknown("a second run did not show that again")

    def _recurs(self, change: Change) -> bool:
        return any(self._is_same(change, other) for other in self._repeat_changes)

    def _is_forgotten(self, change: Change) -> bool:
        """Return whether a restart alone changes a field. A topic whose records name no input may be a counter."""
        is_data = change.cell.owner is not None or self._is_state(change.cell)
        return is_data and any(self._is_same(change, other) for other in self._restart_changes)

    def _is_same(self, change: Change, other: Change) -> bool:
        """Return whether another run shows a change too. A rare random value of a constant must not count."""
        return change.cell.stream == other.cell.stream and any(
            not self._is_constant(change, path)
            or path in change.clean.omitted
            or (change.cell, change.values(path)) == (other.cell, other.values(path))
            for path in change.paths & other.paths
        )

    def _changes_in(self, record: RunRecord | None) -> list[Change]:
        differences = self._expectation.differences(record.effects) if record else ()
        return [change for found in differences for change in changes_of(self._expectation, found)]

    @cached_property
    def _changes(self) -> list[Change]:
        return self._changes_in(self._record)

    @cached_property
    def _repeat_changes(self) -> list[Change]:
        return self._changes_in(self._repeat)

    @cached_property
    def _restart_changes(self) -> list[Change]:
        """What a restart alone changes, if this run has had one."""
        return self._changes_in(self._evidence.steady_restart) if self._record.has_new_process else []

    @property
    def _lacks_restart_run(self) -> bool:
        return self._record.has_new_process and self._evidence.restart is None
