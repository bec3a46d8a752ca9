"""The state of a `Cluster` that its clients, its isolation and failure reports read."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from blumfeld.testing.broker_handle import BrokerHandle, call_brokers
from blumfeld.testing.scope import Scope
from blumfeld.testing.view import View

if TYPE_CHECKING:
    from blumfeld.control.client import Control
    from blumfeld.testing.registry import SchemaRegistry


@dataclass(eq=False)
class ClusterState:
    """The processes and settings of one cluster. Only the cluster starts and stops the processes."""

    brokers: dict[int, BrokerHandle]
    timeout_s: float
    is_temporary: bool
    """Whether the cluster may delete its data, which is so unless the user has named a directory."""
    has_seed: bool
    uses_registry: bool
    logs_requests: bool
    registry: SchemaRegistry | None = None
    scope: Scope = field(default_factory=Scope)
    view: View = field(default_factory=View)
    restarted: set[int] = field(default_factory=set)
    """The IDs of the brokers that have restarted during the current test."""
    log_starts: dict[int, int] = field(default_factory=dict)
    """The size of each broker's log file at the start of the current test."""

    @property
    def is_serving(self) -> bool:
        """Whether every broker is running and not paused."""
        return bool(self.brokers) and all(each.is_running and not each.is_paused for each in self.brokers.values())

    @property
    def own_registry(self) -> SchemaRegistry | None:
        """The schema registry that the `kafka` client should use, or None if it should use none.

        The client uses a registry only if the `Cluster` constructor enabled one. Calling `start_registry` later does
        not make the client use that registry.
        """
        return self.registry if self.uses_registry else None

    def refresh_registry(self) -> None:
        """Make the schema registry read the latest records of its topic now.

        Otherwise it could still return deleted schemas by ID for up to a second.
        """
        if self.registry is not None:
            self.registry.subjects()

    def started_brokers(self) -> dict[int, BrokerHandle]:
        """Return the brokers. Raises RuntimeError if the cluster has never been started."""
        if not self.brokers:
            raise RuntimeError("the cluster is not started: use `with Cluster() as cluster:` or call start()")
        return self.brokers

    def controls(self) -> list[Control]:
        """Return the clients of all brokers' control ports."""
        return [broker.control for broker in self.started_brokers().values()]

    def call_brokers(self, endpoint: str, /, **arguments: Any) -> list[Any]:
        """Call a control endpoint on each broker that can respond, and return the responses."""
        return call_brokers(self.brokers.values(), endpoint, **arguments)

    def begin_test(self) -> None:
        """Leave the restarts and broker warnings of earlier tests out of the next failure report."""
        self.restarted.clear()
        self.scope.missed_commit = None
        self.scope.topics_checked_for_schemas.clear()
        for broker in self.brokers.values():
            path = broker.process.log_file
            self.log_starts[broker.id] = os.path.getsize(path) if os.path.exists(path) else 0
