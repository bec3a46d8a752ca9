"""What the active controller does without being asked, and when.

Owns the due times of its periodic turns, behind one deadline: fencing of silent brokers, partitions that are yet to
follow what became of brokers, NoOp records that move offsets on, preferred and unclean elections, the end of delegation
tokens. Pure: time is an argument,
`next_deadline()` says when to call `on_time(now)`, which yields deciders.

Invariants
- A cluster of one node and one broker has no deadline at all: idle costs nothing.
- There is no timer per broker or partition.
- Time in which this process stood still is nobody's silence: a call that comes late pushes every session's deadline
  back by as much.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from blumfeld.cluster.controller.api.brokers import fence_silent_broker
from blumfeld.cluster.controller.api.elections import (
    Places,
    balance_leaders,
    elect_unclean_leaders,
    follow_brokers,
    needs_balancing,
    needs_unclean_election,
)
from blumfeld.cluster.controller.decision import Decision, Turn
from blumfeld.cluster.controller.expansion import Expansion
from blumfeld.protocol.messages.metadata_log import NoOpRecord

if TYPE_CHECKING:
    from blumfeld.cluster.controller.heartbeat_manager import BrokerSessions
    from blumfeld.cluster.controller.settings import ControllerSettings
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.cluster.metadata.image import MetadataImage

PeriodicDecider = Callable[[Turn], Decision[Any]]

AT_ONCE: Final = 0.0
"""A deadline that is past."""
STALL_S: Final = 0.05
"""A timer may be this late without our having stood still."""
GRACE_S: Final = 0.25
"""After a standstill what was sent meanwhile is still to be read: nobody's session ends before that."""


def write_no_op(turn: Turn) -> Decision[bool]:
    """A record that says nothing, so that followers' offsets and heartbeats have something to reach (KIP-835)."""
    del turn
    return Decision([NoOpRecord()], False)


class Periodic:
    """The periodic turns of one active controller."""

    def __init__(self, settings: ControllerSettings, sessions: BrokerSessions, now: float) -> None:
        self._settings = settings
        self._sessions = sessions
        self._no_op_at = now + settings.no_op_interval_s
        self._balance_at = now + settings.balance_interval_s
        self._unclean_at = now + settings.unclean_interval_s
        self._sweep_at = now + self._sweep_interval_s
        self._followed: ClusterImage | None = None
        """The brokers that partitions have followed."""
        self._followed_revision = sessions.revision
        self._follow_at = AT_ONCE
        self._places = Places()
        self._expansion = Expansion()

    def adopt(self, settings: ControllerSettings) -> None:
        """The quorum has other members."""
        self._settings = settings

    def appended(self, now: float) -> None:
        """Records were written: there is no need for a NoOp soon."""
        self._no_op_at = now + self._settings.no_op_interval_s

    def next_deadline(self, image: MetadataImage) -> float | None:
        """When to call `on_time`; None: never, as things are."""
        deadlines = []
        session = self._sessions.next_deadline()
        if session is not None:
            deadlines.append(session)
        if self._writes_no_ops(image):
            deadlines.append(self._no_op_at)
        if self._is_behind(image):
            return self._follow_at if session is None else min(self._follow_at, session)
        if self._expansion.is_due(image):
            deadlines.append(AT_ONCE)
        if len(image.cluster.brokers) > 1:
            if self._settings.balance_interval_s:
                deadlines.append(self._balance_at)
            if self._settings.unclean_interval_s:
                deadlines.append(self._unclean_at)
        if self._has_tokens(image):
            deadlines.append(self._sweep_at)
        return min(deadlines, default=None)

    def on_time(self, image: MetadataImage, now: float, deadline: float) -> Iterator[PeriodicDecider]:
        """The deciders due now; run one before asking for the next. `deadline`: when this call should have come."""
        late = now - deadline
        if late > STALL_S:
            self._sessions.forgive(late + GRACE_S)
        session = self._sessions.next_deadline()
        if session is not None and session <= now:
            yield self.fence
            session = self._sessions.next_deadline()
            if session is not None and session <= now:
                return  # who is half fenced counts as active yet: others would have it lead again
        if self._is_behind(image):
            if now < self._follow_at:
                return
            self._followed, self._followed_revision = image.cluster, self._sessions.revision
            self._unclean_at = min(self._unclean_at, now)  # who is back may lead more than what it has all of
            yield self.follow
            if self._is_behind(image):
                return  # there is more to follow, at once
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

    def fence(self, turn: Turn) -> Decision[bool]:
        """See `fence_silent_broker`."""
        return fence_silent_broker(turn, self._places)

    def follow(self, turn: Turn) -> Decision[bool]:
        """See `follow_brokers`."""
        return follow_brokers(turn, self._places)

    def again(self, decider: PeriodicDecider, now: float) -> None:
        """That decider has more to do from `now` on. (A silent broker's session is overdue by itself.)"""
        if decider in (self.fence, self.follow):
            self._followed = None  # a broker that is heard of while it is fenced may lead again what nobody leads
            self._follow_at = now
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

    def _is_behind(self, image: MetadataImage) -> bool:
        """Whether partitions may be yet to follow their brokers. Those of a lone one, unless many, change with it."""
        if image.cluster is self._followed and self._sessions.revision == self._followed_revision:
            return False
        limit = self._settings.max_changes_per_turn
        topics = image.topics.by_id
        return (
            len(image.cluster.brokers) > 1
            or len(topics) > limit
            or sum(len(topic.partitions) for topic in topics.values()) > limit
        )

    def _has_tokens(self, image: MetadataImage) -> bool:
        return self._settings.tokens is not None and bool(image.security.tokens)

    def _writes_no_ops(self, image: MetadataImage) -> bool:
        alone = len(self._settings.voter_ids) <= 1 and len(image.cluster.brokers) <= 1
        return bool(self._settings.no_op_interval_s) and not alone
