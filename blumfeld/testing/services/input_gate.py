"""Hold a program's first records so briefly that a job does not take the silence for the end of its input.

A strict start ends at the program's first record. Only a scan of sockets shows which connections are the program's, and
that can take longer than a job's `poll(0.1)`. The gate therefore releases each connection without knowing its owner,
and notes what had happened until then. The start is judged afterwards, from the releases of the program's connections.

Invariant: no record waits for a scan. A program has a connection to each broker, and any of them can fetch its first
record during a scan, so the gate has a thread of its own.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.env.unpatched import sleep
from blumfeld.testing.helpers.polling import now_s

if TYPE_CHECKING:
    from blumfeld.testing.services.error_watch import ErrorWatch
    from blumfeld.testing.services.output import Output
    from blumfeld.testing.services.reading import Reading, Snapshot

_STEP_S: Final = 0.01
_MIN_HOLD_S: Final = 0.02
"""The time that a logger has to empty its queue."""
_RENEWAL_S: Final = 0.1
"""Much shorter than the lease, because a hold omits a new topic that the broker does not know yet."""


class Release(NamedTuple):
    """The state of a start just before some connections received their first records."""

    snapshot: Snapshot
    error_count: int


class InputGate:
    """The hold of one start.

    Attributes:
        has_consumer: Whether a new connection has fetched or used a group. An earlier scan would only slow the gate.
    """

    def __init__(self, reading: Reading, output: Output, errors: ErrorWatch) -> None:
        self._reading, self._output, self._errors = reading, output, errors
        self._releases: dict[str, Release] = {}
        """The release of each connection, oldest first."""
        self._renewal_due_s = 0.0
        self.has_consumer = False

    @contextmanager
    def holding(self) -> Iterator[None]:
        """Hold and release first records during a block. Afterwards, nothing is held."""
        try:
            self._renew()
            with _repeating(self._release_held):
                yield
            self._release_held()
        finally:
            self._reading.release_input()

    def own_releases(self) -> list[Release]:
        """Find the owners of the released connections, and return the releases of the program's, oldest first."""
        if self._releases:
            self._reading.find_owners([each.snapshot for each in self._releases.values()])
        return [release for name, release in self._releases.items() if not self._reading.is_foreign(name)]

    def _release_held(self) -> None:
        found = self._reading.new_connections()
        ages_s = [age_s for name, age_s in self._reading.first_record_ages(found).items() if name not in self._releases]
        if ages_s:
            held_s = max(0.0, *ages_s)
            sleep(max(0.0, _MIN_HOLD_S - held_s))
            if not self._reading.has_all_partitions(found):  # fetches may have reached other brokers meanwhile
                found = self._reading.new_connections()
            self._note_release(self._reading.snapshot(found))
        if ages_s or now_s() >= self._renewal_due_s:
            self._renew()
        self.has_consumer |= any(each.reads or each.groups for each in found)

    def _note_release(self, snapshot: Snapshot) -> None:
        self._output.catch_up()
        if all(map(self._reading.is_foreign, self._releases)):  # otherwise it may be printing an error about a record
            self._output.end_entry()
        release = Release(snapshot, self._errors.count)
        for name in self._reading.first_record_ages(snapshot.connections):
            self._releases.setdefault(name, release)

    def _renew(self) -> None:
        self._reading.hold_input(released=self._releases)
        self._renewal_due_s = now_s() + _RENEWAL_S


@contextmanager
def _repeating(step: Callable[[], None]) -> Iterator[None]:
    """Call a function repeatedly in a thread during a block."""
    has_ended = threading.Event()

    def repeat() -> None:
        while not has_ended.wait(_STEP_S):
            with suppress(Exception):  # the block makes the same requests, and raises an error that lasts
                step()

    thread = threading.Thread(target=repeat, name="blumfeld-input-gate", daemon=True)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
