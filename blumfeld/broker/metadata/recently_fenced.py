"""Keep recently fenced brokers in Metadata responses for a short time.

When a broker disappears from Metadata, librdkafka tears down its connection while it moves the broker's partitions to
their new leaders. If the teardown finishes first, the partitions have no leader until librdkafka's next check, up to a
second later. Apache Kafka avoids this because it lists a dead broker until its session expires. Blumfeld fences a dead
broker so quickly that a single response would both name the new leaders and omit the dead broker. To prevent that,
Blumfeld keeps listing the broker for `GRACE_PERIOD_S` after fencing it.

Invariant: only the incarnation that was fenced is listed, and only until it is unfenced or registers again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterDelta
    from blumfeld.env.clock import Clock

GRACE_PERIOD_S: Final = 2.0
"""How long a fenced broker stays listed: twice librdkafka's interval for checking leaderless partitions."""


class RecentlyFenced:
    """The brokers that were fenced within the last few seconds."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._fenced_at: dict[int, float] = {}

    def apply(self, delta: ClusterDelta) -> None:
        """Record the current time for each broker that the metadata change `delta` fences.

        Stop tracking a broker that is unfenced, unregistered or registered again.
        """
        for broker_id, registration in delta.changed_brokers.items():
            before = delta.image.brokers.get(broker_id)
            if registration is None or not registration.fenced or before is None or before.epoch != registration.epoch:
                self._fenced_at.pop(broker_id, None)
            elif not before.fenced:
                self._fenced_at[broker_id] = self._clock.monotonic()

    def ids(self) -> list[int]:
        """Return the IDs of the fenced brokers that Metadata responses must still list."""
        now = self._clock.monotonic()
        return [broker_id for broker_id, fenced_at in self._fenced_at.items() if now - fenced_at < GRACE_PERIOD_S]
