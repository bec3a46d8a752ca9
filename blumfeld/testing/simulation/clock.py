"""A host's simulated clocks. All hosts share the monotonic clock, but their wall clocks can differ and jump."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.testing.simulation.universe import Universe

EPOCH_MS = 1_700_000_000_000
"""The time that an accurate simulated wall clock shows when the simulation's monotonic clock reads 0."""


class SimulatedClock:
    """The wall clock and the monotonic clock of a simulated host.

    `offset_s` is the number of seconds by which the wall clock is ahead of the simulation's true time.
    """

    __slots__ = ("_universe", "offset_s")

    def __init__(self, universe: Universe) -> None:
        self._universe = universe
        self.offset_s = 0.0

    def time(self) -> float:
        """Return this host's wall clock time in Unix seconds, as `time.time` does."""
        universe = self._universe
        return EPOCH_MS / 1000 + universe.now + universe.spent + self.offset_s

    def time_ms(self) -> int:
        universe = self._universe
        return EPOCH_MS + int((universe.now + universe.spent + self.offset_s) * 1000)

    def monotonic(self) -> float:
        universe = self._universe
        return universe.now + universe.spent

    elapsed = monotonic

    def jump(self, seconds: float) -> None:
        """Move the wall clock forward by `seconds`, or backward if the value is negative."""
        self.offset_s += seconds
