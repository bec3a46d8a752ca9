"""Manage the share-partitions and share sessions of one broker.

The manager is created on the first share fetch and uses one timer for all acquisition locks.

Invariants:
- A share-partition exists while this broker leads the partition and a member of the group has a share session on this
  broker. An idle share-partition is dropped only after its pending writes finish, and its state is reloaded on the next
  use.
- A member that ends its session or loses its connection releases all of its records.
- No share-partition is opened after `stop`, even if the broker still leads partitions and receives requests.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from typing import TYPE_CHECKING, TypeVar

from blumfeld.broker.share.limits import ShareGroupLimits
from blumfeld.broker.share.share_partition import SharePartition, WriteDeadLetters
from blumfeld.broker.share.share_session_cache import Connection, MemberKey, ShareSessionCache
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.concurrency.time_slicing import TimeSlicer
from blumfeld.config.group_options import DEAD_LETTER_TOPIC
from blumfeld.coordinator.runtime.deadlines import DeadlineQueue
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.kafka_config import Config
    from blumfeld.coordinator.share.persister import SharePersister
    from blumfeld.env.clock import Clock

K = TypeVar("K")

_log = logging.getLogger("blumfeld.broker.dead_letter_queue")


class SharePartitionManager:
    """The share-partitions and share sessions of one broker.

    Args:
        clock: The clock for acquisition locks.
        config: The broker's configuration.
        replicas: The broker's replica manager.
        states: The persister for share-partition state.
        write_dead_letters: A function that starts a write to a group's dead letter queue.
    """

    def __init__(
        self,
        clock: Clock,
        config: Config,
        replicas: ReplicaManager,
        states: SharePersister,
        write_dead_letters: WriteDeadLetters,
    ) -> None:
        self.sessions = ShareSessionCache(config.int("group.share.max.share.sessions"))
        self._clock = clock
        self._config = config
        self._default_limits = ShareGroupLimits.of(config, {})
        self._replicas = replicas
        self._states = states
        self._write_dead_letters = write_dead_letters
        self._has_warned_of_level = False
        self._share_partitions: dict[tuple[str, bytes, int], SharePartition] = {}
        """The open share-partitions. A plain tuple equals a `ShareKey` and is faster to build."""
        self._by_group: dict[str, dict[SharePartition, None]] = {}
        self._limits: dict[str, tuple[object, object, ShareGroupLimits]] = {}
        """The settings of the groups in `_by_group`, each after the configs and features that it was read from."""
        self._by_partition: dict[tuple[str, int], dict[SharePartition, None]] = {}
        self._locks = DeadlineQueue()
        self._time_slicer = TimeSlicer(clock.monotonic)
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_ms = 0
        self._is_stopped = False
        replicas.subscribe(self)

    async def stop(self) -> None:
        """Close all share-partitions, which fails their pending requests."""
        self._is_stopped = True
        for share_partition in list(self._share_partitions.values()):
            share_partition.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if self._timer is not None:
            self._timer.cancel()
        await self._time_slicer.stop()

    def limits(self, group_id: str) -> ShareGroupLimits:
        """Return a group's current settings."""
        image = self._replicas.image
        cached = self._limits.get(group_id)
        if cached is not None and cached[0] is image.configs and cached[1] is image.features:
            return cached[2]
        limits = self._read_limits(image, group_id)
        if group_id in self._by_group:
            self._limits[group_id] = (image.configs, image.features, limits)
        return limits

    def _read_limits(self, image: MetadataImage, group_id: str) -> ShareGroupLimits:
        configs = image.configs.of(ConfigResource(ConfigResourceType.GROUP, group_id))
        if not configs:
            return self._default_limits
        has_queues = image.features.has_dead_letter_queues
        if not has_queues and not self._has_warned_of_level and configs.get(DEAD_LETTER_TOPIC, "").strip():
            self._has_warned_of_level = True
            _log.warning(
                "Share group %r sets %s, but no group's records reach a dead letter queue while share.version is below "
                "2. Run `blumfeld features --release 4.4` to preview the upgrade",
                group_id,
                DEAD_LETTER_TOPIC,
            )
        return ShareGroupLimits.of(self._config, configs, has_queues=has_queues)

    # Share-partitions.

    def open(self, group_id: str, topic_id: bytes, index: int) -> SharePartition | ErrorCode:
        """Return a group's share-partition, creating it if necessary.

        Return an error code if the share-partition is unavailable. A returned share-partition may still be loading its
        state.
        """
        if self._is_stopped:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        share_partition = self._share_partitions.get((group_id, topic_id, index))
        return self._create(group_id, topic_id, index) if share_partition is None else share_partition

    def _create(self, group_id: str, topic_id: bytes, index: int) -> SharePartition | ErrorCode:
        key = ShareKey(group_id, topic_id, index)
        partition = self._replicas.find(topic_id, index)
        if partition is None or not partition.is_leader:
            return self._missing_partition_error(topic_id, index)
        share_partition = self._share_partitions[key] = SharePartition(
            key,
            partition,
            self._states,
            self._clock,
            lambda: self.limits(group_id),
            write_dead_letters=self._write_dead_letters,
            wake=self._replicas.wake,
            on_closed=self._closed,
            on_lock=self._expect_lock,
            on_idle=self._on_idle,
        )
        self._by_group.setdefault(group_id, {})[share_partition] = None
        self._by_partition.setdefault((partition.topic, index), {})[share_partition] = None
        share_partition.load()
        return share_partition if not share_partition.error else share_partition.error

    def find(self, group_id: str, topic_id: bytes, index: int) -> SharePartition | ErrorCode:
        """Return a share-partition that is already open, or an error."""
        share_partition = self._share_partitions.get((group_id, topic_id, index))
        return self._missing_partition_error(topic_id, index) if share_partition is None else share_partition

    def acquired_count(self, key: ShareKey) -> int | None:
        """Return the number of acquired records of a share-partition.

        Return None until the share-partition is open and loaded.
        """
        share_partition = self._share_partitions.get(key)
        return (
            None if share_partition is None or share_partition.deliveries is None else share_partition.deliveries.locked
        )

    def of_group(self, group_id: str) -> list[SharePartition]:
        """Return a group's open share-partitions."""
        return list(self._by_group.get(group_id, ()))

    def _missing_partition_error(self, topic_id: bytes, index: int) -> ErrorCode:
        topic = self._replicas.image.topics.get_by_id(topic_id)
        if topic is None:
            return ErrorCode.UNKNOWN_TOPIC_ID
        error = self._replicas.missing_partition_error(topic.name, index)
        local = self._replicas.find(topic_id, index)
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if local is not None and local.is_leader else error

    def _closed(self, share_partition: SharePartition) -> None:
        del self._share_partitions[share_partition.key]
        _discard(self._by_group, share_partition.key.group_id, share_partition)
        self._limits.pop(share_partition.key.group_id, None)
        _discard(
            self._by_partition, (share_partition.partition.topic, share_partition.partition.index), share_partition
        )
        self._locks.cancel(share_partition)

    def _on_idle(self, share_partition: SharePartition) -> None:
        """Close an idle share-partition if its group has no sessions on this broker."""
        if not self.sessions.has_members(share_partition.key.group_id):
            share_partition.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    # Departing members.

    def end_session(self, key: MemberKey) -> None:
        """Close a member's share session and release its records."""
        session = self.sessions.close(key)
        if session is None:
            return
        self._time_slicer.do(self._release(key))

    def _release(self, key: MemberKey) -> Iterator[None]:
        for share_partition in self.of_group(key.group_id):
            if self.sessions.has(key):
                return  # the member has a new session and may hold new records
            share_partition.release(key.member_id)
            yield

    def connection_closed(self, connection: Connection) -> None:
        """End all share sessions of a closed connection."""
        for key in self.sessions.of_connection(connection):
            self.end_session(key)

    # Leadership changes.

    def on_elected(self, partition: Partition) -> None:
        """Pass a partition's new leader epoch to its share-partitions, after this broker has become the leader."""
        for share_partition in list(self._by_partition.get((partition.topic, partition.index), ())):
            share_partition.update_leader_epoch()

    def on_resigned(self, topic: str, index: int, leader_epoch: int | None) -> None:
        """Close the share-partitions of a partition that this broker no longer leads."""
        for share_partition in list(self._by_partition.get((topic, index), ())):
            share_partition.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    # Acquisition locks.

    def expire(self) -> None:
        """Release the records whose acquisition locks have expired, in all share-partitions."""
        self._time_slicer.do(self._expire())

    def _expire(self) -> Iterator[None]:
        now_ms = self._now_ms()
        while (share_partition := self._locks.pop(now_ms)) is not None:
            assert isinstance(share_partition, SharePartition)
            share_partition.expire()
            yield
        due_ms = self._locks.next_due()
        if due_ms is not None:
            self._set_timer(due_ms)

    def _expect_lock(self, share_partition: SharePartition, due_ms: int) -> None:
        self._locks.schedule(share_partition, due_ms)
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


def _discard(table: dict[K, dict[SharePartition, None]], name: K, share_partition: SharePartition) -> None:
    found = table[name]
    del found[share_partition]
    if not found:
        del table[name]
