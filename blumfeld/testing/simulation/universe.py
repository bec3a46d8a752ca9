"""The simulation's core: virtual time, seeded randomness and one ordered event queue for all hosts.

Virtual time jumps from one event to the next. An event is a scheduled callable, such as a loop iteration, a timer, the
arrival of a TCP segment or a thread's completion. This module has no knowledge of brokers.

Invariants:
- A run depends on its seed, never on real time, object addresses or real threads. Code that iterates over a set of
  strings also depends on PYTHONHASHSEED.
- The seed decides the order of events that are scheduled for the same instant.
- `fingerprint` hashes the events of a run, so two runs with the same seed have the same fingerprint.
"""

from __future__ import annotations

import asyncio
import gc
import hashlib
import logging
import sys
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import contextmanager
from heapq import heappop, heappush
from random import Random
from struct import Struct
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.env.running_loop import Running, swap_running
from blumfeld.testing.helpers.enums import accepts_enums
from blumfeld.testing.helpers.notices import note_each_test
from blumfeld.testing.simulation.clock import SimulatedClock
from blumfeld.testing.simulation.host import Host
from blumfeld.testing.simulation.logs import capture_logs
from blumfeld.testing.simulation.network import Network
from blumfeld.testing.simulation.stdlib_patches import StdlibPatches
from blumfeld.testing.simulation.teardown import dispose, unwind_all

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.testing.simulation.loop import SimulatedLoop

T = TypeVar("T")

START_TIME_S = 1_000.0
"""The initial value of the monotonic clock. It is not 0, because some code treats 0 as "never"."""
MAX_LOG_LINES = 400
"""The number of recent lines that the event log keeps."""
_event = Struct("<dI").pack


class Deadlock(Exception):
    """The simulation has no events left, but the main coroutine has not finished."""


class Universe:
    """A simulation: a set of hosts, the network between them and their shared virtual time.

    Args:
        seed: Determines every random choice in the simulation.
        log_level: The minimum level of the Blumfeld log messages that are added to the event log.

    Attributes:
        hosts: The hosts by name.
        network: The network, for cutting and slowing links.
        random: The seeded random number generator.
        now: The monotonic time of the current event, in seconds.
        events: The number of events processed so far.
    """

    def __init__(self, seed: int, *, log_level: int = logging.WARNING) -> None:
        self.seed = seed
        self.random = Random(f"universe {seed}")  # noqa: S311  deterministic by design
        self.now = START_TIME_S
        self.spent = 0.0
        """The simulated time that the running simulation event has used, for example in slow disk operations."""
        self.hosts: dict[str, Host] = {}
        self.network = Network(self)
        self.library = StdlibPatches(self)
        self.clock = SimulatedClock(self)
        """The simulation's wall-clock time, without any host's clock skew."""
        self.failures: list[str] = []
        """The unhandled exceptions of callbacks, and of tasks whose results were never retrieved."""
        self.events = 0
        self.current: SimulatedLoop | None = None
        """The event loop that is running now, if any."""
        self.trace: list[str] | None = None
        """If set to a list, receives a line for every event. Use it to find where two runs diverge."""
        self._queue: list[tuple[float, float, int, Callable[..., object], tuple[Any, ...]]] = []
        self._scheduled_count = 0
        self._numbers = 0
        self._hash = hashlib.blake2b(digest_size=8)
        self._event_log: deque[str] = deque(maxlen=MAX_LOG_LINES)
        self._abandoned: list[asyncio.Task[Any]] = []
        self._notes: list[str] = []
        """The notes about faults that tested nothing. `close` issues them, because a run captures log messages."""
        self._log_level = log_level
        self._is_closed = False
        self._is_disposed = False

    # --- Time ---

    @property
    def elapsed_s(self) -> float:
        """The simulated seconds since the simulation began."""
        return self.now + self.spent - START_TIME_S

    def after(self, delay_s: float, happens: Callable[..., object], *arguments: Any) -> None:
        """Schedule `happens(*arguments)` to run after `delay_s` simulated seconds."""
        self.at(self.now + self.spent + delay_s, happens, *arguments)

    def at(self, when: float, happens: Callable[..., object], *arguments: Any) -> None:
        """Schedule `happens(*arguments)` to run at the monotonic time `when`."""
        self._scheduled_count += 1
        heappush(self._queue, (when, self.random.random(), self._scheduled_count, happens, arguments))

    def next_number(self) -> int:
        """Return a new unique number, which simulated objects use as an ID.

        Unlike a memory address, the number is the same in every run with the same seed.
        """
        self._numbers += 1
        return self._numbers

    def record_event(self, code: int, *what: object) -> None:
        """Add a simulation event's time and `code` to the hash that identifies this run.

        If tracing is enabled, also add a line with all arguments to the trace.
        """
        self._hash.update(_event(self.now, code & 0xFFFFFFFF))
        if self.trace is not None:
            self.trace.append(f"{self.now:.9f} {code} {' '.join(map(str, what))}")

    @property
    def fingerprint(self) -> str:
        """A hash of all events so far. It is equal for two runs with the same seed."""
        return self._hash.hexdigest()

    # --- Hosts ---

    @accepts_enums
    def host(self, name: str) -> Host:
        """Return the host with the given name, creating it on first use."""
        host = self.hosts.get(name)
        if host is None:
            host = self.hosts[name] = Host(self, name, len(self.hosts) + 1)
        return host

    # --- Running the simulation ---

    def run(self, main: Coroutine[Any, Any, T], *, on: str = "world", limit_s: float = 3_600.0) -> T:
        """Run the simulation until a coroutine finishes.

        Args:
            main: The coroutine to run.
            on: The name of the host to run it on.
            limit_s: The time limit, in simulated seconds.

        Returns:
            The coroutine's result. Its exception propagates to the caller.

        Raises:
            Deadlock: If no events are left before the coroutine finishes.
            TimeoutError: If the time limit is reached.
        """
        with _isolated(), self.library.applied(), capture_logs(self, self._log_level):
            running = self.host(on).run(main)
            deadline = self.now + limit_s
            queue = self._queue
            while not running.done():
                if not queue:
                    raise Deadlock(
                        f"deadlock after {self.elapsed_s:.3f} simulated seconds: the test has not finished, but no "
                        "timer or I/O is pending"
                    )
                when, _, _, callback, arguments = heappop(queue)
                if when > deadline:
                    raise TimeoutError(
                        f"timed out after {limit_s:g} simulated seconds; raise limit_s if the test needs longer"
                    )
                if when > self.now:
                    self.now = when
                self.spent = 0.0
                self.events += 1
                callback(*arguments)
            self.spent = 0.0
            return running.result()

    def close(self) -> None:
        """End the simulation: power off all hosts and close their unfinished coroutines.

        Cleanup code in those coroutines can no longer affect the simulated disks or network.
        """
        notes = [] if self._is_closed else [*self._notes, *self.network._describe_idle_hosts()]
        for host in self.hosts.values():
            host.cut_power()
        self._is_closed = True
        self._queue.clear()
        with _isolated():
            # This loop rejects every call. Without one, `get_event_loop` in a finalizer would open a real loop.
            swap_running(Running(asyncio.AbstractEventLoop()))  # type: ignore[abstract]
            dispose(self._abandoned, has_services=any(host._dead_tasks is not None for host in self.hosts.values()))
        self._is_disposed = True
        self._queue.clear()  # cleanup code can set timers
        for text in notes:
            note_each_test(text)

    def abandon(self, loop: SimulatedLoop) -> None:
        """Keep references to the unfinished tasks of a simulated process that has ended.

        Otherwise garbage collection would close their coroutines and run their cleanup code.
        """
        tasks = {task for task in asyncio.all_tasks(loop) if not task.done()}
        for task in tasks:
            task._log_destroy_pending = False  # type: ignore[attr-defined]
        self._abandoned.extend(sorted(tasks, key=hash))  # the hash is a sequence number

    def _abandon_cleanup(self, task: asyncio.Task[None]) -> None:
        """Take over the task that closes a generator of an ended process. A generator can outlive the simulation."""
        task._log_destroy_pending = False  # type: ignore[attr-defined]
        self._abandoned.append(task)
        # The cleanup of one generator can abandon another, which the outer call then unwinds.
        if self._is_disposed and asyncio.current_task(task.get_loop()) is None:
            with _isolated():
                unwind_all(self._abandoned)

    # --- The event log ---

    def log(self, text: str, *, who: str | None = None) -> None:
        """Add a line to the event log.

        Args:
            text: The message.
            who: The name to show as the source. The default is the host that is running now.
        """
        if self._is_closed:
            return
        if who is None:
            who = "" if self.current is None else self.current.host.name
        self._event_log.append(f"{self.elapsed_s:9.3f}  {who:<10} {text}")

    def event_log(self, lines: int = 60) -> str:
        """Return the last `lines` lines of the event log."""
        return "\n".join(list(self._event_log)[-lines:])

    def fail(self, what: str) -> None:
        """Record an unhandled error in `failures` and in the event log."""
        self.failures.append(what)
        self.log(f"UNHANDLED {what}")

    # Earlier names, kept for compatibility.
    tell = log
    story = event_log
    note = record_event


@contextmanager
def _isolated() -> Iterator[None]:
    """Hide the caller's event loop, and disable the garbage collector, whose timing does not depend on the seed."""
    outer = swap_running(Running())
    generator_hooks = sys.get_asyncgen_hooks()
    was_gc_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_gc_enabled:
            gc.enable()
        sys.set_asyncgen_hooks(*generator_hooks)
        swap_running(outer)
