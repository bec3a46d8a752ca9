"""One simulated host: an address, a clock, a disk, and at most one process.

Owns what outlives a process. `kill` ends the process alone: the disk keeps everything that was written, and the kernel
closes its connections. `cut_power` ends all at once: the disk forgets what was not flushed, and nobody is told.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.env.entropy import SeededEntropy
from blumfeld.env.environment import Env
from blumfeld.env.net import RealNetwork
from blumfeld.testing.simulation.clock import SimulatedClock
from blumfeld.testing.simulation.disk import SimulatedDisk
from blumfeld.testing.simulation.loop import SimulatedLoop
from blumfeld.testing.simulation.names import SimulatedNames
from blumfeld.testing.simulation.running import Running
from blumfeld.testing.simulation.threads import SimulatedThreads

if TYPE_CHECKING:
    from blumfeld.testing.simulation.server import SimulatedServer
    from blumfeld.testing.simulation.universe import Universe

T = TypeVar("T")

FIRST_EPHEMERAL_PORT = 40_000


class Host:
    """A machine. Made by `Universe.host`."""

    def __init__(self, universe: Universe, name: str, number: int) -> None:
        self.universe = universe
        self.name = name
        self.number = number
        self.address = f"10.0.{number >> 8}.{number & 0xFF}"
        self.clock = SimulatedClock(universe)
        self.disk = SimulatedDisk(self, universe.random.getrandbits(32))
        self.listening: dict[int, SimulatedServer] = {}
        self.is_on = True
        self.loop: SimulatedLoop | None = None
        """The event loop of the process that runs here."""
        self.after_turn: Callable[[], None] | None = None
        """Called after each iteration of the host's event loop, for example to check invariants."""
        self._last_port = FIRST_EPHEMERAL_PORT

    def next_port(self) -> int:
        """A port for an outgoing connection, or for a listener that takes any."""
        self._last_port += 1
        return self._last_port

    # --- the process --------------------------------------------------------------------------------------------

    def begin(self) -> SimulatedLoop:
        """The event loop of the process that runs; a new process where there is none."""
        if self.loop is None:
            self.loop = SimulatedLoop(self)  # type: ignore[abstract]  # what is left out raises NotImplementedError
            if not self.is_on:
                self.is_on = True
                self.universe.network.host_is_on(self)
        return self.loop

    def run(self, main: Coroutine[Any, Any, T]) -> Running[T]:
        """Run a coroutine in the host's process, which begins where there is none."""
        loop = self.begin()
        return Running(loop, loop.create_task(main))

    def env(self) -> Env:
        """The doors to this world for the process that runs."""
        loop = self.begin()
        network = RealNetwork()
        network.names = SimulatedNames(self)
        entropy = SeededEntropy(self.universe.random.getrandbits(64))
        return Env(self.clock, entropy, self.disk, network, SimulatedThreads(loop))

    def kill(self) -> None:
        """End the process at once (SIGKILL)."""
        loop = self._end()
        if loop is not None:
            for transport in list(loop.transports):
                transport.closed_by_kernel()
            self.disk.kill()

    def cut_power(self) -> None:
        """The host is gone, with all that was not flushed, until a process begins again."""
        loop = self._end()
        if loop is not None:
            for transport in list(loop.transports):
                transport.vanish()
        self.is_on = False
        self.disk.crash()

    def _end(self) -> SimulatedLoop | None:
        loop, self.loop = self.loop, None
        if loop is not None:
            self.universe.abandon(loop)
            loop.end()
            self.listening.clear()
        return loop

    def pause(self) -> None:
        """Stop the process (SIGSTOP): its kernel goes on."""
        self.begin().pause()

    def resume(self) -> None:
        """Let a paused process go on."""
        if self.loop is not None:
            self.loop.resume()
