"""A simulated host, with an address, a clock, a disk and at most one process.

`kill` ends only the process: the disk keeps all writes, and the kernel closes the connections. `cut_power` stops the
whole host: unflushed writes may be lost, and peers are not notified.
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
from blumfeld.testing.simulation.running import RemoteTask
from blumfeld.testing.simulation.threads import SimulatedThreads

if TYPE_CHECKING:
    from blumfeld.testing.simulation.server import SimulatedServer
    from blumfeld.testing.simulation.universe import Universe

T = TypeVar("T")

FIRST_EPHEMERAL_PORT = 40_000


class Host:
    """A simulated machine, created by `Universe.host`.

    Attributes:
        name: The host name, which other hosts can resolve.
        address: The host's IPv4 address.
        clock: The host's clock. `clock.jump(seconds)` skews its wall clock.
        disk: The host's disk, which supports fault injection.
        is_on: Whether the host has power.
    """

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
        """The event loop of the running process, or None if no process is running."""
        self.after_turn: Callable[[], None] | None = None
        """Called after each iteration of the host's event loop, for example to check invariants."""
        self._dead_tasks: list[str] | None = None
        """On a service's host, a description of each task that ended with an exception that nothing retrieved."""
        self._last_port = FIRST_EPHEMERAL_PORT

    def next_port(self) -> int:
        """Allocate an ephemeral port for an outgoing connection or for a listener on port 0."""
        self._last_port += 1
        return self._last_port

    # --- The process ---

    def ensure_process(self) -> SimulatedLoop:
        """Return the event loop of the host's process.

        If necessary, the host is powered on and a process is started first.
        """
        if self.loop is None:
            self.loop = SimulatedLoop(self)  # type: ignore[abstract]  # the missing methods raise NotImplementedError
            self.universe.network._on_process_start(self)
            if not self.is_on:
                self.is_on = True
                self.universe.network.host_is_on(self)
        return self.loop

    def run(self, main: Coroutine[Any, Any, T]) -> RemoteTask[T]:
        """Run a coroutine in the host's process, starting a process if necessary.

        Args:
            main: The coroutine to run.

        Returns:
            A handle that any simulated process can await.
        """
        loop = self.ensure_process()
        return RemoteTask(loop, loop.create_task(main))

    def env(self) -> Env:
        """Return an `Env` with this host's simulated clock, randomness, disk, network and threads."""
        loop = self.ensure_process()
        network = RealNetwork()
        network.names = SimulatedNames(self)
        entropy = SeededEntropy(self.universe.random.getrandbits(64))
        return Env(self.clock, entropy, self.disk, network, SimulatedThreads(loop))

    def kill(self) -> None:
        """Kill the process immediately, as SIGKILL does. Its connections are closed and its writes survive."""
        loop = self._end()
        if loop is not None:
            for transport in list(loop.transports):
                transport.closed_by_kernel()
            self.disk.kill()

    def cut_power(self) -> None:
        """Simulate a power failure of the host.

        Unflushed writes may be lost, and peers are not notified. Starting a process on the host turns it on again.
        """
        loop = self._end()
        if loop is not None:
            for transport in list(loop.transports):
                transport.drop_silently()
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
        """Suspend the process, as SIGSTOP does. The host's kernel keeps accepting connections and data."""
        self.ensure_process().pause()

    def resume(self) -> None:
        """Continue a paused process."""
        if self.loop is not None:
            self.loop.resume()

    # Earlier name, kept for compatibility.
    begin = ensure_process
