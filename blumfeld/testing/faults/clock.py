"""Control the brokers' clock from a test, as in `cluster.clock.advance(45)`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from blumfeld.control.client import ControlError
from blumfeld.testing.faults.request_faults import running_brokers
from blumfeld.testing.faults.undo import UndoHandle, is_in_block
from blumfeld.testing.helpers import arguments, notices
from blumfeld.testing.helpers.polling import now_s

if TYPE_CHECKING:
    from blumfeld.testing.faults.targets import HasBrokers
    from blumfeld.testing.helpers.arguments import Seconds

READ_TIMEOUT_S = 2.0
"""How long to wait for one broker's time before the next broker is asked."""
MAX_READS = 10

advances_s: WeakKeyDictionary[HasBrokers, float] = WeakKeyDictionary()
"""The sum of the current test's advances for each cluster. The pytest plugin empties this after each test."""
_shared_changes: WeakKeyDictionary[HasBrokers, list[UndoHandle]] = WeakKeyDictionary()
"""The changes that fixtures with a wider scope have made since each cluster's clock last showed real time."""


def adjusted_time_ms(cluster: HasBrokers, wait_for_broker: Callable[[], None]) -> int | None:
    """Return the brokers' time in Unix milliseconds if their clock is frozen or advanced.

    Return None if the clock shows real time, or no running broker has a control port. The time is not cached, because
    the clock can also be changed through the control port. If all brokers are stalled or paused, they are asked again
    after `wait_for_broker`.

    Raises:
        TimeoutError: If the brokers serve clients, but their control ports keep timing out.
    """
    for _ in range(MAX_READS):
        began_s = now_s()
        running = [broker for broker in cluster.brokers.values() if broker.is_running]
        are_paused = bool(running) and all(broker.is_paused for broker in running)
        for time_ms in adjusted_times_ms(cluster):
            return time_ms
        has_failed_at_once = now_s() - began_s < READ_TIMEOUT_S / 2
        if has_failed_at_once and not are_paused:
            return None
        wait_for_broker()
    if are_paused:  # they respond, so the test has continued the processes without `resume`
        return None
    raise TimeoutError(
        f"cannot read the brokers' clock for a record's timestamp: no control port responded within {READ_TIMEOUT_S:g} "
        f"s in {MAX_READS} attempts. Reduce the machine's load"
    )


def adjusted_times_ms(cluster: HasBrokers) -> Iterator[int | None]:
    """Yield the time of each broker that responds, or None for one whose clock shows real time."""
    for broker in cluster.brokers.values():
        if broker.is_running and not broker.is_paused:
            with suppress(ControlError, RuntimeError):  # no control port, or the broker is starting or stopping
                control = broker.control
                control.timeout_s = READ_TIMEOUT_S
                clock = control.call("clock")
                yield int(clock["time_ms"]) if clock["frozen"] or clock["ahead_ms"] else None


class Clock:
    """The clock of all brokers in a cluster, available as `Cluster.clock`.

    `freeze` and `advance` return a context manager. The clock returns to real time at the end of the `with` block.
    Without a `with` block, the clock returns to real time at the end of the pytest test.
    """

    def __init__(self, cluster: HasBrokers) -> None:
        self._cluster = cluster

    def freeze(self) -> UndoHandle:
        """Freeze the clock, so that no session, transaction or retention period expires until `advance` is called.

        Returns:
            A context manager that resets the clock to real time.

        Raises:
            ControlError: If a broker's control port is unavailable.
        """
        self._call_all("clock/freeze", time_ms=self._call_all("clock")["time_ms"])
        return self._track_change("the clock is frozen")

    def advance(self, seconds: Seconds = 0.0, *, minutes: float = 0, hours: float = 0, days: float = 0) -> UndoHandle:
        """Advance the clock and trigger the timeouts that expire as a result. A frozen clock stays frozen.

        Args:
            seconds: The seconds to advance by, as a number or a timedelta.
            minutes: Additional minutes.
            hours: Additional hours.
            days: Additional days.

        Returns:
            A context manager that resets the clock to real time.

        Raises:
            ControlError: If the total is negative or a broker's control port is unavailable.
        """
        total_s = arguments.seconds("seconds", seconds) + ((days * 24 + hours) * 60 + minutes) * 60
        self._call_all("clock/advance", seconds=total_s)
        advances_s[self._cluster] = advances_s.get(self._cluster, 0) + total_s
        return self._track_change(f"the clock is advanced by {total_s:g} s")

    def resume(self) -> None:
        """Reset the clock to real time and let it run."""
        self._call_all("clock/resume")
        for change in _shared_changes.pop(self._cluster, ()):
            change._is_shared = False  # it has ended on purpose, so it needs no note

    @property
    def now(self) -> datetime:
        """The brokers' current time, in UTC."""
        return datetime.fromtimestamp(self._call_all("clock")["time_ms"] / 1000, UTC)

    def _call_all(self, endpoint: str, **keywords: Any) -> dict[str, Any]:
        """Call a control endpoint on all running brokers, and return the first response.

        A paused broker handles the request when it resumes.
        """
        first, *others = sorted(running_brokers(self._cluster), key=lambda broker: broker.is_paused)
        response = first.control.call(endpoint, **keywords)
        for broker in others:
            broker.control.send(endpoint, **keywords)
        return dict(response)

    def _track_change(self, what: str) -> UndoHandle:
        change = UndoHandle(what, self._reset)
        if change._is_shared:
            _shared_changes.setdefault(self._cluster, []).append(change)
        elif outer := next(filter(is_in_block, _shared_changes.get(self._cluster, ())), None):
            notices.note_each_test(
                f"the end of its clock change also ends that of a wider-scoped fixture ({outer.what}), so later tests "
                "run in real time. Give that fixture the function scope."
            )
        return change

    def _reset(self) -> None:
        _shared_changes.pop(self._cluster, None)
        for broker in self._cluster.brokers.values():
            if broker.is_running:
                with suppress(ControlError):  # the broker has stopped, which resets its clock
                    broker.control.send("clock/resume")
