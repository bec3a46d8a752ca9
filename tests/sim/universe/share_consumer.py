"""Simulates a share group member (KIP-932) that acquires and acknowledges records.

It has one share session per leader. After any error it rejoins as a new member, and its records are redelivered when
its session or locks expire.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.client.coordinator import GroupCoordinator
from blumfeld.client.errors import ClientError, check
from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.messages.share_acknowledge import ShareAcknowledgeRequest
from blumfeld.protocol.messages.share_fetch import ShareFetchRequest, ShareFetchResponse
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.protocol.records import read_records
from tests.sim.universe.clients import ORDERS, TIMEOUT_S, Client

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

SHARERS = "sharers"
ACCEPT, RELEASE = 1, 2
GROUP_RESOURCE, SET = 32, 0
PROPERTIES = {
    "group.share.min.session.timeout.ms": "3000",
    "group.share.session.timeout.ms": "3000",
    "group.share.min.heartbeat.interval.ms": "1000",
    "group.share.heartbeat.interval.ms": "1000",
    "group.share.min.record.lock.duration.ms": "5000",
    "group.share.record.lock.duration.ms": "5000",
    "share.coordinator.state.topic.num.partitions": "1",
}

_AckBatch = ShareAcknowledgeRequest.Topic.Partition.AcknowledgementBatch


async def reset_to_earliest(cluster: ClusterClient) -> None:
    """Set the share group's share.auto.offset.reset to earliest."""
    reset = IncrementalAlterConfigsRequest.Resource.Config(
        name="share.auto.offset.reset", config_operation=SET, value="earliest"
    )
    group = IncrementalAlterConfigsRequest.Resource(
        resource_type=GROUP_RESOURCE, resource_name=SHARERS, configs=[reset]
    )

    async def attempt() -> None:
        response = await cluster.any_broker(IncrementalAlterConfigsRequest(resources=[group], validate_only=False))
        check(response.responses[0].error_code, "configs of the share group")

    await cluster.retry(attempt)


class ShareConsumer(Client):
    """A share consumer that releases a few records on first delivery and accepts the rest."""

    async def live(self) -> None:
        while not self.world.is_over:
            await self.attempt_once(self._work)

    async def _work(self) -> None:
        member_id, epoch = uuid_to_text(self.cluster.env.entropy.uuid()), 0
        coordinator = GroupCoordinator(self.cluster, SHARERS)
        sessions: dict[int, tuple[list[int], int]] = {}
        """The partitions and next epoch of the share session with each leader."""
        assigned: set[int] = set()
        try:
            while not self.world.is_over:
                names = None if epoch else [ORDERS]
                beat = ShareGroupHeartbeatRequest(
                    group_id=SHARERS, member_id=member_id, member_epoch=epoch, subscribed_topic_names=names
                )
                response = await coordinator.send(beat, timeout_ms=1_000 * TIMEOUT_S)
                check(response.error_code, "a share group heartbeat", response.error_message)
                epoch = response.member_epoch
                if response.assignment is not None:
                    assigned = {p for topic in response.assignment.topic_partitions for p in topic.partitions}
                await self._take(member_id, assigned, sessions)
                await self.rest()
        finally:
            coordinator.invalidate()
        with suppress(ClientError):
            await coordinator.send(ShareGroupHeartbeatRequest(group_id=SHARERS, member_id=member_id, member_epoch=-1))
        coordinator.invalidate()

    async def _take(self, member_id: str, assigned: set[int], sessions: dict[int, tuple[list[int], int]]) -> None:
        topic = await self.cluster.topic(ORDERS)
        led: dict[int, list[int]] = {}
        for partition in topic.partitions:
            if partition.partition_index in assigned:
                led.setdefault(partition.leader_id, []).append(partition.partition_index)
        for leader, partitions in led.items():
            known, epoch = sessions.get(leader, ([], 0))
            if known != partitions:
                epoch = 0  # Replaces the session with a new one.
            wanted = ShareFetchRequest.Topic(
                topic_id=topic.topic_id,
                partitions=[
                    ShareFetchRequest.Topic.Partition(partition_index=p, acknowledgement_batches=[]) for p in partitions
                ],
            )
            fetch = ShareFetchRequest(
                group_id=SHARERS,
                member_id=member_id,
                share_session_epoch=epoch,
                max_wait_ms=500,
                min_bytes=1,
                max_records=50,
                batch_size=50,
                topics=[] if epoch else [wanted],
                forgotten_topics_data=[],
            )
            leaders = self.world.leaders_of(partitions)
            response: ShareFetchResponse = await self.cluster.broker(leader, fetch)
            check(response.error_code, "a share fetch", response.error_message)
            is_sure = leaders == self.world.leaders_of(partitions) == {p: [leader] for p in partitions}
            batches = {
                part.partition_index: acks
                for found in response.responses
                for part in found.partitions
                if not part.error_code and (acks := self._look(part, is_sure=is_sure))
            }
            sessions[leader] = partitions, epoch + 1
            if batches:
                await self._acknowledge(member_id, leader, topic.topic_id, epoch + 1, batches)
                sessions[leader] = partitions, epoch + 2

    def _look(self, part: ShareFetchResponse.Topic.Partition, *, is_sure: bool) -> list[tuple[int, int, int]]:
        """Check the acquired records, and return each one's offset, delivery count and acknowledgement type."""
        records = [r for batch in iterate_batches(bytes(part.records or b"")) for r in read_records(batch)]
        got = []
        for acquired in part.acquired_records:
            for record in records:
                if acquired.first_offset <= record.offset <= acquired.last_offset:
                    topic_partition = ORDERS, part.partition_index
                    self.world.history.is_at(topic_partition, record.offset, bytes(record.value or b""), self.name)
                    if is_sure:
                        self.world.history.is_taken(topic_partition, record.offset, acquired.delivery_count, self.name)
                    back = acquired.delivery_count == 1 and self.world.random.random() < 0.1
                    got.append((record.offset, acquired.delivery_count, RELEASE if back else ACCEPT))
        return got

    async def _acknowledge(
        self, member_id: str, leader: int, topic_id: bytes, epoch: int, batches: dict[int, list[tuple[int, int, int]]]
    ) -> None:
        partition = ShareAcknowledgeRequest.Topic.Partition
        parts = [
            partition(
                partition_index=index,
                acknowledgement_batches=[
                    _AckBatch(first_offset=offset, last_offset=offset, acknowledge_types=[kind])
                    for offset, _, kind in acks
                ],
            )
            for index, acks in batches.items()
        ]
        request = ShareAcknowledgeRequest(
            group_id=SHARERS,
            member_id=member_id,
            share_session_epoch=epoch,
            topics=[ShareAcknowledgeRequest.Topic(topic_id=topic_id, partitions=parts)],
        )
        response = await self.cluster.broker(leader, request)
        check(response.error_code, "a share acknowledgement", response.error_message)
        for topic in response.responses:
            for part in topic.partitions:
                if not part.error_code:
                    self.world.count("shared records acknowledged")
                    for offset, deliveries, kind in batches[part.partition_index]:
                        if kind == ACCEPT:
                            self.world.history.is_done((ORDERS, part.partition_index), offset, deliveries)
