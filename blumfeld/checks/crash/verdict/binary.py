"""Judge the keys, values, headers, HTTP bodies and probe lines that are neither text nor decoded by a schema.

The other rules see such a *part* as text, which lacks its control bytes and invalid UTF-8. That is enough to count
records, and to compare their readable words. This module compares the bytes, and reviews what the text has suggested.

Bytes have no fields, so nothing shows which of them hold a time or a count of attempts. They are `wrong` in two cases,
which `values.py` has for text too, and any other change gets a note:

- `_is_forgotten`: The restart run changes the same part. Example: the counts of `ana` are 1, 1, 2 instead of 1, 2, 3.
- `_has_no_excuse`: The run has no redelivery, no error and no second instance, and a second run changes the same cell.

These changes are no evidence, because they would pass as text:

- `_find_mask`: The bytes differ between the clean runs, or lie between or near such bytes. Example: a UUID.
- `_unless_clock`: No later run has the clean bytes. Example: the clean runs shared a minute, which has since ended.
- `_counts_starts`: A byte rises to a new value at each restart. Example: an epoch.
- `_is_serial`: A byte numbers the records.
- `may_count`: A byte rises from about zero, but not in the restart run. Example: the seconds that a write took.
- `is_equivalent`: The bytes are in another order, as the entries of a map can be, or a double is rounded differently.

`masked_totals.py` finds a total that a restart resets even if the mask hides it.

Invariant: a changed binary part is a finding or a note, and is never listed as not checked.
"""

from __future__ import annotations

import struct
import zlib
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, cached_property
from itertools import pairwise
from typing import Final

from blumfeld.checks.crash.verdict.content import Content, is_inside, place_name
from blumfeld.checks.crash.verdict.dead_letters import DeadLetters
from blumfeld.checks.crash.verdict.expectation import Cell, Cells, Difference, Stream
from blumfeld.checks.crash.verdict.fields import MIN_ROW_NUMBERS, is_selected
from blumfeld.checks.crash.verdict.history import TOLERANCE
from blumfeld.checks.crash.verdict.masked_totals import MaskedTotals
from blumfeld.checks.crash.verdict.misread_ids import reassign
from blumfeld.checks.crash.verdict.outcome import KINDS, Evidence, Experiment, Outcome
from blumfeld.checks.crash.verdict.ownership import MIN_EMBEDDED_LENGTH
from blumfeld.checks.crash.verdict.record import RunRecord
from blumfeld.checks.crash.verdict.values import FORGOTTEN, RECURS, Change

MAX_SHOWN_BYTES: Final = 8
MAX_INFLATED_BYTES: Final = 64 << 10
MASK_MARGIN: Final = 3
"""The number of bytes on each side of varying ones that may be the higher digits of the same number."""
_GZIP_OR_ZLIB: Final = zlib.MAX_WBITS | 32
_DOUBLES: Final = struct.Struct(">d"), struct.Struct("<d")
_MAX_AMOUNT: Final = 1e12
_ZIGZAG_ONE: Final = 2
"""The number 1 as Avro writes it."""
_TAGGED_BYTE_SIZE: Final = 2
"""The size of a small number that Protobuf omits while it is 0."""


@dataclass(frozen=True)
class _Mask:
    """The numbers of bytes at the start and at the end of a varying part that are equal in all clean runs."""

    head: int
    tail: int

    def apply(self, data: bytes, margin: int) -> bytes:
        """Replace the other bytes and a margin with zeros."""
        head, tail = max(self.head - margin, 0), max(self.tail - margin, 0)
        hidden = max(len(data) - head - tail, 0)
        return data[:head] + bytes(hidden) + data[head + hidden :]

    def covers(self, clean: bytes, actual: bytes) -> bool:
        """Return whether only the varying bytes differ, or the zeros into which their number can grow."""
        head, tail = clean[: self.head], clean[max(len(clean) - self.tail, 0) :]
        return actual.startswith(head.rstrip(b"\0")) and actual.endswith(tail.lstrip(b"\0"))


@dataclass(frozen=True)
class _Edit:
    """The clean and the actual bytes of one part of `effect`."""

    cell: Cell
    effect: Content
    clean: bytes
    actual: bytes

    @cached_property
    def start(self) -> int:
        """The position of the first byte that differs."""
        return _common_length(self.clean, self.actual)

    @cached_property
    def replaced(self) -> tuple[bytes, bytes]:
        """The clean and the actual bytes without their common start and end."""
        old, new = self.clean[self.start :], self.actual[self.start :]
        tail = _common_length(old[::-1], new[::-1])
        return old[: len(old) - tail], new[: len(new) - tail]

    @property
    def rises(self) -> bool:
        """Whether the only difference may be a small number that has grown."""
        old, new = self.replaced
        return len(old) <= 1 and len(new) <= _TAGGED_BYTE_SIZE and old < new

    @property
    def may_count(self) -> bool:
        """Whether that number was 0 or 1, as a count of attempts or a duration is."""
        old = self.replaced[0]
        return self.rises and (int.from_bytes(old) <= _ZIGZAG_ONE or old in (b"0", b"1"))

    @cached_property
    def is_equivalent(self) -> bool:
        if len(self.clean) != len(self.actual):
            return False
        old, new = self.replaced
        doubles = (
            (double.unpack_from(self.clean, at)[0], double.unpack_from(self.actual, at)[0])
            for double in _DOUBLES
            for at in range(max(self.start + len(old) - double.size, 0), self.start + 1)
            if at + double.size <= len(self.clean)
        )
        is_rounding = any(abs(a - b) <= float(TOLERANCE) < abs(a) < _MAX_AMOUNT for a, b in doubles)
        return is_rounding or sorted(old) == sorted(new)

    def wrong(self, part: str, reason: str) -> Outcome:
        """Return the finding. It shows a short part whole, and otherwise the first bytes that differ."""
        pair = self.clean, self.actual
        if max(map(len, pair)) > MAX_SHOWN_BYTES:
            part, pair = f"{part} at byte {self.start}", self.replaced
        clean, actual = (f"0x{data[:MAX_SHOWN_BYTES].hex()}" if data else "empty" for data in pair)
        effect = f"{part} should be {clean}, not {actual}, in {self.effect}"
        return Outcome("wrong", reason, self.cell.place, self.cell.owner.inputs if self.cell.owner else (), [effect])


def bytes_note(place: str, needs: Experiment | None = None) -> Outcome:
    """Return the outcome of changed bytes that prove nothing, or nothing without an experiment."""
    reason = f"binary data in {place_name(place)} changed; without a schema, a time or a retry looks like a wrong value"
    return Outcome("explained", reason, place, needs=needs)


class BinaryJudge:
    """The rules for the binary parts of one run. `repeat` is a second run of the same scenario."""

    def __init__(self, evidence: Evidence, record: RunRecord, letters: DeadLetters, repeat: RunRecord | None) -> None:
        self._evidence, self._record, self._letters, self._repeat = evidence, record, letters, repeat
        self._expectation = evidence.expectation
        self._mask = cache(self._find_mask)
        self._restart_edits = cache(lambda stream, part: self._edits(self._restart_cells, stream, part))
        self._margin_edits = cache(lambda stream, part: self._edits(self._restart_cells, stream, part, margin=0))
        self._repeat_edits = cache(lambda stream, part: self._edits(self._repeat_cells, stream, part))

    # --- Changes that the text shows ---

    def paths(self, change: Change) -> frozenset[str]:
        """Return the changed fields that lie in a binary part."""
        parts = self._parts(change)
        return frozenset(path for path in change.paths if is_inside(path, parts))

    def review(self, change: Change, outcome: Outcome) -> Outcome:
        """Return the outcome that the text of binary parts has got, or a note if it proves nothing."""
        reviewed = self._review(change, outcome)
        return replace(reviewed, inputs=outcome.inputs, effects=outcome.effects)

    def _review(self, change: Change, outcome: Outcome) -> Outcome:
        cell, parts = change.cell, self._parts(change)
        if outcome.result not in KINDS:
            return outcome if outcome.result == "explained" else bytes_note(cell.place, outcome.needs)
        if all(self._is_masked(change, part) or self._counts_starts(cell.stream, part) for part in parts):
            return bytes_note(cell.place)
        edits = (_Edit(cell, change.actual, _bytes(change.clean, part), _bytes(change.actual, part)) for part in parts)
        if outcome.reason == RECURS and not change.is_numeric and all(edit.may_count for edit in edits):
            return bytes_note(cell.place)
        # One more control byte renumbers the words, and a word that is gone then looks like a lost update.
        is_shifted = not change.is_numeric and not self._evidence.is_earlier_state(cell, change.actual)
        if outcome.result == "lost" and is_shifted and not all(change.values(path)[1] for path in change.paths):
            return bytes_note(cell.place)
        return self._unless_clock(outcome, cell.stream, parts)

    def _is_masked(self, change: Change, part: str) -> bool:
        if self._may_be_misread(change.cell, part):
            return True
        mask = self._mask(change.cell.stream, part)
        return mask is not None and mask.covers(_bytes(change.clean, part), _bytes(change.actual, part))

    def is_misread(self, difference: Difference) -> bool:
        """Return whether a cell has enough effects, and varying bytes make an absent one read as a repeated one."""
        cell, repeated = difference.cell, difference.repeated
        fields = self._expectation.fields.get(cell.stream)
        if fields is None or len(difference.actual) < len(difference.clean):
            return False
        varying = fields.varying_parts
        return bool(varying) and all(
            any(all(is_inside(path, varying) for path in self._expectation.changes(cell, absent, r)) for r in repeated)
            for absent in difference.absent
        )

    def _parts(self, change: Change) -> list[str]:
        fields = self._expectation.fields.get(change.cell.stream)
        parts = change.actual.binary_parts.union(fields.binary_parts if fields else ())
        return [part for part in parts if any(is_inside(path, [part]) for path in change.paths)]

    # --- Changes of the bytes ---

    def outcomes(self, faulty_places: Collection[str]) -> Iterator[Outcome]:
        """Compare the bytes of a run that has all its inputs, except in places with missing or wrong effects."""
        if len(self._record.fed) < len(self._expectation.inputs):
            return
        for stream, fields in self._expectation.fields.items():
            for part in () if stream[0] in faulty_places else sorted(fields.binary_parts):
                yield from self._judge_part(stream, part)

    def _judge_part(self, stream: Stream, part: str) -> Iterator[Outcome]:
        place, fields = stream[0], self._expectation.fields[stream]
        paths = {path for effect in self._clean_effects(stream) for path in effect.fields if is_inside(path, [part])}
        if any(is_selected(path, fields.ignored) for path in (part, *paths)):
            return
        is_masked = any(is_inside(path, [part]) for path in fields.masked)
        if is_masked or part in fields.varying_parts:
            if part == "value" or not is_masked:  # the mask of a whole value hides more than one field
                reason = f"the bytes of {part} in {place_name(place)} that vary without a fault are not compared"
                yield Outcome("explained", reason, place)
            if self._mask(stream, part) is None:
                return
        outcomes = [self._judge_edit(edit, part) for edit in self._edits(self._cells, stream, part)]
        yield from outcomes
        if part in fields.varying_parts and not any(outcome.result in KINDS for outcome in outcomes):
            yield from self._judge_masked(stream, part)

    def _judge_masked(self, stream: Stream, part: str) -> list[Outcome]:
        if self._has_set_aside or not self._record.has_new_process:
            return []
        totals = MaskedTotals(self._evidence, self._record, stream, lambda effect: _bytes(effect, part))
        return [bytes_note(stream[0], needs)] if (needs := totals.needs()) else totals.outcomes(part)

    @property
    def _has_set_aside(self) -> bool:
        """Whether an odd record, a dead letter or a retry topic may have changed the results."""
        letters = self._letters
        return bool(self._record.excused or letters.certain or letters.retried or letters.anonymous.total())

    def _judge_edit(self, edit: _Edit, part: str) -> Outcome:
        cell, record = edit.cell, self._record
        if self._has_set_aside or not self._is_data(edit, part):
            return bytes_note(cell.place)
        if record.has_new_process and self._evidence.restart is None:
            return bytes_note(cell.place, "restart")
        is_forgotten = self._is_forgotten(edit, part)
        if self._counts_starts(cell.stream, part) or not (is_forgotten or self._has_no_excuse(edit)):
            return bytes_note(cell.place)
        if self._evidence.stepwise is None:
            return bytes_note(cell.place, "stepwise")
        if is_forgotten:
            return self._unless_clock(edit.wrong(part, FORGOTTEN), cell.stream, [part])
        if self._repeat is None:
            return bytes_note(cell.place, "repeat")
        if any(other.cell == cell for other in self._repeat_edits(cell.stream, part)):
            return self._unless_clock(edit.wrong(part, RECURS), cell.stream, [part])
        return bytes_note(cell.place)

    def _is_data(self, edit: _Edit, part: str) -> bool:
        """Return whether an edit may damage a result. One that names no input must repeat another result."""
        clean = [_bytes(effect, part) for effect in self._clean_effects(edit.cell.stream)]
        if self._may_be_misread(edit.cell, part):
            return False
        if edit.cell.owner is None:
            return edit.actual in clean and not self._expectation.is_counter(edit.cell)
        return not edit.is_equivalent and not _is_serial(edit, clean)

    def _may_be_misread(self, cell: Cell, part: str) -> bool:
        """Return whether varying bytes may have paired the effects of different inputs, which have no keys."""
        has_clear_id = cell.owner is not None and len(cell.owner.id) >= MIN_EMBEDDED_LENGTH
        has_key = any(effect.key for effect in self._clean_cells.get(cell, ()))
        return not (has_clear_id or has_key) and self._mask(cell.stream, part) is not None

    def _is_forgotten(self, edit: _Edit, part: str) -> bool:
        edits = [e for e in self._restart_edits(edit.cell.stream, part) if not e.is_equivalent]
        if len(edits) == 1:  # a duration can differ once by chance
            return edits[0].cell == edit.cell and not edits[0].may_count
        return bool(edits)

    def _counts_starts(self, stream: Stream, part: str) -> bool:
        # The text of a key shows an epoch even inside the margin of a timestamp.
        edits = self._restart_edits(stream, part) or self._margin_edits(stream, part)
        old, new = {edit.replaced[0] for edit in edits}, {edit.replaced[1] for edit in edits}
        return len(old) == 1 and len(new) > 1 and all(edit.rises for edit in edits)

    def _has_no_excuse(self, edit: _Edit) -> bool:
        record, owner = self._record, edit.cell.owner
        if owner is None or edit.may_count or "second-instance" in record.faults or record.may_repeat(list(record.fed)):
            return False
        return len({record.fed[index].partition for index in owner.inputs}) == 1

    def _unless_clock(self, finding: Outcome, stream: Stream, parts: Sequence[str]) -> Outcome:
        """Return a finding if the clean bytes were written again after its evidence. A clock does not return."""
        stepwise, restart = self._evidence.stepwise, self._evidence.restart
        proof = restart if restart and finding.reason == FORGOTTEN else self._record
        if stepwise and stepwise.ended_s >= proof.ended_s:  # it is a clean run, so it has masked what time changes
            return finding
        if proof is restart:
            return bytes_note(finding.place, "stepwise-again")
        if self._repeat is None:
            return bytes_note(finding.place, "repeat")
        clean, again = self._clean_cells, self._repeat_cells
        has_returned = any(_values(clean, stream, part) & _values(again, stream, part) for part in parts)
        return finding if has_returned else bytes_note(finding.place, "stepwise-again")

    # --- The bytes of each run ---

    def _edits(self, cells: Cells, stream: Stream, part: str, margin: int = MASK_MARGIN) -> list[_Edit]:
        """Pair the clean bytes that a run lacks with those that it has instead, from the end of each cell."""
        mask, edits = self._mask(stream, part), list[_Edit]()

        def read(effect: Content) -> bytes:
            return mask.apply(_bytes(effect, part), margin) if mask else _bytes(effect, part)

        for cell, clean in self._clean_cells.items():
            if cell.stream == stream and len(actual := cells.get(cell, [])) >= len(clean):
                pairs = zip(_surplus(clean, actual, read)[::-1], _surplus(actual, clean, read)[::-1], strict=False)
                edits += (_Edit(cell, new, read(old), read(new)) for old, new in pairs)
        if mask is None:
            return edits
        # Another length shifts the mask, and digits may belong to a row number that the text has masked.
        return [e for e in edits if len(e.clean) == len(e.actual) and not e.replaced[0].isdigit()]

    def _find_mask(self, stream: Stream, part: str) -> _Mask | None:
        """Return the mask of a part, or None if its bytes are equal in all clean runs."""
        fields = self._expectation.fields.get(stream)
        if fields is None or part not in fields.varying_parts:
            return None
        first, *others = (self._expectation.cells(run.effects) for run in self._expectation.runs)
        cells = ((first[cell], other.get(cell, ())) for other in others for cell in first if cell.stream == stream)
        pairs = [(_bytes(a, part), _bytes(b, part)) for effects in cells for a, b in zip(*effects, strict=False)]
        heads = [_common_length(a, b) for a, b in pairs if a != b]
        tails = [_common_length(a[::-1], b[::-1]) for a, b in pairs if a != b]
        return _Mask(min(heads), min(tails)) if heads else None

    def _cells_of(self, effects: Sequence[Content]) -> Cells:
        cells = self._expectation.cells(effects)
        reassign(self._expectation, cells)
        return cells

    def _clean_effects(self, stream: Stream) -> list[Content]:
        return [effect for cell, found in self._expectation.clean.items() if cell.stream == stream for effect in found]

    @cached_property
    def _clean_cells(self) -> Cells:
        """The cells of the last clean run. The stepwise run has the same order as the restart run."""
        return self._expectation.cells(self._expectation.runs[-1].effects)

    @cached_property
    def _cells(self) -> Cells:
        return self._cells_of(self._record.effects)

    @cached_property
    def _repeat_cells(self) -> Cells:
        return self._cells_of(self._repeat.effects if self._repeat else ())

    @cached_property
    def _restart_cells(self) -> Cells:
        restart = self._evidence.steady_restart
        return self._cells_of(restart.effects if restart and self._record.has_new_process else ())


def _bytes(effect: Content, part: str) -> bytes:
    """Return the bytes of a part. Compression would spread a change of one byte over many, so it is undone."""
    data, inflater = effect.undecoded.get(part, b""), zlib.decompressobj(_GZIP_OR_ZLIB)
    with suppress(zlib.error):
        inflated = inflater.decompress(data, MAX_INFLATED_BYTES)
        if inflater.eof and not inflater.unused_data:
            return inflated
    return data


def _values(cells: Cells, stream: Stream, part: str) -> set[tuple[Cell, bytes]]:
    effects = ((cell, effect) for cell in cells if cell.stream == stream for effect in cells[cell])
    return {(cell, data) for cell, effect in effects if (data := _bytes(effect, part))}


def _surplus(effects: Sequence[Content], others: Sequence[Content], read: Callable[[Content], bytes]) -> list[Content]:
    """Return the effects that remain when each of the others has cancelled one with the same bytes."""
    unmatched, surplus = Counter(map(read, others)), []
    for effect in effects:
        unmatched[data := read(effect)] -= 1
        if unmatched[data] < 0:
            surplus.append(effect)
    return surplus


def _is_serial(edit: _Edit, clean: Sequence[bytes]) -> bool:
    """Return whether the edited byte has consecutive values in the clean effects, counted from either of their ends."""
    for position in edit.start, edit.start - len(edit.clean):
        column = sorted(data[position] for data in clean if -len(data) <= position < len(data))
        steps = {after - before for before, after in pairwise(column)}
        if len(column) >= max(len(clean), MIN_ROW_NUMBERS) and steps in ({1}, {_ZIGZAG_ONE}):
            return len(edit.replaced[0]) == 1
    return False


def _common_length(one: bytes, other: bytes) -> int:
    return next((at for at, (a, b) in enumerate(zip(one, other, strict=False)) if a != b), min(len(one), len(other)))
