"""Manage the share-partitions and share sessions of one broker.

The manager is created on the first share fetch and uses one timer for all acquisition locks.

Invariants:
- A share-partition exists while this broker leads the partition and a member of the group has a session here. Pending
  writes finish before an idle one is dropped, and its state is reloaded on the next use.
- A member that ends its session or loses its connection releases all of its records.
- No share-partition is opened after `stop`, even if the broker still leads partitions and receives requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, TypeVar

from blumfeld.broker.share.limits import Limits
from blumfeld.broker.share.share_partition import SharedPartition
from blumfeld.broker.share.share_session_cache import Connection, MemberKey, ShareSessions
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.concurrency.time_slicing import Pace
from blumfeld.coordinator.runtime.deadlines import DeadlineQueue
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.sources import Config
    from blumfeld.coordinator.share.persister import ShareStates
    from blumfeld.env.clock import Clock

K = TypeVar("K")


class Sharing:
    """The share-partitions and share sessions of one broker.

    Args:
        clock: The clock for acquisition locks.
        config: The broker's configuration.
        replicas: The broker's replica manager.
        states: The persister for share-partition state.
    """

    def __init__(self, clock: Clock, config: Config, replicas: ReplicaManager, states: ShareStates) -> None:
        self.sessions = ShareSessions(config.int("group.share.max.share.sessions"))
        self._clock = clock
        self._config = config
        self._replicas = replicas
        self._states = states
        self._shared: dict[ShareKey, SharedPartition] = {}
        self._by_group: dict[str, dict[SharedPartition, None]] = {}
        self._by_partition: dict[tuple[str, int], dict[SharedPartition, None]] = {}
        self._locks = DeadlineQueue()
        self._pace = Pace(clock.monotonic)
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_ms = 0
        self._is_over = False
        replicas.subscribe(self)

    async def stop(self) -> None:
        """Close all share-partitions, which fails their pending requests."""
        self._is_over = True
        for shared in list(self._shared.values()):
            shared.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if self._timer is not None:
            self._timer.cancel()
        await self._pace.stop()

    def limits(self, group_id: str) -> Limits:
        """Return a group's current settings."""
        configs = self._replicas.image.configs.of(ConfigResource(ConfigResourceType.GROUP, group_id))
        return Limits.of(self._config, configs)

    # Share-partitions.

    def open(self, group_id: str, topic_id: bytes, index: int) -> SharedPartition | ErrorCode:
        """Return a share-partition, creating it if necessary, or an error. It may still be loading."""
        if self._is_over:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        key = ShareKey(group_id, topic_id, index)
        shared = self._shared.get(key)
        if shared is not None:
            return shared
        partition = self._replicas.find(topic_id, index)
        if partition is None or not partition.is_leader:
            return self._why_not_here(topic_id, index)
        shared = self._shared[key] = SharedPartition(
            key,
            partition,
            self._states,
            self._clock,
            lambda: self.limits(group_id),
            wake=self._replicas.wake,
            on_closed=self._closed,
            on_lock=self._expect_lock,
            on_idle=self._is_idle,
        )
        self._by_group.setdefault(group_id, {})[shared] = None
        self._by_partition.setdefault((partition.topic, index), {})[shared] = None
        shared.load()
        return shared if not shared.error else shared.error

    def find(self, group_id: str, topic_id: bytes, index: int) -> SharedPartition | ErrorCode:
        """Return a share-partition that is already open, or an error."""
        shared = self._shared.get(ShareKey(group_id, topic_id, index))
        return self._why_not_here(topic_id, index) if shared is None else shared

    def delivering(self, key: ShareKey) -> int | None:
        """Return the number of acquired records of a share-partition, or None if it is not open and loaded."""
        shared = self._shared.get(key)
        return None if shared is None or shared.deliveries is None else shared.deliveries.locked

    def of_group(self, group_id: str) -> list[SharedPartition]:
        """Return a group's open share-partitions."""
        return list(self._by_group.get(group_id, ()))

    def _why_not_here(self, topic_id: bytes, index: int) -> ErrorCode:
        topic = self._replicas.image.topics.get_by_id(topic_id)
        if topic is None:
            return ErrorCode.UNKNOWN_TOPIC_ID
        why = self._replicas.why_missing(topic.name, index)
        here = self._replicas.find(topic_id, index)
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if here is not None and here.is_leader else why

    def _closed(self, shared: SharedPartition) -> None:
        del self._shared[shared.key]
        _discard(self._by_group, shared.key.group_id, shared)
        _discard(self._by_partition, (shared.partition.topic, shared.partition.index), shared)
        self._locks.cancel(shared)

    def _is_idle(self, shared: SharedPartition) -> None:
        """Close an idle share-partition if its group has no sessions on this broker."""
        if not self.sessions.has_members(shared.key.group_id):
            shared.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    # Departing members.

    def end_session(self, key: MemberKey) -> None:
        """Close a member's share session and release its records."""
        session = self.sessions.close(key)
        if session is None:
            return
        self._pace.do(self._release(key))

    def _release(self, key: MemberKey) -> Iterator[None]:
        for shared in self.of_group(key.group_id):
            if self.sessions.has(key):
                return  # the member has a new session and may hold new records
            shared.release(key.member_id)
            yield

    def connection_closed(self, connection: Connection) -> None:
        """End all share sessions of a closed connection."""
        for key in self.sessions.of_connection(connection):
            self.end_session(key)

    # Leadership changes.

    def on_elected(self, partition: Partition) -> None:
        """Keep the partition's share-partitions in a new leader epoch, unless an epoch was skipped."""
        for shared in list(self._by_partition.get((partition.topic, partition.index), ())):
            shared.lead_on()

    def on_resigned(self, topic: str, index: int, leader_epoch: int | None) -> None:
        """Close the share-partitions of a partition that this broker no longer leads."""
        for shared in list(self._by_partition.get((topic, index), ())):
            shared.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    # Acquisition locks.

    def expire(self) -> None:
        """Expire all locks that are due. Called by the timer and when a test advances the clock."""
        self._pace.do(self._expire())

    def _expire(self) -> Iterator[None]:
        now_ms = self._now_ms()
        while (shared := self._locks.pop(now_ms)) is not None:
            assert isinstance(shared, SharedPartition)
            shared.expire()
            yield
        due_ms = self._locks.next_due()
        if due_ms is not None:
            self._set_timer(due_ms)

    def _expect_lock(self, shared: SharedPartition, due_ms: int) -> None:
        self._locks.schedule(shared, due_ms)
        if self._timer is None or due_ms < self._timer_due_ms:
            self._set_timer(due_ms)

    def _set_timer(self, due_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_due_ms = due_ms
        delay_s = max(due_ms - self._now_ms(), 0) / 1000
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self.expire()

    def _now_ms(self) -> int:
        return int(self._clock.elapsed() * 1000)


def _discard(table: dict[K, dict[SharedPartition, None]], name: K, shared: SharedPartition) -> None:
    found = table[name]
    del found[shared]
    if not found:
        del table[name]
