"""The interface of an isolation mode. A test framework only decides when each step runs."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from blumfeld.testing.kafka import Kafka

Periods: TypeAlias = Sequence[tuple[int, int]]
"""Periods of real time, each as (start, end) in Unix ms."""


class IsolationFailed(RuntimeError):
    """A test cannot run, because it would see the state of earlier tests."""


@dataclass(frozen=True)
class Circumstances:
    """What a test framework knows when a test turns out to use a cluster.

    A framework can note periods without a request, so a test that never uses the cluster costs nothing.
    """

    follows_test: bool
    """Whether the cluster has existed since before this test."""
    is_own: bool = True
    """Whether the test's `kafka` client uses this cluster, and not that of a mark."""
    owned_ms: Periods | None = None
    """The periods that the test has owned so far, or None if it has not begun."""
    unclaimed_ms: Periods = ()
    """The periods of the latest tests for which no step ran."""


class Mode(ABC):
    """One way to isolate the tests that share a cluster. Different tests can use different modes."""

    @abstractmethod
    def share(self) -> None:
        """Record the cluster's initial state, before its first test."""

    @abstractmethod
    def prepare(self, test: Circumstances) -> None:
        """Remove what earlier tests have left. It is not called for the test that starts the cluster."""

    @abstractmethod
    def begin_test(self) -> None:
        """Attribute what happens from now on to the test. Further calls during that test do nothing."""

    @abstractmethod
    def use(self, kafka: Kafka, *, keeps_existing: bool) -> None:
        """Isolate the test's client. With `keeps_existing`, the topics that the test has created so far outlive it."""

    @abstractmethod
    def clean_up(self) -> None:
        """Remove what the test has created, after its last fixture."""

    @abstractmethod
    def end_test(self, *, is_open_to_all: bool) -> None:
        """End the test. With `is_open_to_all`, the next test may use the cluster without any step."""

    @abstractmethod
    def explain_failure(self) -> list[tuple[str, str]]:
        """Return the title and text of each section that shows how earlier tests may have caused a failure."""
