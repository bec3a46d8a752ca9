"""The share coordinator of one broker: where share groups stand in partitions, kept for these partitions' leaders.

Owns the runtime over `__share_group_state`, and that topic's creation. It is made when a share group is first asked
for, or when a partition of the topic is here: a broker without share groups imports none of this. Who is a member of
such a group is the group coordinator's to know; who has which record for now, the partition's leader's.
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
from blumfeld.coordinator.share.machine import Deleted, Initialized, Read, ShareMachine, Summary, Written, refused
from blumfeld.protocol.compression import Codec

if TYPE_CHECKING:
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.sources import Config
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

R = TypeVar("R", Written, Read, Summary, Initialized, Deleted)
Reply: TypeAlias = R | asyncio.Future[R]

SHARES_TOPIC = "__share_group_state"


class ShareCoordinator:
    """Share states of the partitions of `__share_group_state` that this broker leads.

    Args: env: the clock. config: the broker's. replicas: the replicas here; the coordinator subscribes to their
    leadership. controller: who creates the topic.
    """

    def __init__(self, env: Env, config: Config, replicas: ReplicaManager, controller: ControllerChannel) -> None:
        self._clock = env.clock
        self._replicas = replicas
        state_config = ShareStateConfig.of(config)

        def make_machine(log: ShardLog, timers: Timers) -> ShareMachine:
            return ShareMachine(timers, state_config, _Surroundings(replicas, log))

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
        """Refuse all who wait; end what is under way."""
        await self.topic.stop()
        await self.runtime.stop()

    # --- what the broker tells -------------------------------------------------------------------------------------

    def apply(self, delta: MetadataDelta, image: MetadataImage) -> None:
        """Metadata was applied to the replicas: the states of deleted topics go."""
        if delta.topics is not None:
            self.topic.apply(image.topics)
            deleted = frozenset(topic.id for topic in delta.topics.deleted.values())
            if deleted:
                self.runtime.tell_all(lambda machine, _: machine.forget_topics(deleted))

    def on_elected(self, partition: Partition) -> None:
        """This broker leads a partition, perhaps as before."""
        if partition.topic == SHARES_TOPIC:
            self.runtime.elected(partition.index, ReplicaLog(self._replicas, partition, self._clock))

    def on_resigned(self, topic: str, index: int, leader_epoch: int | None) -> None:
        """This broker leads it no more."""
        if topic == SHARES_TOPIC:
            self.runtime.resigned(index)

    # --- states ----------------------------------------------------------------------------------------------------

    def partition_for(self, key: ShareKey) -> int:
        """The partition of `__share_group_state` that the state belongs to."""
        return self.topic.partition_for(key.text)

    def write(self, key: ShareKey, request: WriteShareGroupStateRequest.Topic.Partition) -> Reply[Written]:
        """WriteShareGroupState of one partition."""
        return self._ask(key, lambda machine, ticket, now_ms: machine.write(key, request, ticket, now_ms), Written)

    def read(self, key: ShareKey, request: ReadShareGroupStateRequest.Topic.Partition) -> Reply[Read]:
        """ReadShareGroupState of one partition."""
        epoch = request.leader_epoch
        return self._ask(key, lambda machine, ticket, now_ms: machine.read(key, epoch, ticket, now_ms), Read)

    def summarize(self, key: ShareKey, request: ReadShareGroupStateSummaryRequest.Topic.Partition) -> Reply[Summary]:
        """ReadShareGroupStateSummary of one partition."""
        return self._ask(key, lambda machine, ticket, _: machine.summarize(key, ticket), Summary)

    def initialize(
        self, key: ShareKey, request: InitializeShareGroupStateRequest.Topic.Partition
    ) -> Reply[Initialized]:
        """InitializeShareGroupState of one partition."""
        return self._ask(
            key, lambda machine, ticket, now_ms: machine.initialize(key, request, ticket, now_ms), Initialized
        )

    def delete(self, key: ShareKey, request: DeleteShareGroupStateRequest.Topic.Partition) -> Reply[Deleted]:
        """DeleteShareGroupState of one partition."""
        return self._ask(key, lambda machine, ticket, _: machine.delete(key, ticket), Deleted)

    def _ask(
        self, key: ShareKey, decide: Callable[[ShareMachine, RequestTicket[R], int], Decision], kind: type[R]
    ) -> Reply[R]:
        return self.runtime.request(self.partition_for(key), decide, lambda error: refused(kind, key.partition, error))


class _Surroundings:
    """What the machine of one partition needs of the world."""

    def __init__(self, replicas: ReplicaManager, log: ShardLog) -> None:
        self._replicas = replicas
        self.delete_before = log.delete_before

    def has_partition(self, topic_id: bytes, partition: int) -> bool:
        return self._replicas.image.topics.partition(topic_id, partition) is not None


def _topic(config: Config, replicas: ReplicaManager, controller: ControllerChannel) -> InternalTopic:
    """`__share_group_state`: what is not configured follows the brokers that there are, so that one is enough."""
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
