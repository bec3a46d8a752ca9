"""Schedules the periodic tasks of the active controller.

The tasks fence brokers whose sessions have expired, reconcile partitions with broker states, add replicas to topics
that are below their target replication factor, write NoOp records, run preferred and unclean elections, and remove
expired delegation tokens. This module does no I/O: `next_deadline` returns the time at which to call `due_tasks`, and
`due_tasks` yields the task functions to run.

Invariants:
- An idle cluster of one combined broker and controller schedules no task, unless it has delegation tokens.
- There is no timer per broker or partition.
- A pause of the controller's process does not expire broker sessions: if `due_tasks` is called late, it extends every
  session by the delay.
- No task runs during a large decision. A session that ends meanwhile is extended by the decision's duration, up to a
  quarter of a session timeout or 3 s beyond it, because the broker's heartbeat may be waiting behind another request.
- The next large request waits for each session that ends by then. A dead broker is therefore fenced between two.
- Every large request waits for the fencing of a broker that refuses connections.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from blumfeld.cluster.controller.api.brokers import fence_expired_broker
from blumfeld.cluster.controller.api.elections import (
    PartitionScan,
    balance_leaders,
    elect_unclean_leaders,
    needs_balancing,
    needs_unclean_election,
    reconcile_partitions,
)
from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.cluster.controller.expansion import Expansion
from blumfeld.cluster.controller.heartbeat_manager import UNREACHABLE_TIMEOUT_S
from blumfeld.protocol.messages.metadata_log import NoOpRecord

if TYPE_CHECKING:
    from blumfeld.cluster.controller.heartbeat_manager import BrokerSessions
    from blumfeld.cluster.controller.settings import ControllerSettings
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.cluster.metadata.image import MetadataImage

PeriodicDecider = Callable[[ControllerState], Decision[Any]]

IMMEDIATELY: Final = 0.0
"""A deadline that is always in the past."""
STALL_S: Final = 0.05
"""The timer delay above which the controller assumes that its process was paused."""
GRACE_S: Final = 0.25
"""The time that is added to broker sessions after the controller's process was paused.

It lets the controller read the heartbeats that arrived during the pause.
"""
LAST_CHANCE_SHARE: Final = 0.25
"""The largest share of the session timeout that an extended session has left after a large decision."""
MAX_LAST_CHANCE_S: Final = 3.0
"""The limit of that time. Requests can wait for as long, and must not time out because sessions are long."""


def write_no_op(state: ControllerState) -> Decision[bool]:
    """Write a NoOpRecord, so that the metadata offset advances in an idle cluster (KIP-835)."""
    del state
    return Decision([NoOpRecord()], False)


class PeriodicTasks:
    """The schedule of the active controller's periodic tasks."""

    def __init__(self, settings: ControllerSettings, sessions: BrokerSessions, now: float) -> None:
        self._settings = settings
        self._sessions = sessions
        self._no_op_at = now + settings.no_op_interval_s
        self._balance_at = now + settings.balance_interval_s
        self._unclean_at = now + settings.unclean_interval_s
        self._sweep_at = now + self._sweep_interval_s
        self._reconciled: ClusterImage | None = None
        """The broker registrations at the time when leaders and ISRs were last updated to match them."""
        self._reconciled_revision = sessions.revision
        self._reconcile_at = IMMEDIATELY
        self._scan = PartitionScan()
        self._expansion = Expansion()
        self._reserved_until = IMMEDIATELY
        """The time until which unfinished tasks take precedence over the next large decision."""
        self._last_chance_until = IMMEDIATELY
        """The latest deadline that the previous large decision can have given to a session."""

    def update_settings(self, settings: ControllerSettings) -> None:
        self._settings = settings

    def on_append(self, now: float) -> None:
        """Postpone the next NoOpRecord, because other records were just appended."""
        self._no_op_at = now + self._settings.no_op_interval_s

    @property
    def _last_chance_s(self) -> float:
        return min(self._settings.session_timeout_s * LAST_CHANCE_SHARE, MAX_LAST_CHANCE_S)

    def on_large_decision(self, began: float, now: float) -> None:
        """Record the end of a large decision. The tasks that it has delayed get as much time as it took."""
        duration_s = now - began
        self._last_chance_until = now + self._last_chance_s
        self._sessions.postpone_expiry(duration_s, until=self._last_chance_until)
        self._reserved_until = now + duration_s

    def allows_large_decision(self, image: MetadataImage, now: float) -> bool:
        """Return whether a large decision may start. If not, ask again after the next heartbeat or task."""
        session = self._sessions.next_deadline()
        if session is not None and session <= max(now + UNREACHABLE_TIMEOUT_S, self._last_chance_until):
            return False
        deadline = self.next_deadline(image)
        has_work = self._needs_reconciliation(image) or (deadline is not None and deadline <= now)
        return not has_work or now >= self._reserved_until

    def next_deadline(self, image: MetadataImage) -> float | None:
        """Return the time at which to call `due_tasks`, or None if no task is scheduled."""
        deadlines = []
        session = self._sessions.next_deadline()
        if session is not None:
            deadlines.append(session)
        if self._writes_no_ops(image):
            deadlines.append(self._no_op_at)
        if self._needs_reconciliation(image):
            return self._reconcile_at if session is None else min(self._reconcile_at, session)
        if self._expansion.is_due(image):
            deadlines.append(IMMEDIATELY)
        if len(image.cluster.brokers) > 1:
            if self._settings.balance_interval_s:
                deadlines.append(self._balance_at)
            if self._settings.unclean_interval_s:
                deadlines.append(self._unclean_at)
        if self._has_tokens(image):
            deadlines.append(self._sweep_at)
        return min(deadlines, default=None)

    def due_tasks(self, image: MetadataImage, now: float, deadline: float) -> Iterator[PeriodicDecider]:
        """Yield the periodic tasks that are due. The caller must run each one before requesting the next.

        `deadline` is the time for which this call was scheduled; it is used to detect a pause of the process.
        """
        late = now - deadline
        if late > STALL_S:
            self._sessions.extend_deadlines(late + GRACE_S)
        session = self._sessions.next_deadline()
        if session is not None and session <= now:
            yield self.fence
            session = self._sessions.next_deadline()
            if session is not None and session <= now:
                return  # A broker that is being fenced still counts as active, so other tasks could elect it again.
        if self._needs_reconciliation(image):
            if now < self._reconcile_at:
                return
            self._reconciled, self._reconciled_revision = image.cluster, self._sessions.revision
            # A broker that has returned may be a candidate for an unclean election.
            self._unclean_at = min(self._unclean_at, now)
            yield self.reconcile
            if self._needs_reconciliation(image):
                return  # Finish reconciling before running other tasks.
        if self._expansion.is_due(image):
            yield self._expansion.expand
        if self._writes_no_ops(image) and self._no_op_at <= now:
            self._no_op_at = now + self._settings.no_op_interval_s
            yield write_no_op
        if self._settings.balance_interval_s and self._balance_at <= now:
            self._balance_at = now + self._settings.balance_interval_s
            if needs_balancing(image):
                yield balance_leaders
        if self._settings.unclean_interval_s and self._unclean_at <= now:
            self._unclean_at = now + self._settings.unclean_interval_s
            if needs_unclean_election(image):
                yield elect_unclean_leaders
        if self._has_tokens(image) and self._sweep_at <= now:
            from blumfeld.cluster.controller.api.delegation_tokens import sweep_expired_tokens

            self._sweep_at = now + self._sweep_interval_s
            yield sweep_expired_tokens

    def fence(self, state: ControllerState) -> Decision[bool]:
        return fence_expired_broker(state, self._scan)

    def reconcile(self, state: ControllerState) -> Decision[bool]:
        return reconcile_partitions(state, self._scan)

    def reschedule(self, decider: PeriodicDecider, now: float) -> None:
        """Schedule a periodic task to run again at `now`, because it has not finished its work."""
        if decider in (self.fence, self.reconcile):
            # Reconcile again: the broker may send a heartbeat while it is being fenced and become electable.
            self._reconciled = None
            self._reconcile_at = now
        elif decider is balance_leaders:
            self._balance_at = now
        elif decider is elect_unclean_leaders:
            self._unclean_at = now
        else:
            self._sweep_at = now

    @property
    def _sweep_interval_s(self) -> float:
        tokens = self._settings.tokens
        return 0.0 if tokens is None else tokens.rules.sweep_interval_ms / 1000

    def _needs_reconciliation(self, image: MetadataImage) -> bool:
        """Return whether leaders and ISRs may need to be updated to match the current broker states.

        The result is always False for a single broker with few partitions, because a change of that broker's state
        updates all of its partitions immediately.
        """
        if image.cluster is self._reconciled and self._sessions.revision == self._reconciled_revision:
            return False
        limit = self._settings.max_changes_per_step
        topics = image.topics.by_id
        return (
            len(image.cluster.brokers) > 1
            or len(topics) > limit
            or sum(len(topic.partitions) for topic in topics.values()) > limit
        )

    def _has_tokens(self, image: MetadataImage) -> bool:
        return self._settings.tokens is not None and bool(image.security.tokens)

    def _writes_no_ops(self, image: MetadataImage) -> bool:
        is_single_node = len(self._settings.voter_ids) <= 1 and len(image.cluster.brokers) <= 1
        return bool(self._settings.no_op_interval_s) and (self._settings.single_node_no_ops or not is_single_node)
