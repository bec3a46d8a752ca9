"""A fair scheduler for the connections of one listener.

Reading a socket only queues its connection. After the event loop has read all ready sockets, the scheduler makes one
pass of about `BURST_S` over its queues. For each queue, it first handles the requests of the connections, and then
writes their responses. Separating reading, handling and writing keeps the CPU caches warm, because every socket write
can wake a client that then runs on the same core. Each listener has its own scheduler, so one event loop iteration can
take one pass for each busy listener.

There are three queues: Produce and Fetch, other requests, and slow requests. The non-empty queues get equal shares of a
pass. A small request therefore never waits behind many expensive fetches, and a produce does not wait behind thousands
of heartbeats. `Connection.queue_class` chooses the queue. When a fetch has waited for data, its connection uses the
queue for other requests to send the response.

A worker is a connection or any other object that the scheduler runs. A turn is one run of a worker: `take_turn` handles
its requests, and `end_turn` then writes its responses.

Invariants:
- A worker runs exactly once each time it is queued, and must queue itself again if it has more work.
- `end_turn` is called in the same pass as the matching `take_turn`, before the workers of the next queue run.
- Each queue is served in FIFO order, so no worker starves.
- No callback is scheduled while the loop is idle.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Callable
from typing import Final, Protocol

BURST_S: Final = 0.001
"""The target time for handling requests in one pass, after which the event loop polls its sockets again.

A pass can take longer, because every non-empty queue runs at least one worker and a turn is never interrupted.
"""
SAMPLE_INTERVAL_S: Final = 0.01
LATENESS_MS: Final = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1000)
FREQUENT_LAG_COUNT: Final = 10
"""The number of delays after which the event loop is considered overloaded.

Only delays of at least 2 ms count. A few such delays are normal, because modules are imported on first use.
"""


RECORDS: Final = 0
OTHERS: Final = 1
LONG: Final = 2


class Worker(Protocol):
    """A connection or other unit of work that the scheduler can run."""

    @property
    def queue_class(self) -> int:
        """The scheduler queue of this worker: Produce and Fetch requests, other requests, or slow requests."""
        ...

    def take_turn(self) -> None:
        """Do the worker's pending work, such as handling requests, for at most about `BURST_S`."""
        ...

    def end_turn(self) -> None:
        """Send the results of the last `take_turn` call. This must not raise.

        The scheduler first calls `take_turn` on a series of workers from one queue, and then calls this method on each
        of them.
        """
        ...


class Scheduler:
    """The scheduler that decides the order in which workers use one event loop.

    Args:
        monotonic: The clock, in seconds.
        on_often_late: A callback that is called once, after load or CPU contention has repeatedly delayed the loop.
    """

    def __init__(self, monotonic: Callable[[], float], on_often_late: Callable[[], None] | None = None) -> None:
        self._monotonic = monotonic
        self._queues: list[list[Worker]] = [[], [], []]
        self._loop: asyncio.AbstractEventLoop | None = None  # cached, because each lookup makes a system call
        self._is_scheduled = False
        self.stalls = LoopLagHistogram(monotonic, on_often_late)

    def enqueue(self, worker: Worker) -> None:
        """Queue a worker, such as a connection, so that the scheduler calls its `take_turn` method.

        The call happens later, when the worker reaches the front of its queue.
        """
        self._queues[worker.queue_class].append(worker)
        if not self._is_scheduled:
            self._schedule()

    def _schedule(self) -> None:
        self._is_scheduled = True
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
        self._loop.call_soon(self._run_pass)

    def _run_pass(self) -> None:
        """Run queued workers for about `BURST_S` seconds, dividing that time equally among the non-empty queues.

        Workers that are still queued afterwards run once the event loop has polled its sockets.
        """
        began = self._monotonic()
        waiting = [queue for queue in self._queues if queue]
        try:
            for queue in waiting:
                self._run_queue(queue, BURST_S / len(waiting))
        finally:
            self._is_scheduled = False
            if any(self._queues):
                self._schedule()
        if self._monotonic() - began > BURST_S / 2:
            self.stalls.watch(began)

    def _run_queue(self, queue: list[Worker], time_s: float) -> None:
        """Call `take_turn` on the workers of one queue until `time_s` has elapsed, then call `end_turn` on each.

        At least one worker runs. A worker that queues itself again does not run a second time in this call.
        """
        monotonic = self._monotonic
        deadline = monotonic() + time_s
        served = []
        try:
            for _ in range(len(queue)):
                worker = queue.pop(0)
                served.append(worker)
                worker.take_turn()
                if monotonic() >= deadline:
                    break
        finally:
            for worker in served:
                worker.end_turn()


class LoopLagHistogram:
    """A histogram of how late the event loop runs its timers. `LATENESS_MS` lists the bucket boundaries.

    Lag is sampled every 10 ms, but only while the loop is busy, so that an almost idle loop gets no extra wake-ups.
    """

    def __init__(self, monotonic: Callable[[], float], on_often_late: Callable[[], None] | None = None) -> None:
        self._monotonic = monotonic
        self._on_often_late = on_often_late
        self._is_watching = False
        self._due = 0.0
        self.counts = [0] * (len(LATENESS_MS) + 1)
        """The number of samples in each histogram bucket.

        The buckets are below 1 ms, below 2 ms and so on. The last bucket is for one second or more.
        """

    def watch(self, now: float) -> None:
        """Schedule a measurement of the event loop's lag, unless one is already scheduled."""
        if not self._is_watching:
            self._is_watching = True
            self._due = now + SAMPLE_INTERVAL_S
            asyncio.get_running_loop().call_later(SAMPLE_INTERVAL_S, self._sample)

    def _sample(self) -> None:
        self._is_watching = False
        self.counts[bisect_right(LATENESS_MS, (self._monotonic() - self._due) * 1000)] += 1
        if self._on_often_late is not None and sum(self.counts[2:]) >= FREQUENT_LAG_COUNT:
            call, self._on_often_late = self._on_often_late, None
            call()

    def __str__(self) -> str:
        limits = [*(f"< {limit} ms" for limit in LATENESS_MS), "more"]
        return ", ".join(f"{limit}: {count}" for limit, count in zip(limits, self.counts, strict=True) if count)
