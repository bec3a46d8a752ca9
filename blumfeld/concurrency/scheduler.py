"""Who works next when many want the event loop at once: connections take turns.

A connection's requests start in the moment in which they arrive, until the loop has worked for `BURST_S` without
looking at its sockets. From then on connections stand in line: some are called, for `BURST_S` in all, then the loop
looks at its sockets again.

There are three lines, and each gets its part of the time: for records, for all else, and for what takes long. So a
client that asks for little never waits for more than what is under way: not for fifty who read everything from the
start, and its record not for a thousand members of a group who each ask for little, too. For the same reason records
have half a burst of their own when they arrive: they need not wait until a thousand sockets are read.

Owns the lines. Knows nothing of sockets or requests. `Stalls` counts how late the loop was.

Invariants
- Whoever stands in line is called once, soon; it stands in line again if it has more to do.
- A line is served in the order in which it formed: nobody is passed for ever, however many come.
- An idle loop is left alone: nothing is scheduled while nobody works.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

BURST_S: Final = 0.001
"""For so long the loop works before it looks at its sockets again."""
LOOK_S: Final = 0.01
LATENESS_MS: Final = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1000)
OFTEN: Final = 10
"""So many times late by 2 ms or more is more than a few imports."""


RECORDS: Final = 0
OTHERS: Final = 1
LONG: Final = 2


class Worker(Protocol):
    """Who takes turns."""

    @property
    def errand(self) -> int:
        """What it is to do next: give or take `RECORDS`, something of `OTHERS`, or what takes `LONG`, whatever it
        is."""
        ...

    def take_turn(self) -> None:
        """Work for about `BURST_S` at most."""
        ...


class Turns:
    """The order in which workers use one event loop.

    Args:
        monotonic: the clock, in seconds.
        on_often_late: called once, when the loop has been late several times: it does much, or the processors are
            others'.
    """

    def __init__(self, monotonic: Callable[[], float], on_often_late: Callable[[], None] | None = None) -> None:
        self._monotonic = monotonic
        self._lines: tuple[deque[Worker], ...] = deque(), deque(), deque()
        self._is_scheduled = False
        self._burst_ends = 0.0
        self._is_long = False  # this burst; another one begins when the loop has looked at its sockets
        self._extra_s = 0.0  # what records have taken since its end
        self._is_extra = False
        self.stalls = Stalls(monotonic, on_often_late)

    def may_work(self, worker: Worker, now: float) -> bool:
        """Whether it may work at once; otherwise it is to stand in line."""
        if now < self._burst_ends:
            return True
        if not self._is_scheduled and not self._is_long:  # the loop has looked at its sockets since
            self._begin(now)
            return True
        self._is_extra = self._extra_s < BURST_S / 2 and not self._lines[RECORDS] and worker.errand == RECORDS
        return self._is_extra

    def worked(self, since: float, until: float) -> None:
        """Count the time of a turn."""
        if self._is_extra:
            self._is_extra = False
            self._extra_s += until - since
        if until > self._burst_ends - BURST_S / 2 and not self._is_long:
            self._is_long = True
            asyncio.get_running_loop().call_soon(self._end)
            self.stalls.watch(since)

    def stand_in_line(self, worker: Worker) -> None:
        """Have `worker` called when its turn has come."""
        self._lines[worker.errand].append(worker)
        self._schedule()

    def _begin(self, now: float) -> None:
        self._burst_ends = now + BURST_S
        self._extra_s = 0.0

    def _end(self) -> None:
        self._is_long = False

    def _schedule(self) -> None:
        if not self._is_scheduled and any(self._lines):
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._call_next)

    def _call_next(self) -> None:
        """Call some of each line, until a burst is over; the others when the loop has looked at its sockets."""
        self._begin(self._monotonic())
        waiting = [line for line in self._lines if line]
        try:
            for line in waiting:
                self._call(line, BURST_S / len(waiting))
        finally:
            self._is_scheduled = False
            self._schedule()

    def _call(self, line: deque[Worker], time_s: float) -> None:
        """Call at least one, then others until the time is over. Who stands in line again is not called again now."""
        ends = self._monotonic() + time_s
        for _ in range(len(line)):
            line.popleft().take_turn()
            if self._monotonic() >= ends:
                break


class Stalls:
    """How late the loop was with what was due while it had work: a histogram by `LATENESS_MS`.

    Looks every 10 ms as long as there is more than a moment's work: a loop that is woken for a heartbeat now and then
    is not woken a second time to look.
    """

    def __init__(self, monotonic: Callable[[], float], on_often_late: Callable[[], None] | None = None) -> None:
        self._monotonic = monotonic
        self._on_often_late = on_often_late
        self._is_watching = False
        self._due = 0.0
        self.counts = [0] * (len(LATENESS_MS) + 1)
        """So many times it was late by less than 1 ms, 2 ms, … and, last, by a second or more."""

    def watch(self, now: float) -> None:
        """Somebody has worked since then: look in a moment how late the loop is."""
        if not self._is_watching:
            self._is_watching = True
            self._due = now + LOOK_S
            asyncio.get_running_loop().call_later(LOOK_S, self._look)

    def _look(self) -> None:
        self._is_watching = False
        self.counts[bisect_right(LATENESS_MS, (self._monotonic() - self._due) * 1000)] += 1
        if self._on_often_late is not None and sum(self.counts[2:]) >= OFTEN:
            call, self._on_often_late = self._on_often_late, None
            call()

    def __str__(self) -> str:
        limits = [*(f"< {limit} ms" for limit in LATENESS_MS), "more"]
        return ", ".join(f"{limit}: {count}" for limit, count in zip(limits, self.counts, strict=True) if count)
