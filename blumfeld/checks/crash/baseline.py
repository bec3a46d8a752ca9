"""What the user specified about a service, and what the clean runs have shown."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.checks.crash.broker import Partition
    from blumfeld.checks.crash.inputs import Input
    from blumfeld.checks.crash.verdict.expectation import Effect, Expectation


@dataclass(frozen=True, slots=True)
class Service:
    """The options that describe the service."""

    command: Sequence[str]
    probe: str | None
    reset: str | None
    is_exactly_once: bool
    timeout_s: float


@dataclass(slots=True)
class Baseline:
    """The behaviour of a service without faults. Inputs are given as indexes into `inputs`."""

    inputs: Sequence[Input]
    expectation: Expectation
    start_s: float = 0.0
    """The time from the start of the service to its first fetch."""
    gap_s: float = 0.0
    """The longest wait for the next effect."""
    commit_s: float = 0.0
    """The time from feeding all inputs to their last commit."""
    groups: set[str] = field(default_factory=set)
    """The groups that commit offsets of the input topics."""
    uncommitted: dict[Partition, int] = field(default_factory=dict)
    """The number of records at the end of each partition that the service does not commit, such as filtered ones."""
    has_transactions: bool = False
    ignores_sigterm: bool = False
    has_lost: bool = False
    """Whether a loss was already confirmed, so that later runs need not wait as long for missing effects."""
    tables: list[int] = field(default_factory=list)
    """The inputs of topics that have no effects of their own. They are fed before any fault."""
    main: list[int] = field(default_factory=list)
    """The inputs that meet the fault. The others follow it, so their effects show that redeliveries are complete."""
    effectful: list[int] = field(default_factory=list)

    def divide_inputs(self) -> None:
        """Choose `tables`, `main` and `effectful` from the expectation."""
        indexes = range(len(self.inputs))
        owners = {effect.owner for effect in self.expectation.caused if effect.owner is not None}
        self.effectful = sorted({index for owner in owners for index in owner.inputs}) or list(indexes)
        topics = {self.inputs[index].topic for index in self.effectful}
        self.tables = [index for index in indexes if self.inputs[index].topic not in topics]
        last = {self.inputs[index].partition: index for index in self.effectful}
        self.main = [index for index in indexes if index < last.get(self.inputs[index].partition, -1)]
        if set(self.main).isdisjoint(self.effectful):
            self.main = [index for index in indexes if index not in self.tables]

    def target(self, effects: Sequence[Effect]) -> tuple[int, Effect | None]:
        """Return an input from the middle of `main` that has one of the effects, with that effect if it is known."""
        owned = {effect.owner.inputs[-1]: effect for effect in effects if effect.owner is not None}
        candidates = [index for index in self.main if index in owned]
        candidates = candidates or [index for index in self.main if index in self.effectful]
        index = candidates[len(candidates) // 2]
        return index, owned.get(index)
