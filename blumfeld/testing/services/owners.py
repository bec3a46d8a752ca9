"""The tests and shared fixtures to which the programs of `run` belong. The pytest plugin imports this in every run."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from blumfeld.testing.registry import SchemaRegistry


@dataclass(eq=False)
class Owner:
    """A test, a block of `Cluster.isolated`, or a fixture that several tests share.

    Attributes:
        add_finalizer: A function that schedules a call for the teardown, before the cluster is cleaned up.
        is_used: A function that returns whether the current test uses the owner's programs.
        reports: For each program that the owner has started, the function that describes it for a failure report.
    """

    is_test: bool
    add_finalizer: Callable[[Callable[[], object]], object] | None = None
    is_used: Callable[[], bool] = lambda: True
    has_ended: bool = False
    reports: list[Callable[[], list[str]]] = field(default_factory=list)
    cleanup: ExitStack = field(default_factory=ExitStack)

    def call_at_end(self, call: Callable[[], object]) -> None:
        """Schedule a call, which must be safe to repeat."""
        self.cleanup.callback(call)
        if self.add_finalizer:
            self.add_finalizer(call)


class Framework(Protocol):
    """The settings of a pytest run that concern its programs."""

    def variables(self, bootstrap_servers: str, registry: SchemaRegistry | None) -> Mapping[str, str]:
        """Return the variables of `blumfeld_env` for a cluster and its schema registry."""

    def skip_if_external(self) -> None:
        """Skip the current test if the run uses an external cluster."""


owners: Final[list[Owner]] = []
"""The owners whose code is running, innermost last. A fixture is here only during its setup."""
frameworks: Final[list[Framework]] = []
"""The pytest runs in this process, innermost last."""


def current_owner() -> Owner | None:
    """Return the owner of a program that is started now."""
    return owners[-1] if owners else None


def is_in_test() -> bool:
    """Return whether the running code belongs to one test."""
    return bool(owners) and owners[-1].is_test
