"""Find a running total that a restart resets, among the bytes that `binary.py` masks.

The mask hides everything between two varying fields, such as the time and the checksum of a FIX message. A change
there proves nothing, because it can be an epoch, a duration, or a field that another one has shifted. Arithmetic does:

1. `_changed_slots`: A word or a byte is equal in all clean runs, depends on the input, and differs after a restart.
2. `_inputs_after_resets`: Each input adds as much to that number in the restart run as in a clean run, but after a
   restart it adds to the opening value. Example: the totals of `ana` are 11, 24, 15 instead of 11, 24, 39.

Such a total is `wrong`. A number that always starts again with the same value gets only a note, because a correct
service can do that with a sequence number. Example: 1, 2, 1 instead of 1, 2, 3. If both readings fit a slot, the
note applies.

Invariant: a finding needs one reading that explains the number in the effects of all inputs of both runs.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from functools import cached_property
from itertools import pairwise
from typing import Final, NamedTuple

from blumfeld.checks.crash.verdict.content import Content, place_name
from blumfeld.checks.crash.verdict.expectation import Stream
from blumfeld.checks.crash.verdict.history import RESTART_SHARES, TOLERANCE
from blumfeld.checks.crash.verdict.number_slots import Reader, Slot, slots
from blumfeld.checks.crash.verdict.outcome import Evidence, Experiment, Outcome
from blumfeld.checks.crash.verdict.ownership import Owner
from blumfeld.checks.crash.verdict.record import RunRecord
from blumfeld.checks.crash.verdict.values import FORGOTTEN

MIN_RESETS: Final = 2
"""The number of resets to 0 that prove a total. Another opening value needs one more, all from different values."""

_Numbers = Mapping[int, Decimal]
"""The number in the effect of each input."""
_Groups = Sequence[Sequence[int]]
"""The inputs of each total, in their order."""


class _Reset(NamedTuple):
    """A total before an input, and the value to which that input has added its amount instead."""

    before: Decimal
    opening: Decimal
    input: int


class _Fit(NamedTuple):
    """A reading that resets explain. A count starts again with the same value each time."""

    reader: Reader
    is_count: bool


class MaskedTotals:
    """The search in one binary part of a stream, for a run with a new process. `read` returns the part's bytes."""

    def __init__(self, evidence: Evidence, record: RunRecord, stream: Stream, read: Callable[[Content], bytes]) -> None:
        self._evidence, self._record, self._stream, self._read = evidence, record, stream, read
        self._clean = self._last_bytes(evidence.clean[0])
        self._suspects = self._changed_slots(record, self._steady_slots())

    def needs(self) -> Experiment | None:
        """Return the next run that could prove a reset."""
        if not self._suspects:
            return None
        if self._evidence.restart is None:
            return "restart"
        has_batches = self._after_restarts and not self._without_restarts
        return "stepwise" if has_batches and self._evidence.stepwise is None else None

    def outcomes(self, part: str) -> list[Outcome]:
        """Return the findings for the first total that is reset, or else a note if a count is."""
        restart, place = self._evidence.steady_restart, self._stream[0]
        if not self._suspects or restart is None or self._without_restarts.keys() != self._after_restarts.keys():
            return []
        groupings, notes = _groupings(restart, sorted(self._after_restarts)), []
        reason = f"a count in {place_name(place)} starts again after a restart, and is taken for a sequence number"
        for slot in self._changed_slots(restart, self._suspects):
            fits = list(self._fits(slot, groupings))
            if any(fit.is_count for fit in fits):
                notes = [Outcome("explained", reason, place)]
            elif fits:
                return list(self._findings(fits[0].reader, part))
        return notes

    def _fits(self, slot: Slot, groupings: Sequence[_Groups]) -> Iterator[_Fit]:
        for reader in slot.readers():
            if not any(self._may_fit(reader, groups) for groups in groupings):
                continue
            clean, actual = _numbers(reader, self._without_restarts), _numbers(reader, self._after_restarts)
            for groups in groupings if clean and actual else ():
                if inputs := _inputs_after_resets(clean, actual, groups):
                    yield _Fit(reader, is_count=_are_equal([actual[index] for index in inputs]))

    def _may_fit(self, reader: Reader, groups: _Groups) -> bool:
        """Reject most readings after a few inputs, because a shifted field changes hundreds of slots.

        The gap between the two runs starts at 0 and changes only at a reset. The last inputs follow the restarts.
        """
        group, gaps = max(groups, key=lambda inputs: inputs[-1]), list[Decimal]()
        for index in reversed(group):
            clean, actual = reader(self._without_restarts[index]), reader(self._after_restarts[index])
            if clean is None or actual is None:
                return False
            if not gaps or not _are_equal([gaps[-1], clean.number - actual.number]):
                gaps.append(clean.number - actual.number)
            if len(gaps) > len(RESTART_SHARES) + 1:
                return False
        return _are_equal([Decimal(0), gaps[-1]])

    @cached_property
    def _without_restarts(self) -> dict[int, bytes]:
        return self._bytes_by_input(self._evidence.expectation.runs[-1])

    @cached_property
    def _after_restarts(self) -> dict[int, bytes]:
        restart = self._evidence.steady_restart
        return self._bytes_by_input(restart) if restart else {}

    def _findings(self, reader: Reader, part: str) -> Iterator[Outcome]:
        for owner, (*_, effect) in self._effects(self._record).items():
            clean, actual = reader(self._clean.get(owner, b"")), reader(self._read(effect))
            if clean and actual and not _are_equal([clean.number, actual.number]):
                text = f"a total in {part} should be {clean.shown}, not {actual.shown}, in {effect}"
                yield Outcome("wrong", FORGOTTEN, effect.place, owner.inputs, [text])

    def _steady_slots(self) -> list[Slot]:
        """Return the slots that differ between the effects of a clean run, but not between the clean runs."""
        first, *others = self._evidence.expectation.runs
        parts = [self._read(effect) for effects in self._effects(first).values() for effect in effects]
        found = [
            slot
            for slot in slots(min(parts, key=len, default=b""))
            if any(slot.content(one) != slot.content(other) for one, other in pairwise(parts))
        ]
        varying = {slot for run in others for slot in self._changed_slots(run, found)}
        return [slot for slot in found if slot not in varying]

    def _changed_slots(self, run: RunRecord, candidates: Iterable[Slot]) -> list[Slot]:
        pairs = [(self._clean[owner], data) for owner, data in self._last_bytes(run).items() if owner in self._clean]
        return [slot for slot in candidates if any(slot.content(old) != slot.content(new) for old, new in pairs)]

    def _last_bytes(self, run: RunRecord) -> dict[Owner, bytes]:
        """Return the last bytes of each owner. The earlier ones can depend on the batches."""
        return {owner: self._read(effects[-1]) for owner, effects in self._effects(run).items()}

    def _bytes_by_input(self, run: RunRecord) -> dict[int, bytes]:
        """Return the last bytes of each input, or nothing if an owner's effects cannot be divided among its inputs."""
        found = dict[int, bytes]()
        for owner, effects in self._effects(run).items():
            share, rest = divmod(len(effects), len(owner.inputs))
            if rest:
                return {}
            found.update(zip(owner.inputs, map(self._read, effects[share - 1 :: share]), strict=True))
        return found

    def _effects(self, run: RunRecord) -> dict[Owner, list[Content]]:
        found, (place, column) = defaultdict(list), self._stream
        for effect in (effect for effect in run.effects if effect.place == place):
            owners = self._evidence.expectation.ownership.owners(effect)
            if owners and owners[0].column == column:
                found[owners[0]].append(effect)
        return found


def _numbers(reader: Reader, parts: Mapping[int, bytes]) -> _Numbers:
    """Return the number of each input, or nothing if one lacks it."""
    numbers = {index: reading.number for index, data in parts.items() if (reading := reader(data))}
    return numbers if len(numbers) == len(parts) else {}


def _groupings(run: RunRecord, inputs: Sequence[int]) -> list[_Groups]:
    """Return the ways in which inputs can share a total: all together, by partition, and by each of their fields."""
    groups = defaultdict[str, dict[Hashable, list[int]]](dict)
    for index in inputs:
        fed = run.fed[index]
        for name, value in ("all", None), ("partition", fed.partition), *fed.content.fields.items():
            groups[name].setdefault(value, []).append(index)
    return [list(found.values()) for found in groups.values() if sum(map(len, found.values())) == len(inputs)]


def _inputs_after_resets(clean: _Numbers, actual: _Numbers, groups: _Groups) -> list[int]:
    """Return the first input after each reset, or nothing unless resets to one opening value explain all numbers."""
    resets = list[_Reset]()
    for group in groups:
        steps = (_Reset(actual[a], actual[b] - (clean[b] - clean[a]), b) for a, b in pairwise(group))
        found = [step for step in steps if not _are_equal([step.before, step.opening])]
        if clean[group[0]] != actual[group[0]] or len(found) > len(RESTART_SHARES):
            return []
        resets += found
    openings = [reset.opening for reset in resets]
    if _are_equal([Decimal(0), *openings]):
        is_proven = len(resets) >= MIN_RESETS
    else:
        is_proven = _are_equal(openings) and len({reset.before for reset in resets}) > MIN_RESETS
    return [reset.input for reset in resets] if is_proven else []


def _are_equal(numbers: Sequence[Decimal]) -> bool:
    return all(abs(number - numbers[0]) <= TOLERANCE for number in numbers)
