"""Give each difference between a run and the clean runs an outcome.

Each cell that differs from the clean runs is *explained* (a note), *not checked* (exit code 1 with `--strict`) or a
finding. A run *has errors* if the service got a rejected write, an outage, a failed request, a lost reply or an odd
record. A kill is no error. An input *may be repeated* if it was fetched twice, or if the run has errors.

Step 1 is in `dead_letters.py`, and step 4 in `values.py`. Within steps 2 to 5, the first matching rule applies. If a
cell lacks an effect or has a changed one, nothing explains that, and its inputs are not committed, the outcome is
`stuck` instead (`_if_committed`). `binary.py` adds to step 4 for data that is not text.

Step 2 sets aside the cells that prove nothing:

- `_judge_counter`: The effects name no input, and are not one for each input, while other effects do name the inputs.
  Outcome: not checked; explained if an error opens a new place. Example: `{"processed": 8}` is missing from `metrics`,
  beside the invoices.
- `_judge_odd`: The input has the key of an odd record. Outcome: explained. Example: a tombstone for `ana` deletes her
  row.

Step 3 judges missing effects:

- `_judge_absent`: The input has a dead letter. Outcome: explained. Example: `o-6` has no invoice, but is in
  `orders.dead`.
- `_leftovers`: A row remains that the inputs remove. Outcome: `lost`. Example: the reservation of `o-6` is still there.
- `_is_superseded`: Only earlier values of a running total are missing. Outcome: not checked. Example: the totals of
  `ana` are 5, 20 instead of 5, 12, 20.
- `_judge_missing`: Any other effect is missing. Outcome: `lost`. Example: `o-6` is committed, and has no invoice.

Any `lost` becomes not checked if another effect may account for it:

- `_doubt_about`: The input has a possible dead letter. Example: after an error, `o-6` has no invoice and its row says
  `on hold`.
- `_has_anonymous_letters`: An error has left as many effects without an ID as there are losses. Example: one invoice is
  missing, and `errors` has the record `timeout`.
- `_has_substitutes`: Other inputs have as many new effects in that place. Example: a retry moves an alert from `o-9` to
  `o-5`.
- `_depends_on_set_aside`: Few inputs have such an effect, and another input of the key was set aside. Example: the
  alert for `o-9` needs the amount of the dead letter `o-1`.

Step 5 judges additional effects:

- `_judge_repeated`: An effect occurs again. Outcome: a repeat. Example: `o-6` has two equal invoices.
- `_is_superseded`: A running total has a further value before its last one. Outcome: no repeat; not checked with
  `--exactly-once`. Example: the totals of `ana` are 5, 12, 20 instead of 5, 20.
- `_judge_additional`: Any other effect is new. Outcome: not checked, unless its input may be repeated. Then it is a
  repeat if only its numbers differ from the usual effect, and otherwise explained. Example: `o-6` is also in `skipped`.

A *repeat* is explained, or `duplicated` with `--exactly-once`.

Invariants:
- Every difference is explained, reported, or listed as not checked.
- An effect is `lost` or `wrong` only if its inputs are committed. Otherwise the service is `stuck`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Sized
from dataclasses import replace
from itertools import pairwise
from math import ceil

from blumfeld.checks.crash.verdict.binary import BinaryJudge, bytes_note
from blumfeld.checks.crash.verdict.content import Content, has_rows, number, place_name
from blumfeld.checks.crash.verdict.dead_letters import DeadLetters
from blumfeld.checks.crash.verdict.expectation import Cell, Difference
from blumfeld.checks.crash.verdict.outcome import KINDS, Evidence, Outcome, Result
from blumfeld.checks.crash.verdict.record import RunRecord
from blumfeld.checks.crash.verdict.values import Change, ValueJudge, changes_of


def judge(evidence: Evidence, record: RunRecord, repeat: RunRecord | None = None) -> list[Outcome]:
    """Return the outcomes of a run, or nothing if its effects equal the clean ones.

    If an outcome `needs` an experiment, run it and call this function again. The effects of inputs that were not fed
    yet are left out, so the record may be that of an unfinished run.

    Args:
        repeat: A second run of the same scenario.
    """
    outcomes = list(_Judge(evidence, record, repeat).outcomes())
    if record.grace_s is not None:
        outcomes.append(Outcome("no-exit"))
    return outcomes


def _outcome(result: Result, cell: Cell, effects: Sequence[Content], reason: str = "") -> Outcome:
    return Outcome(result, reason, cell.place, cell.owner.inputs if cell.owner else (), list(map(str, effects)))


class _Judge:
    def __init__(self, evidence: Evidence, record: RunRecord, repeat: RunRecord | None) -> None:
        self._evidence, self._expectation, self._record = evidence, evidence.expectation, record
        self._differences = list(self._expectation.differences(record.effects))
        self._letters = DeadLetters(evidence, record, self._differences)
        self._values = ValueJudge(evidence, record, self._letters, repeat)
        self._binary = BinaryJudge(evidence, record, self._letters, repeat)

    def outcomes(self) -> Iterator[Outcome]:
        outcomes: list[Outcome] = []
        for difference in self._differences:
            cell, inputs = difference.cell, self._expectation.inputs_of(difference.cell)
            if not all(index in self._record.fed for index in inputs):
                continue
            if self._expectation.is_counter(cell):
                outcomes.append(self._judge_counter(difference))
            elif self._is_odd(difference):
                outcomes.append(self._judge_odd(difference))
            else:
                outcomes += (self._if_committed(cell, outcome) for outcome in self._judge_absent(difference))
                outcomes += self._judge_additional(difference)
        outcomes += self._judge_bytes({o.place for o in outcomes if o.result in ("lost", "wrong", "stuck")})
        lost = [outcome for outcome in outcomes if outcome.result == "lost"]
        for outcome in outcomes:
            doubt = self._doubt_about(outcome, lost) if outcome.result == "lost" else None
            yield outcome if doubt is None else replace(outcome, result="undecided", reason=doubt)

    def _judge_bytes(self, faulty_places: set[str]) -> Iterator[Outcome]:
        for outcome in self._binary.outcomes(faulty_places):
            is_pending = outcome.result == "wrong" and not self._record.committed.issuperset(outcome.inputs)
            yield bytes_note(outcome.place) if is_pending else outcome

    # --- Effects that prove nothing ---

    def _judge_counter(self, difference: Difference) -> Outcome:
        cell, name = difference.cell, place_name(difference.cell.place)
        are_letters = self._record.has_errors or any(map(self._expectation.ownership.mentioned, difference.unexpected))
        if are_letters and not difference.clean:
            return _outcome("explained", cell, difference.unexpected, f"the service also wrote to {name}")
        if self._differs_only_in_bytes(difference):
            return bytes_note(cell.place)
        effects = [*difference.absent, *difference.unexpected, *difference.repeated]
        return _outcome("counter", cell, effects, f"effects in {name} that name no input differ after a fault")

    def _differs_only_in_bytes(self, difference: Difference) -> bool:
        """Return whether a cell lacks no effect, and binary parts may hold its changes and the IDs of its repeats."""
        changes = changes_of(self._expectation, difference)
        if not difference.clean or difference.shortage > 0 or any(c.paths - self._binary.paths(c) for c in changes):
            return False
        has_binary_values = any("value" in effect.binary_parts for effect in difference.clean)
        may_have_repeats = has_binary_values and not self._evidence.is_exactly_once
        return may_have_repeats or len(difference.actual) == len(difference.clean)

    def _is_odd(self, difference: Difference) -> bool:
        """Return whether odd records account for a cell. They explain only part of a row that other keys share."""
        inputs, excused = set(self._expectation.inputs_of(difference.cell)), self._record.excused
        is_updated_row = has_rows(difference.cell.place) and difference.absent and difference.shortage == 0
        return inputs <= excused if is_updated_row and difference.cell.owner else bool(inputs & excused)

    def _judge_odd(self, difference: Difference) -> Outcome:
        cell = difference.cell
        if difference.absent and not self._is_committed(cell):
            return _outcome("stuck", cell, difference.absent)
        excused = self._record.excused.intersection(self._expectation.inputs_of(cell))
        if difference.shortage > self._share(difference, excused):
            reason = "effects are missing, but they name no single input, so the odd record may account for them"
            return _outcome("undecided", cell, difference.absent, reason)
        return _outcome("explained", cell, difference.absent, "odd records changed the effects of their own keys")

    # --- Effects that the run lacks ---

    def _judge_absent(self, difference: Difference) -> Iterator[Outcome]:
        cell, inputs = difference.cell, self._expectation.inputs_of(difference.cell)
        letters, leftovers = self._letters.places(inputs), self._leftovers(difference)
        if not difference.absent and not leftovers:
            return
        if letters and (leftovers or not cell.is_shared or 0 < difference.shortage <= self._share(difference, letters)):
            reason = f"inputs went to {place_name(letters[0])} instead"
            yield replace(_outcome("explained", cell, difference.absent, reason), dead_letters=frozenset(letters))
        elif leftovers:
            yield replace(_outcome("lost", cell, ()), effects=[f"the removal of {row}" for row in leftovers])
        elif difference.shortage > 0:
            yield bytes_note(cell.place) if self._binary.is_misread(difference) else self._judge_missing(difference)
        else:
            yield from self._judge_changes(difference)

    def _share(self, difference: Difference, inputs: Sized) -> int:
        """Return how many of a cell's effects some of its inputs can account for."""
        return len(inputs) * ceil(len(difference.clean) / len(self._expectation.inputs_of(difference.cell)))

    def _leftovers(self, difference: Difference) -> list[Content]:
        """Return the rows that the inputs remove in a clean run."""
        if difference.absent or not has_rows(difference.cell.place):
            return []
        return [row for row in difference.unexpected if self._evidence.is_earlier_state(difference.cell, row)]

    def _judge_missing(self, difference: Difference) -> Outcome:
        cell, missing = difference.cell, difference.absent[: difference.shortage]
        if self._is_superseded(difference, difference.absent) and not self._was_overtaken(cell):
            reason = f"updates in {place_name(cell.place)} are missing, but the last value of their key is right"
            return _outcome("unknown", cell, missing, reason)
        if cell.owner is None and difference.unexpected and not has_rows(cell.place):
            reason = f"{place_name(cell.place)} has fewer and other records, but they name no input"
            return _outcome("undecided", cell, missing, reason)
        return _outcome("lost", cell, missing)

    def _is_superseded(self, difference: Difference, effects: Sequence[Content]) -> bool:
        """Return whether effects are only earlier values of a running total. Other batches skip or add such values."""
        cell, last = difference.cell, difference.clean[-1]
        ends = [last, *difference.actual[-1:]]
        if has_rows(cell.place) or not cell.is_shared or any(effect is end for effect in effects for end in ends):
            return False
        fields = self._expectation.fields.get(cell.stream)
        paths = {path for effect in effects for path in self._expectation.changes(cell, effect, last)}
        return bool(fields and any(self._is_running_total(cell, path) for path in paths - fields.copied))

    def _is_running_total(self, cell: Cell, path: str) -> bool:
        """Return whether a field moves in one direction for all keys, or always by a number from the key's inputs."""
        directions, is_from_inputs = set(), True
        for other, contents in self._expectation.clean.items():
            if other.stream == cell.stream:
                values = [value for c in contents if (value := number(c.fields.get(path, ""))) is not None]
                inputs = (self._expectation.inputs[index] for index in self._expectation.inputs_of(other))
                amounts = {abs(number(text) or 0) for content in inputs for text in content.fields.values()}
                directions |= {after > before for before, after in pairwise(values) if after != before}
                is_from_inputs &= all(abs(after - before) in amounts for before, after in pairwise(values))
        return len(directions) == 1 or (bool(directions) and is_from_inputs)

    def _was_overtaken(self, cell: Cell) -> bool:
        """Return whether the service was stopped with committed inputs of a cell, but none of its effects."""
        stops = (s for s in self._record.snapshots if not s.committed.isdisjoint(self._expectation.inputs_of(cell)))
        return any(cell not in self._expectation.cells(stop.effects) for stop in stops)

    def _judge_changes(self, difference: Difference) -> Iterator[Outcome]:
        cell, changes = difference.cell, list(changes_of(self._expectation, difference))
        is_series = cell.is_shared and not has_rows(cell.place) and cell.stream not in self._expectation.tables
        if not is_series or difference.shortage == 0:
            yield from (outcome for change in changes for outcome in self._judge_change(change))
            return
        # Additional updates shift the others, so only the last ones correspond.
        last = difference.clean[-1]
        paths = frozenset(self._expectation.changes(cell, last, difference.actual[-1]))
        yield from self._judge_change(Change(cell, last, difference.actual[-1], paths) if paths else changes[0])

    def _judge_change(self, change: Change) -> Iterator[Outcome]:
        """Judge the text and the binary parts of a change separately, so that neither casts doubt on the other."""
        binary = replace(change, paths=self._binary.paths(change))
        if text_paths := change.paths - binary.paths:
            yield (outcome := self._values.judge(replace(change, paths=text_paths)))
            if outcome.result in KINDS:
                return
        if binary.paths:
            yield self._binary.review(binary, self._values.judge(binary))

    def _is_committed(self, cell: Cell) -> bool:
        """Return whether the inputs of a cell are committed, apart from those that no clean run commits."""
        inputs = set(self._expectation.inputs_of(cell))
        return (inputs & self._evidence.clean[0].committed or inputs) <= self._record.committed

    def _if_committed(self, cell: Cell, outcome: Outcome) -> Outcome:
        """Return the outcome, unless the service has not finished its inputs."""
        if outcome.result in ("explained", "duplicated") and not outcome.needs:
            return outcome
        is_ever_committed = not self._evidence.clean[0].committed.isdisjoint(self._expectation.inputs_of(cell))
        is_behind = not self._is_committed(cell) and (is_ever_committed or outcome.result == "lost")
        usual_places = {clean.place for clean in self._expectation.clean}
        if is_behind or self._record.backlog & usual_places:
            return replace(outcome, result="stuck", reason="", inputs=self._expectation.inputs_of(cell), needs=None)
        if self._record.backlog:
            reason = f"effects are missing, but records still wait in {min(self._record.backlog)}; raise --timeout"
            return replace(outcome, result="undecided", reason=reason, needs=None)
        return outcome

    # --- Other effects that may account for a loss ---

    def _doubt_about(self, outcome: Outcome, lost: Sequence[Outcome]) -> str | None:
        """Return why other effects of the run may account for a loss, or None."""
        letters, alike = self._letters, [other for other in lost if other.place == outcome.place]
        if places := [letters.possible[index] for index in outcome.inputs if index in letters.possible]:
            name = place_name(places[0])
            return f"effects are missing, but {name} has other effects for their inputs, which may record an error"
        if self._has_anonymous_letters(alike):
            name = place_name(letters.anonymous.most_common(1)[0][0])
            return f"effects are missing, but {name} may hold their dead letters, which name no input"
        if self._has_substitutes(alike):
            return f"effects are missing in {place_name(outcome.place)}, but others took their place"
        if self._depends_on_set_aside(outcome):
            return "effects are missing, but they may depend on another input of their key that was set aside"
        return None

    def _has_anonymous_letters(self, lost: Sequence[Outcome]) -> bool:
        """Return whether an error has left an effect that names no input for each lost input and each odd record."""
        lost_count = len({tuple(o.inputs) for o in lost if o.inputs}) or sum(len(o.effects) for o in lost)
        odd_count = sum(fed.index is None for fed in self._record.inputs)
        return self._record.has_errors and self._letters.anonymous.total() >= lost_count + odd_count

    def _has_substitutes(self, lost: Sequence[Outcome]) -> bool:
        """Return whether the place of some losses has as many effects for inputs that usually have none there."""
        new = [found for found in self._differences if found.cell.place == lost[0].place and not found.clean]
        if self._record.has_errors:
            new = [f for f in new if f.cell.owner and self._record.excused.isdisjoint(f.cell.owner.inputs)]
        return sum(len(found.unexpected) - len(self._leftovers(found)) for found in new) >= len(lost)

    def _depends_on_set_aside(self, lost: Outcome) -> bool:
        """Return whether few inputs have such an effect, as for alerts, and another one of its key was set aside."""
        inputs, letters = self._expectation.inputs, self._letters
        keys = {inputs[index].key for index in (*letters.certain, *letters.retried) if index not in lost.inputs}
        cells = (cell for cell in self._expectation.clean if cell.place == lost.place)
        is_selective = sum(len(self._expectation.inputs_of(cell)) for cell in cells) <= len(inputs) / 2
        return is_selective and any(inputs[index].key in keys for index in lost.inputs)

    # --- Effects that the run has in addition ---

    def _judge_repeated(self, difference: Difference) -> Outcome:
        cell, effects = difference.cell, difference.repeated
        if not self._evidence.is_exactly_once:
            return _outcome("explained", cell, effects, "effects were repeated, which at-least-once delivery allows")
        if cell.owner is not None or len(difference.clean) >= len(self._record.fed):
            return _outcome("duplicated", cell, effects)
        return _outcome("unknown", cell, effects, f"effects in {place_name(cell.place)} repeat, but name no input")

    def _judge_additional(self, difference: Difference) -> Iterator[Outcome]:
        cell, name = difference.cell, place_name(difference.cell.place)
        may_repeat = self._record.may_repeat(self._expectation.inputs_of(cell))
        is_misread = len(difference.actual) == len(difference.clean) and self._binary.is_misread(difference)
        if difference.repeated and not is_misread:
            yield self._judge_repeated(difference)
        if difference.absent or self._leftovers(difference):
            return
        for content in difference.unexpected:
            if difference.clean:
                clean = self._expectation.nearest(cell, content, difference.clean)
                change = Change(cell, clean, content, frozenset(self._expectation.changes(cell, clean, content)))
                is_interim = self._is_superseded(difference, [content])
                if change.is_numeric and may_repeat and not self._record.excused and not is_interim:
                    yield self._values.repetition(change)
                    continue
                if change.paths == self._binary.paths(change) and not (may_repeat or self._evidence.is_exactly_once):
                    yield bytes_note(cell.place)
                    continue
            unknown = _outcome("unknown", cell, [content], f"{name} has effects that no clean run had")
            if has_rows(cell.place) and cell.is_shared and not difference.clean and self._evidence.history is None:
                yield self._if_committed(cell, replace(unknown, needs="stepwise"))
            elif may_repeat and not (self._evidence.is_exactly_once and difference.clean):
                yield _outcome("explained", cell, [content], f"a redelivery or an error added effects in {name}")
            else:
                yield unknown
