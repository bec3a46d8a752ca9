"""What each input does to a field, as the stepwise clean run has shown, and which inputs explain another value.

The direction of a change proves nothing, because a repeated debit lowers a total as a lost credit does. A total is
therefore explained only by steps whose amounts add up to the difference exactly.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import groupby, pairwise
from typing import Final

from blumfeld.checks.crash.verdict.content import EMPTY, Content, has_rows, number
from blumfeld.checks.crash.verdict.expectation import Cell, Expectation, Stream
from blumfeld.checks.crash.verdict.record import RunRecord, Snapshot

TOLERANCE: Final = Decimal("1e-6")
"""The error that sums of floating-point numbers may have."""
MAX_SUMS: Final = 50_000
RESTART_SHARES: Final = (1 / 2, 3 / 4)
"""The shares of the inputs after which the restart run restarts the service."""


class TooManySums(Exception):
    """The search for a combination of steps has reached its limit."""


@dataclass(frozen=True, slots=True)
class Step:
    """A change of one field, with the inputs that caused it."""

    inputs: frozenset[int]
    before: str
    after: str

    @property
    def amount(self) -> Decimal | None:
        """The number that the step adds, or None if the field holds text."""
        before, after = Decimal(0) if self.before in EMPTY else number(self.before), number(self.after)
        return None if before is None or after is None else after - before


class History:
    """The cells after each step of the stepwise run."""

    def __init__(self, expectation: Expectation, stepwise: RunRecord) -> None:
        self._expectation = expectation
        self._by_key: dict[object, list[tuple[int, Cell]]] = defaultdict(list)
        for index, cell in sorted((c.owner.inputs[-1], c) for c in expectation.clean if c.owner):
            self._by_key[cell.stream, expectation.inputs[index].key].append((index, cell))
        snapshots = [*stepwise.snapshots, Snapshot(stepwise.effects, frozenset(stepwise.fed))]
        self._states = [(snapshot.fed, expectation.cells(snapshot.effects)) for snapshot in snapshots]

    def versions(self, cell: Cell) -> list[Content]:
        """Return the effects that a cell has held after any step."""
        return [effect for _, cells in self._states for effect in cells.get(cell, ())]

    def values_in_turn(self, stream: Stream, path: str) -> list[str]:
        """Return the values that the steps write to a field. Steps in a row that write the same value count once."""
        states = (
            Counter(c.fields.get(path, "") for cell in cells if cell.stream == stream for c in cells[cell])
            for cells in (self._expectation.idle, *(cells for _, cells in self._states))
        )
        written = (value for before, after in pairwise(states) for value in after - before if value not in EMPTY)
        return [value for value, _ in groupby(written)]

    def steps(self, cell: Cell, effect: Content, path: str) -> list[Step]:
        """Return the steps that lead to a field of a clean effect."""
        owners = frozenset(self._expectation.inputs_of(cell))
        steps, earlier = [], frozenset[int]()
        before = self._value(cell, effect, path, self._expectation.idle.get(cell, []))
        for fed, cells in self._states:
            after, new = self._value(cell, effect, path, cells.get(cell, [])), fed - earlier
            if after != before:  # an effect that comes late falls into the step of another owner
                steps.append(Step(new & owners or new | (fed & owners), before, after))
            before, earlier = after, fed
        return steps

    def running_steps(self, cell: Cell, effect: Content, path: str) -> list[Step]:
        """Return the steps of a running total: the same field in the effects of the earlier inputs with this key."""
        inputs, last = self._expectation.inputs, self._expectation.inputs_of(cell)[-1]
        steps, before = [], ""
        for index, other in self._by_key[cell.stream, inputs[last].key]:
            if index <= last:
                after = self._expectation.nearest(cell, effect, self._expectation.clean[other]).fields.get(path, "")
                steps.append(Step(frozenset([index]), before, after))
                before = after
        return steps

    def _value(self, cell: Cell, effect: Content, path: str, contents: Sequence[Content]) -> str:
        """Return a field of the version of `effect` among a cell's contents."""
        expectation = self._expectation
        versions = [content for content in contents if path in content.fields]
        if has_rows(cell.place) or cell.stream in expectation.tables or not cell.is_shared:
            versions = [c for c in versions if expectation.nearest(cell, c, expectation.clean[cell]) is effect]
        return expectation.compared(cell, versions[-1]).get(path, "") if versions else ""


def find_factors(target: Decimal, amounts: Sequence[Decimal], choices: Sequence[Sequence[int]]) -> list[int] | None:
    """Return one of its choices for each amount so that the products add up to `target`, or None if none do.

    Raises:
        TooManySums: The answer is unknown.
    """
    products = [
        {amount * factor: factor for factor in factors} for amount, factors in zip(amounts, choices, strict=True)
    ]
    lowest, highest = sum(map(min, products)) - TOLERANCE, sum(map(max, products)) + TOLERANCE
    remainders: dict[Decimal, list[int]] = {target: []}
    for options in products:
        lowest, highest = lowest - min(options), highest - max(options)
        remainders = {
            remainder - product: [*factors, factor]
            for remainder, factors in remainders.items()
            for product, factor in options.items()
            if lowest <= remainder - product <= highest
        }
        if len(remainders) > MAX_SUMS:
            raise TooManySums
    return next((factors for remainder, factors in remainders.items() if abs(remainder) <= TOLERANCE), None)
