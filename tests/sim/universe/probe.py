"""A base class for clients that build their own requests, so that they can send ones that a broker must reject."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.produce import ProduceRequest, ProduceResponse
from blumfeld.protocol.records import Record, build_batch
from tests.sim.universe.clients import Client
from tests.sim.universe.history import Partition, Violation

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from tests.sim.universe.world import World

PRODUCE_BY_NAME = 12
"""The last version of Produce that has topic names. It adds partitions to a transaction implicitly (KIP-890)."""


class Identity(NamedTuple):
    producer_id: int
    epoch: int


def produce_request(
    topic_partition: Partition, batch: bytes, acks: int, timeout_ms: int, transactional_id: str | None = None
) -> ProduceRequest:
    data = [ProduceRequest.Topic.Partition(index=topic_partition[1], records=batch)]
    return ProduceRequest(
        transactional_id=transactional_id,
        acks=acks,
        timeout_ms=timeout_ms,
        topic_data=[ProduceRequest.Topic(name=topic_partition[0], partition_data=data)],
    )


class Probe(Client):
    """Sends single requests and interprets every response itself."""

    joins_bursts = True

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self.random = world.random
        self._number = 0
        self._leaders: dict[Partition, int] = {}

    def new_values(self, count: int) -> list[bytes]:
        """Return record values that no client has used."""
        self._number += count
        return [f"{self.name} {number}".encode() for number in range(self._number - count, self._number)]

    def batch(self, values: Sequence[bytes], identity: Identity, sequence: int, *, transactional: bool) -> bytes:
        """Build a batch with a few recurring keys and timestamps that are not in order."""
        now_ms, random = self.host.clock.time_ms(), self.random
        records = [
            Record(index, now_ms - random.randrange(2000), b"%d" % random.randrange(8), value)
            for index, value in enumerate(values)
        ]
        return build_batch(
            records,
            codec=Codec.GZIP if random.random() < 0.1 else Codec.NONE,
            producer_id=identity.producer_id,
            producer_epoch=identity.epoch,
            base_sequence=sequence,
            transactional=transactional,
        )

    async def leader_of(self, topic_partition: Partition) -> int:
        """Return the cached leader. It stays cached until it returns an error, so it may be a deposed one."""
        if topic_partition not in self._leaders:
            topic = await self.cluster.topic_now(topic_partition[0], leading=[topic_partition[1]])
            self._leaders[topic_partition] = next(
                p.leader_id for p in topic.partitions if p.partition_index == topic_partition[1]
            )
        return self._leaders[topic_partition]

    async def produce(
        self,
        topic_partition: Partition,
        batch: bytes,
        *,
        acks: int = -1,
        timeout_ms: int = 1500,
        transactional_id: str | None = None,
        version: int = PRODUCE_BY_NAME,
    ) -> tuple[ErrorCode, int]:
        """Send one batch once. Return the error code and the base offset."""
        request = produce_request(topic_partition, batch, acks, timeout_ms, transactional_id)
        leader = await self.leader_of(topic_partition)
        del self._leaders[topic_partition]
        result = await self.send_produce(self.cluster, leader, request, version)
        if result.error_code in (ErrorCode.NONE, ErrorCode.REQUEST_TIMED_OUT):
            self._leaders[topic_partition] = leader
        return ErrorCode(result.error_code), result.base_offset

    async def send_produce(
        self, cluster: ClusterClient, node_id: int, request: ProduceRequest, version: int = PRODUCE_BY_NAME
    ) -> ProduceResponse.Topic.Partition:
        """Send a request for one partition. Raise Violation if it is acknowledged before a flush that is required."""
        topic_partition = (request.topic_data[0].name, request.topic_data[0].partition_data[0].index)
        log = self.world.log_on(node_id, topic_partition)
        generation = log and log.generation
        response = await cluster.broker(node_id, request, timeout_ms=request.timeout_ms + 1000, max_version=version)
        result = response.responses[0].partition_responses[0]
        # A restart, a move or a truncation since the response was sent may have lowered the recovery point.
        is_same_log = log and log is self.world.log_on(node_id, topic_partition) and log.generation == generation
        must_be_flushed = self.world.flushes_each_write and result.error_code == ErrorCode.NONE and is_same_log
        if must_be_flushed and log.recovery_point <= result.base_offset:
            raise Violation(f"{self.name}: offset {result.base_offset} of {log} was acknowledged before its flush")
        return result

    def acknowledged(self, topic_partition: Partition, base_offset: int, values: Sequence[bytes]) -> None:
        """Record a response to acks=all."""
        self.world.counts["a record acknowledged"] += len(values)
        for offset, value in enumerate(values, base_offset):
            self.world.history.is_at(topic_partition, offset, value, self.name)

    def expect_error(self, error_code: int, what: str) -> None:
        """Raise Violation if a request that must be rejected has succeeded."""
        if error_code == ErrorCode.NONE:
            raise Violation(f"{self.name}: {what} was accepted")
        self.world.count(f"rejected: {what}")
