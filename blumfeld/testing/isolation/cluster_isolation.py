"""Isolate the tests that share a cluster, each in the mode that it chooses.

The rule: a test sees no record of an earlier test, and a running service receives each record of this test once.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, suppress
from typing import TYPE_CHECKING

from blumfeld.control.client import ControlError
from blumfeld.testing.isolation import RESET, TOPICS
from blumfeld.testing.isolation.evictions import Evictions
from blumfeld.testing.isolation.reset_mode import ResetMode
from blumfeld.testing.isolation.topic_cleanup import TopicCleanup
from blumfeld.testing.isolation.topics_mode import TopicsMode

if TYPE_CHECKING:
    from blumfeld.testing.broker_handle import BrokerHandle
    from blumfeld.testing.cluster_state import ClusterState
    from blumfeld.testing.isolation.mode import Mode
    from blumfeld.testing.isolation.shared_cluster import SharedCluster
    from blumfeld.testing.restarts import RecordLoss


class Isolation:
    """The steps between the tests that share a cluster, available as `Cluster.isolation_steps`.

    Attributes:
        modes: The steps of each mode, by its name.
        keeps_schema_ids: Whether the IDs of removed schemas still resolve. Set it before the registry starts.
    """

    def __init__(
        self, cluster: SharedCluster, state: ClusterState, loss: RecordLoss, recreate: Callable[[], None]
    ) -> None:
        self.cluster = cluster
        self.state = state
        self.keeps_schema_ids = False
        self._evictions = Evictions(state)
        self._cleanup = TopicCleanup(cluster, state, loss, self._evictions)
        self.modes: dict[str, Mode] = {
            TOPICS: TopicsMode(self._cleanup, self._evictions),
            RESET: ResetMode(self._cleanup, self._evictions, cluster, state, loss, recreate),
        }
        self._is_shared = False

    def share(self, modes: Collection[object]) -> None:
        """Record the cluster's initial state, before the first of the tests that use these modes."""
        self._is_shared = self.keeps_schema_ids = True
        for name, mode in self.modes.items():
            if name == TOPICS or name in modes:  # `reset` builds on `topics`
                mode.share()

    def begin_lasting(self, owner: object) -> None:
        """Let what is created from now until `end_lasting` outlive the tests. Such periods can be nested."""
        self._cleanup.begin_lasting(owner)

    def end_lasting(self, owner: object) -> None:
        """End the period of `begin_lasting`. Without that call, it is the time since `share`."""
        self._cleanup.end_lasting(owner)

    def release(self, owner: object) -> None:
        """Stop warning about the loss of the topics that were kept for an owner."""
        self._cleanup.release(owner)

    def start_brokers(self) -> None:
        """Bring back the brokers that a test stopped."""
        self._cleanup.start_brokers()

    def on_restarted(self, broker: BrokerHandle) -> None:
        """Give a restarted broker the state that it keeps only in memory."""
        if self._is_shared:
            with suppress(ControlError):  # its control port is disabled
                broker.control.send("state/created")

    def on_restored(self) -> None:
        """Adapt to a test's own reset or restore of the cluster."""
        self._evictions.wait_for_consumers(after_reset=True)

    def clear_logs(self) -> None:
        """Leave the requests and broker warnings of earlier tests out of the next failure report."""
        if self.state.logs_requests:
            self.cluster.clear_requests()
        self.state.begin_test()

    def isolated(self) -> AbstractContextManager[None]:
        """Run all steps around one test, or around a part of one."""
        return self._cleanup.isolated()
