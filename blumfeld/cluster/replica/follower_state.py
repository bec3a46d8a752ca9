"""Tracks a leader's view of its followers and of the brokers in the cluster.

Invariants:
- A follower's log end offset is the offset that it last fetched from, not the end of the records sent to it.
- A fetch with a stale broker epoch has no effect. An epoch is stale if it is older than the one in the metadata
  (KIP-903) or in the previous fetch, since a delayed request can arrive after one from the restarted broker.
- `last_caught_up` never decreases within a leader epoch.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.security.client_security import PLAINTEXT_SECURITY

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.security.client_security import ClientSecurityProvider

UNKNOWN_OFFSET: Final = -1
NEVER: Final = float("-inf")
NO_BROKER_EPOCH: Final = -1
"""The broker epoch of a follower that does not send one (Fetch before version 15). It is not validated."""


class Membership:
    """This broker's identity and its view of the other brokers, shared by all partitions.

    `ReplicaManager` replaces `cluster` with each metadata image. `last_fetch` is the time of each broker's last fetch
    request; an incremental fetch omits idle partitions but still shows that their follower is alive. `access` holds the
    security settings for inter-broker connections.
    """

    __slots__ = (
        "access",
        "broker_epoch",
        "cluster",
        "isr_expands",
        "isr_shrinks",
        "last_fetch",
        "node_id",
        "unreachable",
    )

    def __init__(
        self, node_id: int, cluster: ClusterImage, access: ClientSecurityProvider = PLAINTEXT_SECURITY
    ) -> None:
        self.access = access
        self.node_id = node_id
        self.cluster = cluster
        self.broker_epoch = NO_BROKER_EPOCH
        """This broker's epoch, once it has registered."""
        self.isr_expands = self.isr_shrinks = 0
        """The number of ISR expansions and shrinks of the partitions that this broker leads."""
        self.last_fetch: dict[int, float] = {}
        self.unreachable: set[int] = set()
        """The leaders whose fetch connection failed and that have not responded since."""

    def alive_epoch(self, broker_id: int) -> int | None:
        """Return a broker's epoch, or None if the broker is fenced or not registered."""
        broker = self.cluster.brokers.get(broker_id)
        return None if broker is None or broker.fenced else broker.epoch

    def registered_epoch(self, broker_id: int) -> int:
        """Return a broker's epoch in the metadata, even if the broker is fenced.

        Return -1 for an unregistered broker.
        """
        broker = self.cluster.brokers.get(broker_id)
        return NO_BROKER_EPOCH if broker is None else broker.epoch

    def may_join_isr(self, broker_id: int, broker_epoch: int | None) -> bool:
        """Return whether a follower's broker is eligible to join the ISR.

        The broker must be unfenced, not shutting down, and registered with the broker epoch that it sent in its fetch.
        """
        broker = self.cluster.brokers.get(broker_id)
        if broker is None or not broker.active or broker_epoch is None:
            return False
        return broker_epoch in (NO_BROKER_EPOCH, broker.epoch)

    def has_online_directory(self, broker_id: int, directory: bytes) -> bool:
        """Return whether the given log directory of a broker is online."""
        broker = self.cluster.brokers.get(broker_id)
        return broker is not None and broker.has_online_directory(directory)


class Follower:
    """The leader's record of one follower's replication progress."""

    __slots__ = (
        "broker_epoch",
        "broker_id",
        "last_caught_up",
        "last_fetch",
        "last_fetch_leader_end",
        "log_end_offset",
        "log_start_offset",
        "repeated_fetches",
    )

    def __init__(self, broker_id: int) -> None:
        self.broker_id = broker_id
        self.reset(NEVER)

    def reset(self, last_caught_up: float) -> None:
        """Reset the follower's progress to unknown, as it is before its first fetch."""
        self.log_end_offset = UNKNOWN_OFFSET
        self.log_start_offset = UNKNOWN_OFFSET
        self.last_fetch_leader_end = UNKNOWN_OFFSET
        self.last_fetch = NEVER
        self.last_caught_up = last_caught_up
        self.broker_epoch: int | None = None
        self.repeated_fetches = 0
        """The number of consecutive fetches that repeated an offset at which the leader has records."""

    def start_epoch(self, leader_end_offset: int, now: float) -> None:
        """Mark this in-sync follower as caught up at the start of a new leader epoch.

        This is used when the same broker also led the previous epoch.
        """
        self.last_fetch_leader_end = leader_end_offset
        self.last_fetch = self.last_caught_up = now

    def record_fetch(
        self, offset: int, log_start_offset: int, leader_end_offset: int, broker_epoch: int, now: float
    ) -> None:
        """Update the follower's log offsets and last caught-up time from one of its fetch requests."""
        if offset >= leader_end_offset:
            self.last_caught_up = max(self.last_caught_up, now)
        elif offset >= self.last_fetch_leader_end:
            self.last_caught_up = max(self.last_caught_up, self.last_fetch)
        is_repeated = offset == self.log_end_offset and offset < self.last_fetch_leader_end
        self.repeated_fetches = self.repeated_fetches + 1 if is_repeated else 0
        self.log_end_offset = offset
        self.log_start_offset = log_start_offset
        self.last_fetch_leader_end = max(self.last_fetch_leader_end, leader_end_offset)
        self.last_fetch = now
        self.broker_epoch = broker_epoch

    def is_caught_up(self, leader_end_offset: int, now: float, max_lag_s: float) -> bool:
        """Return whether the follower has the leader's whole log, or had it within the last `max_lag_s`."""
        return self.log_end_offset == leader_end_offset or now - self.last_caught_up <= max_lag_s

    def __repr__(self) -> str:
        return f"Follower({self.broker_id}, end={self.log_end_offset}, broker_epoch={self.broker_epoch})"
