"""Passes events to the Raft state machine, executes the actions (effects) that it returns, and runs its timer.

Invariants:
- Effects run one at a time. While the election state is being persisted, all later effects and events wait.
- An event that is posted from within an effect is queued and never processed reentrantly.
- If the event loop was blocked, the state machine is notified of that before it receives the next event.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.cluster.raft.core.events import Effect, Event, LoopStalled, PersistElection, Tick

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.raft_client import RaftCore
    from blumfeld.env.clock import Clock

MAX_TIMER_INTERVAL_MS = 250
"""The longest time between two timer wake-ups of a replica that has peers.

The regular wake-ups detect a blocked event loop, which makes the timer fire late.
"""
STALL_MS = 50
_TIMER_SLACK_S = 0.0005
_NEVER = float("inf")


class EventPump:
    """Queues the events for one Raft state machine, and executes the actions (effects) that it returns.

    Args:
        execute: executes an action. If it raises, the pump stops permanently.
        persist: makes an election state durable, then calls its second argument on the event loop.
        on_error: called with the exception that stopped the pump.
    """

    def __init__(
        self,
        core: RaftCore,
        clock: Clock,
        *,
        execute: Callable[[Effect], None],
        persist: Callable[[PersistElection, Callable[[], None]], None],
        on_error: Callable[[BaseException], None],
    ) -> None:
        self._core = core
        self._clock = clock
        self._execute = execute
        self._persist = persist
        self._on_error = on_error
        self._events: deque[Event] = deque()
        self._effects: deque[Effect] = deque()
        self._running = self._persisting = self._stopped = False
        self._timer: asyncio.TimerHandle | None = None
        self._wake_at = _NEVER

    def now(self) -> float:
        """Return the monotonic time in milliseconds, which is the time unit of the Raft state machine."""
        return self._clock.monotonic() * 1000

    def start(self) -> None:
        """Start the Raft state machine and execute the first actions that it requests."""
        self._effects.extend(self._core.start(self.now()))
        self._run()

    def post(self, event: Event) -> None:
        """Queue an event for the Raft state machine and process the queue.

        If the queue is already being processed, or the election state is being written, the event waits for its turn.
        """
        if not self._stopped:
            self._detect_stall()
            self._events.append(event)
            self._run()

    def drain(self) -> None:
        """Process all queued actions and events.

        If the event loop was blocked, the deadlines of the Raft state machine are extended first.
        """
        if not self._stopped:
            self._detect_stall()
            self._run()

    def step(self, event: Event) -> None:
        """Pass `event` to the Raft state machine immediately, ahead of the queued events.

        The resulting actions are queued as usual.
        """
        self._effects.extend(self._core.step(self.now(), event))

    def stop(self) -> None:
        """Stop processing events, discard the queued actions and cancel the timer."""
        self._stopped = True
        self._effects.clear()
        if self._timer is not None:
            self._timer.cancel()

    def _run(self) -> None:
        if self._running or self._persisting or self._stopped:
            return
        self._running = True
        try:
            while not self._stopped:
                if self._effects:
                    effect = self._effects.popleft()
                    if isinstance(effect, PersistElection):
                        self._persisting = True
                        self._persist(effect, self._persisted)
                        break
                    self._execute(effect)
                elif self._events:
                    self._effects.extend(self._core.step(self.now(), self._events.popleft()))
                else:
                    break
        except Exception as error:  # noqa: BLE001  after any error, the replica's state cannot be trusted
            self.stop()
            self._on_error(error)
        finally:
            self._running = False
        self._arm_timer()

    def _persisted(self) -> None:
        self._persisting = False
        self._run()

    def _detect_stall(self) -> None:
        late = self.now() - self._wake_at
        if late > STALL_MS:
            self._wake_at = _NEVER
            self._events.append(LoopStalled(late))

    def _arm_timer(self) -> None:
        if self._persisting or self._stopped:
            return
        core = self._core
        now = self.now()
        wake_at = core.next_deadline
        if not core.log.voters.is_only(core.key):
            wake_at = min(wake_at, now + MAX_TIMER_INTERVAL_MS)
        if wake_at == self._wake_at:
            return
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._wake_at = wake_at
        if wake_at < _NEVER:
            delay_s = max(wake_at - now, 0) / 1000 + _TIMER_SLACK_S
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._detect_stall()
        self._wake_at = _NEVER
        self.post(Tick())
