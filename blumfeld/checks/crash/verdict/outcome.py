"""The evidence for a verdict, and the outcome that each difference gets."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, Literal, get_args

from blumfeld.checks.crash.verdict.content import Content
from blumfeld.checks.crash.verdict.expectation import Cell, Expectation
from blumfeld.checks.crash.verdict.history import History
from blumfeld.checks.crash.verdict.record import RunRecord

Kind = Literal["lost", "wrong", "stuck", "no-exit", "duplicated"]
KINDS: Final[tuple[Kind, ...]] = get_args(Kind)
Experiment = Literal["stepwise", "stepwise-again", "restart", "repeat"]
"""A further run. `stepwise-again` replaces the stepwise run with a later one, which shows what time alone changes."""
Result = Kind | Literal["explained", "unknown", "undecided", "counter"]
"""A finding, an explained difference, or one that is not checked.

An `unknown` difference leaves the rest of the scenario checked. An `undecided` one concerns a missing effect, so the
scenario proves nothing. A `counter` names no input, and is listed under the clean runs.
"""


@dataclass(frozen=True)
class Evidence:
    """The runs without faults, and the user's options.

    Attributes:
        stepwise: A clean run that got one input at a time, with a snapshot after each.
        restart: The same with two restarts, each when all inputs so far were committed.
    """

    clean: Sequence[RunRecord]
    is_exactly_once: bool = False
    ignored_fields: Sequence[str] = ()
    stepwise: RunRecord | None = None
    restart: RunRecord | None = None

    @cached_property
    def expectation(self) -> Expectation:
        return Expectation([*self.clean, *filter(None, [self.stepwise])], self.ignored_fields)

    @cached_property
    def history(self) -> History | None:
        return History(self.expectation, self.stepwise) if self.stepwise else None

    @property
    def steady_restart(self) -> RunRecord | None:
        """The restart run, provided that it committed its inputs without any redelivery."""
        restart = self.restart
        is_steady = restart and not restart.redeliveries and restart.committed >= self.clean[0].committed
        return restart if is_steady else None

    def is_earlier_state(self, cell: Cell, effect: Content) -> bool:
        """Return whether an effect is as it was before any input, or as an earlier input left it."""
        versions = self.history.versions(cell) if self.history and cell.is_shared else ()
        expectation = self.expectation
        return expectation.is_initial(cell, effect) or any(not expectation.changes(cell, effect, v) for v in versions)


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a difference means.

    Attributes:
        reason: The explanation, or the reason why there is none.
        inputs: The inputs concerned.
        effects: The effects concerned, as text.
        needs: The experiment that could decide an outcome that is not checked, or a note about binary data.
        dead_letters: The places of the dead letters that explain the difference.
    """

    result: Result
    reason: str = ""
    place: str = ""
    inputs: Collection[int] = ()
    effects: Sequence[str] = ()
    needs: Experiment | None = None
    dead_letters: Collection[str] = ()
