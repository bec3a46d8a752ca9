"""Share groups on this broker: the partitions that it shares out, and the members that fetch here.

Owns the table of shared partitions, the share sessions, and one timer for all locks. It is made when somebody first
fetches for a share group.

Invariants
- A shared partition is here while this broker leads the partition and some member of the group fetches here; what is
  under way is finished first. Others read its state again.
- Whoever ends its session, or loses its connection, has nothing any more.
- Nothing is shared out again once this has stopped, though the broker may still lead and be asked.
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
    """See above.

    Args:
        clock: for locks.
        config: the broker's.
        replicas: what is led here.
        states: where the states of shared partitions are kept.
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
        """Answer everybody."""
        self._is_over = True
        for shared in list(self._shared.values()):
            shared.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if self._timer is not None:
            self._timer.cancel()
        await self._pace.stop()

    def limits(self, group_id: str) -> Limits:
        """What the group may do now."""
        configs = self._replicas.image.configs.of(ConfigResource(ConfigResourceType.GROUP, group_id))
        return Limits.of(self._config, configs)

    # --- shared partitions -----------------------------------------------------------------------------------------

    def open(self, group_id: str, topic_id: bytes, index: int) -> SharedPartition | ErrorCode:
        """The partition as the group has it; it may still have to load."""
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
        """The partition if somebody has fetched from it."""
        shared = self._shared.get(ShareKey(group_id, topic_id, index))
        return self._why_not_here(topic_id, index) if shared is None else shared

    def delivering(self, key: ShareKey) -> int | None:
        """How many records are members' now; None where nobody fetches them here."""
        shared = self._shared.get(key)
        return None if shared is None or shared.deliveries is None else shared.deliveries.locked

    def of_group(self, group_id: str) -> list[SharedPartition]:
        """What the group has here."""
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
        """Nobody fetches it, and all is written: let go of it."""
        if not self.sessions.has_members(shared.key.group_id):
            shared.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    # --- members that go -------------------------------------------------------------------------------------------

    def end_session(self, key: MemberKey) -> None:
        """A member fetches here no more: others may have what it had."""
        session = self.sessions.close(key)
        if session is None:
            return
        self._pace.do(self._release(key))

    def _release(self, key: MemberKey) -> Iterator[None]:
        for shared in self.of_group(key.group_id):
            if self.sessions.has(key):
                return  # it is back, and may have others by now
            shared.release(key.member_id)
            yield

    def connection_closed(self, connection: Connection) -> None:
        """So did all that came by it."""
        for key in self.sessions.of_connection(connection):
            self.end_session(key)

    # --- leadership ------------------------------------------------------------------------------------------------

    def on_elected(self, partition: Partition) -> None:
        """What is shared here goes on, unless another broker may have led in between, and shared it out."""
        for shared in list(self._by_partition.get((partition.topic, partition.index), ())):
            shared.lead_on()

    def on_resigned(self, topic: str, index: int, leader_epoch: int | None) -> None:
        """Another broker shares the partition out from now on."""
        for shared in list(self._by_partition.get((topic, index), ())):
            shared.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    # --- locks -----------------------------------------------------------------------------------------------------

    def expire(self) -> None:
        """Let run out what is due by the clock: the timer calls this, and tests that move a clock by hand."""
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
