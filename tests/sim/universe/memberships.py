"""Implements group membership for simulated consumer groups (KIP-848) and streams groups (KIP-1071).

A membership tracks the target assignment. The consumer applies it asynchronously, while heartbeats continue and report
only the partitions that the consumer actually owns.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.client.consumer.membership import Member, Partition, RebalanceListener
from blumfeld.client.coordinator import COORDINATOR_MOVED_ERRORS, GroupCoordinator
from blumfeld.client.errors import ClientError, NoBroker, RequestFailed, check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest, TaskIds
from blumfeld.protocol.primitives import uuid_to_text
from tests.coordinator.group.streams.members import subtopology, topology

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.client.cluster import ClusterClient

RETRY_S = 0.2
TIMEOUT_MS = 1_000
FENCING_ERRORS = {
    ErrorCode.FENCED_MEMBER_EPOCH,
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.STALE_MEMBER_EPOCH,
    ErrorCode.GROUP_ID_NOT_FOUND,
}
"""The errors that mean the member was removed. A stale coordinator may return GROUP_ID_NOT_FOUND."""


class ModernMembership:
    """The base class of heartbeat-based members that subscribe to one topic."""

    def __init__(self, cluster: ClusterClient, group_id: str, topic: str, *, rebalance_timeout_ms: int) -> None:
        self.member = Member(uuid_to_text(cluster.env.entropy.uuid()), 0)
        self._cluster, self._coordinator = cluster, GroupCoordinator(cluster, group_id)
        self._group_id, self._topic = group_id, topic
        self._rebalance_timeout_ms = rebalance_timeout_ms
        self._interval_s = RETRY_S
        self._wanted: frozenset[Partition] = frozenset()
        self._reported: frozenset[Partition] | None = None
        """The partitions last reported to the coordinator, or None if the next heartbeat must have all fields."""

    async def _request(self, partitions: list[int] | None) -> Any:
        """Build a heartbeat that reports `partitions`, if given. It has all fields on joining or after an error."""
        raise NotImplementedError

    def _leaving(self) -> Any:
        """Build the heartbeat that leaves the group."""
        raise NotImplementedError

    def _assigned_partitions(self, response: Any) -> Iterable[int] | None:
        """Return the assigned partitions in a heartbeat response, or None if they are unchanged."""
        raise NotImplementedError

    async def run(self, listener: RebalanceListener) -> None:
        """Send heartbeats and apply assignments until cancelled."""
        moving: asyncio.Task[None] | None = None
        try:
            while True:
                wanted = self._wanted
                try:
                    await self._send_heartbeat(listener.owned)
                except RequestFailed as error:
                    self._reported = None
                    if error.code in FENCING_ERRORS:
                        if moving is not None:
                            moving.cancel()
                            moving = None
                        self.member, self._wanted = self.member._replace(generation=0), frozenset()
                        await listener.lose(listener.owned)
                        continue
                    if error.code in COORDINATOR_MOVED_ERRORS:
                        self._coordinator.invalidate()
                    elif not error.code.retriable:
                        raise
                    await asyncio.sleep(RETRY_S)
                    continue
                except NoBroker:
                    self._reported = None
                    await asyncio.sleep(RETRY_S)
                    continue
                if moving is not None and moving.done():
                    moving.result()
                    moving = None
                # The previous target may now belong to another member.
                if moving is not None and self._wanted != wanted:
                    moving.cancel()
                    moving = None
                if moving is None and listener.owned != self._wanted:
                    moving = asyncio.create_task(self._move(listener))
                if moving is None:
                    await asyncio.sleep(self._interval_s)
                else:
                    await asyncio.wait([moving], timeout=self._interval_s)
        finally:
            if moving is not None:
                moving.cancel()

    async def _move(self, owner: RebalanceListener) -> None:
        """Revoke surplus partitions, or take new ones if there is nothing to revoke."""
        if surplus := owner.owned - self._wanted:
            await owner.revoke(surplus)
        elif more := self._wanted - owner.owned:
            await owner.assign(more)

    async def _send_heartbeat(self, owned: frozenset[Partition]) -> None:
        partitions = None if owned == self._reported else sorted(partition for _, partition in owned)
        response = await self._coordinator.send(await self._request(partitions), timeout_ms=TIMEOUT_MS)
        check(response.error_code, f"the heartbeat of group {self._group_id}", response.error_message)
        self._reported, self._interval_s = owned, response.heartbeat_interval_ms / 1000
        self.member = self.member._replace(generation=response.member_epoch)
        given = self._assigned_partitions(response)
        if given is not None:
            self._wanted = frozenset((self._topic, partition) for partition in given)

    def on_commit_error(self, member: Member, code: ErrorCode) -> bool:
        """Return whether a commit error means that the member was fenced. The next heartbeat handles the rejoin."""
        return code in FENCING_ERRORS

    async def leave(self) -> None:
        """Leave the group permanently."""
        if self.member.generation > 0:
            self._coordinator.invalidate()
            with suppress(ClientError):
                await self._coordinator.send(self._leaving(), timeout_ms=TIMEOUT_MS)
        self._coordinator.invalidate()


class ConsumerMembership(ModernMembership):
    """A member of a consumer group."""

    _topic_id: bytes | None = None

    async def _request(self, partitions: list[int] | None) -> ConsumerGroupHeartbeatRequest:
        request = self._heartbeat(self.member.generation)
        if self._topic_id is None:
            (found,) = (await self._cluster.metadata([self._topic])).topics
            check(found.error_code, f"topic {self._topic}")
            self._topic_id = found.topic_id
        if self._reported is None:
            request.rebalance_timeout_ms = self._rebalance_timeout_ms
            request.subscribed_topic_names = [self._topic]
        if partitions is not None:
            mine = ConsumerGroupHeartbeatRequest.TopicPartitions(topic_id=self._topic_id, partitions=partitions)
            request.topic_partitions = [mine] if partitions else []
        return request

    def _heartbeat(self, epoch: int) -> ConsumerGroupHeartbeatRequest:
        return ConsumerGroupHeartbeatRequest(
            group_id=self._group_id, member_id=self.member.member_id, member_epoch=epoch
        )

    def _leaving(self) -> ConsumerGroupHeartbeatRequest:
        return self._heartbeat(-1)

    def _assigned_partitions(self, response: Any) -> Iterable[int] | None:
        given = response.assignment
        return None if given is None else [p for topic in given.topic_partitions for p in topic.partitions]


class StreamsMembership(ModernMembership):
    """A member of a streams group whose tasks read the topic and have a changelog."""

    async def _request(self, partitions: list[int] | None) -> StreamsGroupHeartbeatRequest:
        request = self._heartbeat(self.member.generation)
        if self._reported is None:
            request.rebalance_timeout_ms, request.process_id = self._rebalance_timeout_ms, self.member.member_id
        if self.member.generation == 0:
            changelog = f"{self._group_id}-counts-changelog"
            request.topology = topology(subtopology("0", self._topic, changelogs=(changelog,)))
        if partitions is not None:
            request.active_tasks = [TaskIds(subtopology_id="0", partitions=partitions)] if partitions else []
            request.standby_tasks, request.warmup_tasks = [], []
        return request

    def _heartbeat(self, epoch: int) -> StreamsGroupHeartbeatRequest:
        return StreamsGroupHeartbeatRequest(
            group_id=self._group_id,
            member_id=self.member.member_id,
            member_epoch=epoch,
            endpoint_information_epoch=0,
        )

    def _leaving(self) -> StreamsGroupHeartbeatRequest:
        return self._heartbeat(-1)

    def _assigned_partitions(self, response: Any) -> Iterable[int] | None:
        given = response.active_tasks
        return None if given is None else [partition for tasks in given for partition in tasks.partitions]
