"""Fails a simulation if one turn of a node's event loop waits for too many fsyncs."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from tests.sim.universe.history import Violation

if TYPE_CHECKING:
    from blumfeld.testing.simulation.host import Host

MAX_SYNCS_PER_TURN = 40
"""Enough for the work on a few logs. `test_slow_syncs.py` has more partitions than this on every broker."""


class SyncLimit:
    """Counts the syncs on the event loop of a host. A violation propagates out of `Universe.run`."""

    def __init__(self, host: Host) -> None:
        self.paths: list[str] = []
        """Every path that was synced on the event loop."""
        self._turn_start = 0
        self._host = host
        self._check_call, host.disk.check = host.disk.check, self._on_call
        self._after_turn, host.after_turn = host.after_turn, self._on_turn

    def _on_call(self, operation: str, path: str) -> bool:
        if operation.startswith("sync") and asyncio._get_running_loop() is not None:  # Worker threads have no loop.
            self.paths.append(path)
        return self._check_call(operation, path)

    def _on_turn(self) -> None:
        paths, self._turn_start = self.paths[self._turn_start :], len(self.paths)
        if len(paths) > MAX_SYNCS_PER_TURN:
            raise Violation(f"{self._host.name} synced {len(paths)} times in one turn of its event loop: {paths[:5]}")
        if self._after_turn is not None:
            self._after_turn()
