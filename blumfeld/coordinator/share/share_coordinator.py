"""The share coordinator service of a broker, which persists the delivery state of share partitions.

The service owns a `CoordinatorRuntime` and creates `__share_group_state`. The broker imports and creates the service
only when a share group is first used or the broker hosts a partition of that topic. Membership is handled by the group
coordinator, and record acquisition by the partition leaders.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeAlias, TypeVar

from blumfeld.config.topics import internal_segment_bytes
from blumfeld.coordinator.runtime.coordinator_runtime import CoordinatorRuntime
from blumfeld.coordinator.runtime.internal_topic import InternalTopic, replication_of
from blumfeld.coordinator.runtime.replica_log import ReplicaLog
from blumfeld.coordinator.share.config import ShareStateConfig
from blumfeld.coordinator.share.machine import (
    DeleteResult,
    InitializeResult,
    ReadResult,
    ShareMachine,
    SummaryResult,
    WriteResult,
    error_result,
)
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.internal_topics import SHARES_TOPIC

if TYPE_CHECKING:
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.kafka_config import Config
    from blumfeld.coordinator.runtime.decision import Decision, Timers
    from blumfeld.coordinator.runtime.shard import RequestTicket
    from blumfeld.coordinator.runtime.shard_log import ShardLog
    from blumfeld.coordinator.share.state import ShareKey
    from blumfeld.env.environment import Env
    from blumfeld.protocol.messages.delete_share_group_state import DeleteShareGroupStateRequest
    from blumfeld.protocol.messages.initialize_share_group_state import InitializeShareGroupStateRequest
    from blumfeld.protocol.messages.read_share_group_state import ReadShareGroupStateRequest
    from blumfeld.protocol.messages.read_share_group_state_summary import ReadShareGroupStateSummaryRequest
    from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest

R = TypeVar("R", WriteResult, ReadResult, SummaryResult, InitializeResult, DeleteResult)
Reply: TypeAlias = R | asyncio.Future[R]


class ShareCoordinator:
    """The coordinator of the `__share_group_state` partitions that this broker leads.

    Args:
        env: Provides the clock.
        config: The broker configuration.
        replicas: The local replicas. The coordinator subscribes to their leadership changes.
        controller: The channel used to create `__share_group_state`.
    """

    def __init__(self, env: Env, config: Config, replicas: ReplicaManager, controller: ControllerChannel) -> None:
        self._clock = env.clock
        self._replicas = replicas
        state_config = ShareStateConfig.of(config)

        def make_machine(log: ShardLog, timers: Timers) -> ShareMachine:
            return ShareMachine(timers, state_config, _ShardContext(replicas, log))

        self.runtime: CoordinatorRuntime[ShareMachine] = CoordinatorRuntime(
            SHARES_TOPIC,
            env.clock,
            make_machine,
            write_timeout_ms=config.int("share.coordinator.write.timeout.ms"),
            load_buffer_bytes=config.int("share.coordinator.load.buffer.size"),
            codec=Codec(config.int("share.coordinator.state.topic.compression.codec")),
        )
        self.topic = _topic(config, replicas, controller)
        self.topic.apply(replicas.image.topics)
        replicas.subscribe(self)
        for partition in replicas.partitions_of(SHARES_TOPIC).values():
            if partition.is_leader:
                self.on_elected(partition)

    async def stop(self) -> None:
        """Fail all pending requests and stop background work."""
        await self.topic.stop()
        await self.runtime.stop()

    # --- Broker events ---

    def apply(self, delta: MetadataDelta, image: MetadataImage) -> None:
        """Apply a metadata change, deleting the share state of deleted topics."""
        if delta.topics is not None:
            self.topic.apply(image.topics)
            deleted = frozenset(topic.id for topic in delta.topics.deleted.values())
            if deleted:
                self.runtime.execute_all(lambda machine, _: machine.on_topics_deleted(deleted))

    def on_elected(self, partition: Partition) -> None:
        """Load a `__share_group_state` partition that this broker leads, unless it is already loaded."""
        if partition.topic == SHARES_TOPIC:
            self.runtime.elected(partition.index, ReplicaLog(self._replicas, partition, self._clock))

    def on_resigned(self, topic: str, index: int, leader_epoch: int | None) -> None:
        """Unload a `__share_group_state` partition that this broker no longer leads.

        Partitions of other topics are ignored.
        """
        if topic == SHARES_TOPIC:
            self.runtime.resigned(index)

    # --- Requests ---

    def partition_for(self, key: ShareKey) -> int:
        """Return the `__share_group_state` partition that stores a share partition's state."""
        return self.topic.partition_for(key.text)

    def write(self, key: ShareKey, request: WriteShareGroupStateRequest.Topic.Partition) -> Reply[WriteResult]:
        """Handle WriteShareGroupState for one partition."""
        return self._submit(
            key, lambda machine, ticket, now_ms: machine.write(key, request, ticket, now_ms), WriteResult
        )

    def read(self, key: ShareKey, request: ReadShareGroupStateRequest.Topic.Partition) -> Reply[ReadResult]:
        """Handle ReadShareGroupState for one partition."""
        epoch = request.leader_epoch
        return self._submit(key, lambda machine, ticket, now_ms: machine.read(key, epoch, ticket, now_ms), ReadResult)

    def summarize(
        self, key: ShareKey, request: ReadShareGroupStateSummaryRequest.Topic.Partition
    ) -> Reply[SummaryResult]:
        """Handle ReadShareGroupStateSummary for one partition."""
        return self._submit(key, lambda machine, ticket, _: machine.summarize(key, ticket), SummaryResult)

    def initialize(
        self, key: ShareKey, request: InitializeShareGroupStateRequest.Topic.Partition
    ) -> Reply[InitializeResult]:
        """Handle InitializeShareGroupState for one partition."""
        return self._submit(
            key, lambda machine, ticket, now_ms: machine.initialize(key, request, ticket, now_ms), InitializeResult
        )

    def delete(self, key: ShareKey, request: DeleteShareGroupStateRequest.Topic.Partition) -> Reply[DeleteResult]:
        """Handle DeleteShareGroupState for one partition."""
        return self._submit(key, lambda machine, ticket, _: machine.delete(key, ticket), DeleteResult)

    def _submit(
        self, key: ShareKey, decide: Callable[[ShareMachine, RequestTicket[R], int], Decision], result_type: type[R]
    ) -> Reply[R]:
        return self.runtime.request(
            self.partition_for(key), decide, lambda error: error_result(result_type, key.partition, error)
        )


class _ShardContext:
    """The broker services that the state machine of one `__share_group_state` partition uses."""

    def __init__(self, replicas: ReplicaManager, log: ShardLog) -> None:
        self._replicas = replicas
        self.delete_before = log.delete_before

    def has_partition(self, topic_id: bytes, partition: int) -> bool:
        return self._replicas.image.topics.partition(topic_id, partition) is not None


def _topic(config: Config, replicas: ReplicaManager, controller: ControllerChannel) -> InternalTopic:
    """Return the definition of the `__share_group_state` topic, which is created on first use."""
    return InternalTopic(
        SHARES_TOPIC,
        partitions=config.int("share.coordinator.state.topic.num.partitions"),
        replication=lambda: replication_of(config, replicas.image.cluster, "share.coordinator.state.topic"),
        configs={
            "cleanup.policy": "delete",
            "compression.type": "producer",
            "retention.ms": "-1",
            "segment.bytes": internal_segment_bytes(config, "share.coordinator.state.topic.segment.bytes"),
        },
        controller=controller,
    )
