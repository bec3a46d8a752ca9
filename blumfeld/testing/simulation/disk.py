"""A host's simulated disk: a `FaultyDisk` whose operations take simulated time.

An operation blocks its caller, whether that is the event loop or a thread.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from blumfeld.env.faulty_disk import FaultyDisk, PowerCut

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.testing.simulation.host import Host

SYNC_S = 0.002
"""The maximum duration of a flush on a healthy disk."""


class SimulatedDisk(FaultyDisk):
    """The in-memory disk of a simulated host, whose operations take simulated time and can fail."""

    def __init__(self, host: Host, seed: int) -> None:
        super().__init__(seed, clock=host.clock)
        self._host = host
        self._universe = host.universe
        self.sync_s = SYNC_S
        """The maximum duration of a flush."""
        self.call_s = 0.0
        """The maximum duration of any operation other than a flush."""

    @contextmanager
    def instant_flushes(self) -> Iterator[None]:
        """Let flushes take no time within the context, because the caller has already waited for them."""
        sync_s, self.sync_s = self.sync_s, 0.0
        try:
            yield
        finally:
            self.sync_s = sync_s

    def check(self, operation: str, path: str) -> bool:
        universe = self._universe
        limit_s = self.sync_s if operation in ("sync", "sync_directory") else self.call_s
        if limit_s:
            universe.spent += limit_s * universe.random.random()
        try:
            return super().check(operation, path)
        except PowerCut:
            if self._host.loop is not None:
                universe.log(f"loses power during {operation} of {path}", who=self._host.name)
                self._host.cut_power()
            raise
