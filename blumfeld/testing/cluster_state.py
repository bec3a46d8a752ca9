"""The state of a `Cluster` that its clients, its isolation and failure reports read."""

from __future__ import annotations

import os
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from blumfeld.env.unpatched import wall_time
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
    cut_links: Counter[int] = field(default_factory=Counter)
    """The number of each broker's cut links at the last `count_cut_links`."""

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

    def count_cut_links(self) -> None:
        """Ask the brokers which links are cut. A link counts once, however many faults cut it in either direction."""
        links: set[frozenset[int]] = set()
        for broker in self.brokers.values():
            faults = (fault for response in call_brokers([broker], "cluster-faults") for fault in response)
            for to in (fault["to"] for fault in faults if fault["trouble"] == "cut"):
                others = self.brokers.keys() - {broker.id} if to is None else {to}
                links.update(frozenset((broker.id, other)) for other in others)
        self.cut_links = Counter(node_id for link in links for node_id in link)

    def rank(self, port: int) -> int:
        """Rank the broker at a port by its cut links, because they can keep it from learning of new leaders."""
        if not self.cut_links:
            return 0
        serving = (each for each in self.brokers.values() if each.is_running and not each.is_paused)
        return next((self.cut_links[each.id] for each in serving if each.port == port), len(self.brokers))

    def time_s(self) -> float:
        """Return the brokers' Unix time, or the real time if none responds.

        A restart resets one broker's clock, so this is the latest time of any adjusted clock.
        """
        from blumfeld.testing.faults.clock import adjusted_times_ms

        with suppress(Exception):  # a test's mocks can raise anything
            if times_ms := [each for each in adjusted_times_ms(self) if each is not None]:
                return max(times_ms) / 1000
        return wall_time()

    def begin_test(self) -> None:
        """Leave the restarts and broker warnings of earlier tests out of the next failure report."""
        self.restarted.clear()
        self.scope.missed_commit = None
        self.scope.topics_checked_for_schemas.clear()
        for broker in self.brokers.values():
            path = broker.process.log_file
            self.log_starts[broker.id] = os.path.getsize(path) if os.path.exists(path) else 0
