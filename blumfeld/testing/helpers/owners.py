"""The stack that says whose code is running: that of a test, of a fixture that several tests share, or of neither.

The innermost owner gets the programs, topics and records that are created. The pytest plugin imports this in every run.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import takewhile
from typing import IO, Any, Final
from weakref import WeakKeyDictionary

from blumfeld.env.unpatched import wall_time


def now_ms() -> int:
    """Return the real time in Unix milliseconds."""
    return int(wall_time() * 1000)


class Kind(Enum):
    """What an owner is."""

    RUN = auto()
    """The process, or a pytest run in it."""
    FIXTURE = auto()
    """A fixture that several tests share. It is on the stack only during its setup."""
    TEST = auto()
    """A test with its function-scoped fixtures, or a block of `Cluster.isolated`."""


@dataclass(frozen=True)
class Settings:
    """The settings that an owner inherits from the enclosing one.

    Attributes:
        variables: Returns the variables of `blumfeld_env` for a cluster's address and its `SchemaRegistry`.
        skip_if_external: Skips the current test if the run uses an external cluster.
        quiet_s: The value of `kafka_quiet`, or None if it is not set.
        echo: The file that gets the output of programs as it is written.
        has_chaos: Whether pytest runs the test in chaos mode.
    """

    variables: Callable[[str, Any], Mapping[str, str]] = lambda servers, registry: {}
    skip_if_external: Callable[[], None] = lambda: None
    quiet_s: float | None = None
    echo: IO[bytes] | None = None
    has_chaos: bool = False


@dataclass(eq=False)
class Owner:
    """One entry of the stack.

    Attributes:
        add_finalizer: Schedules a call for the teardown, before the cluster is cleaned up.
        is_used: Returns whether the current test uses the owner's programs.
        is_dynamic: Whether the fixture came from `getfixturevalue`, so that any test may be about to use it.
        has_finished: Whether the test's body has ended, so that only its teardown is left.
        is_in_tear_down: Whether a `unittest.TestCase` has waited after its test method, and its verdict is still due.
        earlier_disruptions: The stack's count of disruptions when the owner began.
    """

    kind: Kind
    settings: Settings = field(default_factory=lambda: owners.current.settings)
    add_finalizer: Callable[[Callable[[], object]], object] | None = None
    is_used: Callable[[], bool] = lambda: True
    is_dynamic: bool = False
    has_finished: bool = False
    is_in_tear_down: bool = False
    has_ended: bool = False
    earlier_disruptions: int = field(default_factory=lambda: owners.disruptions)
    cleanup: ExitStack = field(default_factory=ExitStack)

    def call_at_end(self, call: Callable[[], object]) -> None:
        """Schedule a call, which must be safe to repeat."""
        self.cleanup.callback(call)
        if self.add_finalizer:
            self.add_finalizer(call)


class OwnerStack:
    """The owners whose code is running, innermost last.

    Attributes:
        disruptions: The number of faults, resets and broker outages so far. Each can disconnect a correct client.
        last_wait_ms: When a test last ended its wait for `kafka_quiet`.
        is_recovering: Whether a fault has ended since that wait, so that a program may be about to retry a write.
    """

    def __init__(self) -> None:
        self.disruptions: int = 0
        self._last_disruptions: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        """The count at the last disruption of each cluster. The stack itself stands for all clusters."""
        self.last_wait_ms = 0
        self.is_recovering = False
        self._stack = [Owner(Kind.RUN, Settings(), earlier_disruptions=0)]
        self._switches_ms: list[int] = []
        """The times at which `is_in_fixture` became true and false, alternately."""

    @property
    def current(self) -> Owner:
        """The owner of what is created now."""
        return self._stack[-1]

    @property
    def fixture(self) -> Owner:
        """The innermost shared fixture, or else the process. A fixture that yields in a block is not `current`."""
        return next((each for each in reversed(self._stack) if each.kind is Kind.FIXTURE), self._stack[0])

    @property
    def run(self) -> Owner:
        """The innermost pytest run, or else the process."""
        return next(each for each in reversed(self._stack) if each.kind is Kind.RUN)

    @property
    def is_in_test(self) -> bool:
        """Whether the running code belongs to one test."""
        return self.current.kind is Kind.TEST

    @property
    def is_in_fixture(self) -> bool:
        """Whether the running code sets up a fixture that outlives the current test."""
        return self.current.kind is Kind.FIXTURE

    @property
    def is_in_nested_fixture(self) -> bool:
        """Whether the setup of another such fixture has requested that fixture."""
        return self.is_in_fixture and self._stack[-2].kind is Kind.FIXTURE

    def running_tests(self) -> list[Owner]:
        """Return the tests whose code is running, innermost first. A test's teardown does not count."""
        tests = takewhile(lambda each: each.kind is Kind.TEST, self._stack[::-1])
        return list(takewhile(lambda each: not (each.has_finished or each.is_in_tear_down), tests))

    def disrupt(self, cluster: object = None) -> None:
        """Count a disruption of one cluster, or by default of any."""
        self.disruptions += 1
        self._last_disruptions[cluster or self] = self.disruptions

    def last_disruption(self, cluster: object) -> int:
        """Return the count at the last disruption that can have reached a cluster. None means any cluster."""
        if cluster is None:
            return self.disruptions
        return max(self._last_disruptions.get(each, 0) for each in (cluster, self))

    @contextmanager
    def running(self, owner: Owner) -> Iterator[Owner]:
        """Put an owner on the stack during a block."""
        self._change(self._stack.append, owner)
        try:
            yield owner
        finally:
            self._change(self._stack.remove, owner)  # the blocks of several threads can overlap

    def _change(self, change: Callable[[Owner], None], owner: Owner) -> None:
        was_in_fixture = self.is_in_fixture
        change(owner)
        if self.is_in_fixture != was_in_fixture:
            self._switches_ms.append(now_ms())

    def test_periods_ms(self, since_ms: int, margin_ms: int = 0) -> list[tuple[int, int]]:
        """Return the periods from a time until now, without the setup of shared fixtures and a margin around it."""
        periods = []
        first = bisect_left(self._switches_ms, since_ms)
        start_ms = None if first % 2 else since_ms
        for switch_ms in self._switches_ms[first:]:
            if start_ms is None:
                start_ms = switch_ms + margin_ms
            else:
                periods.append((start_ms, switch_ms - margin_ms))
                start_ms = None
        return periods if start_ms is None else [*periods, (start_ms, now_ms())]


owners: Final[OwnerStack] = OwnerStack()
