"""Group members that keep sending requests after they have lost their partitions.

Each scenario runs two members of a group through a rebalance. Faults may interrupt it at any step; a step that
should succeed then ends the scenario, but a step that must be rejected never succeeds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.client.consumer.membership import Member
from blumfeld.client.coordinator import GroupCoordinator
from blumfeld.client.errors import ClientError, check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from blumfeld.protocol.messages.join_group import JoinGroupRequest
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.sync_group import SyncGroupRequest
from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
from tests.sim.universe.clients import PAYMENTS, SESSION_MS, TRANSIENT_ERRORS
from tests.sim.universe.coordinator_checks import OFFSETS_LOG
from tests.sim.universe.history import Violation
from tests.sim.universe.probe import Probe

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Request

TIMEOUT_MS = 4_000


class ZombieMember(Probe):
    """Runs one scenario after another, each in a new group."""

    joins_bursts = False

    async def live(self) -> None:
        while not self.world.is_ending:
            self._group = self.new_values(1)[0].decode().replace(" ", "-")
            self._links = [GroupCoordinator(self.cluster, self._group) for _ in range(2)]
            await self.attempt_once(
                self.random.choice((self._classic, self._static, self._consumer, self._commit_and_fetch))
            )
            for link in self._links:
                link.invalidate()
            for _ in range(3):
                await self.rest()

    async def _ask(self, request: Request, link: int = 0, version: int | None = None) -> Any:
        return await self._links[link].send(request, timeout_ms=TIMEOUT_MS, max_version=version)

    async def _maybe_wait(self) -> None:
        """Leave time for the coordinator to move, so that its successor has to reject the zombie."""
        if self.random.random() < 0.4:
            await asyncio.sleep(self.random.uniform(0.0, 2.5))
            self._links[0].invalidate()

    # --- classic groups -----------------------------------------------------------------------------------------

    async def _classic(self) -> None:
        began_s = self.world.universe.elapsed_s
        first = await self._sync(await self._join("", None, 0), b"first")
        joining = asyncio.ensure_future(self._join("", None, 1))
        try:
            await asyncio.sleep(0.1)
            current = await self._join(first.member_id, None, 0)
            second = await joining
        finally:
            joining.cancel()
            await asyncio.gather(joining, return_exceptions=True)
        if second.generation <= first.generation and not self.world.had_deposed_leader(OFFSETS_LOG):
            raise Violation(f"{self.name}: {second} joined the completed generation of {first}")
        if current.generation != second.generation or current.generation <= first.generation:
            return
        await self._sync(current, b"second", second)
        if await self._assignment(second, []) != b"second " + second.member_id.encode():
            raise Violation(f"{self.name}: {second} got another assignment than the leader sent")
        await self._maybe_wait()
        deleted = await self._ask(DeleteGroupsRequest(groups_names=[self._group]))
        if not deleted.results[0].error_code:  # Only a group whose members have timed out can be deleted.
            if self.world.universe.elapsed_s - began_s < SESSION_MS / 1000:
                raise Violation(f"{self.name}: group {self._group} was deleted while it had members")
            return
        await self._expect_fenced(first, "an old generation")
        await self._expect_fenced(current._replace(member_id="unknown"), "an unknown member")
        leaving = LeaveGroupRequest.Member(member_id=second.member_id)
        check((await self._ask(LeaveGroupRequest(group_id=self._group, members=[leaving]))).error_code, "LeaveGroup")
        last = await self._sync(await self._join(first.member_id, None, 0), b"third")
        if last.generation <= current.generation:
            return  # The coordinator has moved. A member's departure is durable only with the next generation.
        await self._expect_fenced(second._replace(generation=last.generation), "a member that left")

    async def _static(self) -> None:
        first = await self._sync(await self._join("", "instance", 0), b"first")
        second = await self._sync(await self._join("", "instance", 1), b"second")
        await self._maybe_wait()
        await self._expect_fenced(first._replace(generation=second.generation), "a replaced static member")

    async def _join(self, member_id: str, instance_id: str | None, link: int) -> Member:
        request = JoinGroupRequest(
            group_id=self._group,
            session_timeout_ms=2 * SESSION_MS,
            rebalance_timeout_ms=SESSION_MS,
            member_id=member_id,
            group_instance_id=instance_id,
            protocol_type="probe",
            protocols=[JoinGroupRequest.Protocol(name="probe", metadata=b"")],
        )
        response = await self._ask(request, link)
        if response.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            return await self._join(response.member_id, instance_id, link)
        check(response.error_code, "JoinGroup")
        return Member(response.member_id, response.generation_id, instance_id)

    def _sync_request(self, member: Member, assignments: list[SyncGroupRequest.Assignment]) -> SyncGroupRequest:
        return SyncGroupRequest(
            group_id=self._group,
            generation_id=member.generation,
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            protocol_type="probe",
            protocol_name="probe",
            assignments=assignments,
        )

    async def _assignment(self, member: Member, assignments: list[SyncGroupRequest.Assignment]) -> bytes:
        response = await self._ask(self._sync_request(member, assignments))
        check(response.error_code, "SyncGroup")
        if self.world.monitor.coordinators.generations.get(self._group, 0) < member.generation:
            raise Violation(f"{self.name}: {member} got its assignment before the generation was committed")
        return bytes(response.assignment)

    async def _sync(self, leader: Member, label: bytes, *others: Member) -> Member:
        """Complete a generation, which makes it durable."""
        assignments = [
            SyncGroupRequest.Assignment(member_id=member.member_id, assignment=label + b" " + member.member_id.encode())
            for member in (leader, *others)
        ]
        await self._assignment(leader, assignments)
        return leader

    async def _expect_fenced(self, zombie: Member, label: str) -> None:
        await self._expect_commits_rejected(zombie, 0, label)
        heartbeat = HeartbeatRequest(
            group_id=self._group,
            generation_id=zombie.generation,
            member_id=zombie.member_id,
            group_instance_id=zombie.instance_id,
        )
        for name, request in (("Heartbeat", heartbeat), ("SyncGroup", self._sync_request(zombie, []))):
            response = await self._ask(request)
            if not self.world.had_deposed_leader(OFFSETS_LOG):
                self.expect_error(response.error_code, f"{name} of {label}")

    # --- consumer groups (KIP-848) ------------------------------------------------------------------------------

    async def _consumer(self) -> None:
        self._topic_id = (await self.cluster.topic(PAYMENTS, leading=())).topic_id
        first, owned = await self._heartbeat_until_assigned(Member("first", 0))
        await self._heartbeat(first, owned)
        second, early = await self._heartbeat(Member("second", 0), set())
        _, kept = await self._heartbeat(first, owned)
        await self._heartbeat(first, owned)  # It still owns the partitions that it was asked to revoke.
        await self._maybe_wait()
        second, later = await self._heartbeat(second, early)
        await self._heartbeat(first, owned)  # Raises if it was removed from the group, which frees its partitions.
        if (early | later) & owned:
            raise Violation(f"{self.name}: partitions {early | later} were assigned before their owner revoked them")
        current, _ = await self._heartbeat(first, kept)
        second, taken = await self._heartbeat_until_assigned(second)
        await self._maybe_wait()
        if taken <= owned:
            await self._expect_commits_rejected(first, min(taken), "an old member epoch")
            response = await self._ask(self._heartbeat_request(first, owned))
            if current.generation > first.generation and not self.world.had_deposed_leader(OFFSETS_LOG):
                self.expect_error(response.error_code, "a heartbeat with an old epoch and revoked partitions")
        await self._ask(self._heartbeat_request(second._replace(generation=-1), None))
        check((await self._ask(self._heartbeat_request(current._replace(generation=-1), None))).error_code, "leaving")
        await self._expect_commits_rejected(current, 0, "a consumer that left")

    def _heartbeat_request(self, member: Member, owned: set[int] | None) -> ConsumerGroupHeartbeatRequest:
        request = ConsumerGroupHeartbeatRequest(
            group_id=self._group, member_id=member.member_id, member_epoch=member.generation
        )
        if owned is not None:
            topic = ConsumerGroupHeartbeatRequest.TopicPartitions(topic_id=self._topic_id, partitions=sorted(owned))
            request.topic_partitions = [topic] if owned else []
            request.rebalance_timeout_ms, request.subscribed_topic_names = 2 * SESSION_MS, [PAYMENTS]
        return request

    async def _heartbeat(self, member: Member, owned: set[int]) -> tuple[Member, set[int]]:
        """Report the owned partitions. Return the member's epoch and its assignment."""
        response = await self._ask(self._heartbeat_request(member, owned))
        check(response.error_code, "ConsumerGroupHeartbeat")
        if response.assignment is not None:
            owned = {index for topic in response.assignment.topic_partitions for index in topic.partitions}
        return member._replace(generation=response.member_epoch), owned

    async def _heartbeat_until_assigned(self, member: Member) -> tuple[Member, set[int]]:
        for _ in range(5):
            member, assigned = await self._heartbeat(member, set())
            if assigned:
                return member, assigned
            await asyncio.sleep(0.3)
        raise ClientError(f"{member} was not assigned a partition")

    # --- offset commits -----------------------------------------------------------------------------------------

    async def _commit_and_fetch(self) -> None:
        """Fetch an offset while it is being committed. Neither response may reveal it before it is replicated."""
        committed = self.world.monitor.coordinators.offsets

        async def commit(offset: int) -> int:
            topic = OffsetCommitRequest.Topic
            partitions = [topic.Partition(partition_index=0, committed_offset=offset, committed_metadata="")]
            topics = [topic(name=PAYMENTS, partitions=partitions)]
            response = await self._ask(OffsetCommitRequest(group_id=self._group, member_id="", topics=topics), 0, 9)
            check(response.topics[0].partitions[0].error_code, "OffsetCommit")
            return offset

        async def fetch() -> int:
            group = OffsetFetchRequest.Group
            groups = [group(group_id=self._group, topics=[group.Topic(name=PAYMENTS, partition_indexes=[0])])]
            response = (await self._ask(OffsetFetchRequest(groups=groups), 1, 9)).groups[0]
            check(response.error_code, "OffsetFetch")
            return int(response.topics[0].partitions[0].committed_offset)

        async def reveal(request: Awaitable[int]) -> None:
            with suppress(*TRANSIENT_ERRORS):
                offset = await request
                if offset >= 0 and (self._group, offset) not in committed:
                    raise Violation(f"{self.name}: offset {offset} was returned before it was committed in the log")

        for offset in range(4):
            await asyncio.gather(reveal(commit(offset)), reveal(fetch()))

    async def _expect_commits_rejected(self, zombie: Member, partition: int, label: str) -> None:
        fields: dict[str, Any] = {
            "group_id": self._group,
            "generation_id_or_member_epoch": zombie.generation,
            "member_id": zombie.member_id,
            "group_instance_id": zombie.instance_id,
        }
        offset: dict[str, Any] = {"partition_index": partition, "committed_offset": 1, "committed_metadata": ""}
        topics = [OffsetCommitRequest.Topic(name=PAYMENTS, partitions=[OffsetCommitRequest.Topic.Partition(**offset)])]
        response = await self._ask(OffsetCommitRequest(topics=topics, **fields), version=9)
        self.expect_error(response.topics[0].partitions[0].error_code, f"OffsetCommit of {label}")
        if self.world.transaction_version < 2 or self.random.random() < 0.6:
            return
        coordinator = await self.cluster.coordinator(self._group, of_transactions=True)
        initialize = InitProducerIdRequest(transactional_id=self._group, transaction_timeout_ms=1000)
        producer = await self.cluster.broker(coordinator, initialize, timeout_ms=TIMEOUT_MS)
        check(producer.error_code, "InitProducerId")
        topic = TxnOffsetCommitRequest.Topic
        request = TxnOffsetCommitRequest(
            transactional_id=self._group,
            producer_id=producer.producer_id,
            producer_epoch=producer.producer_epoch,
            topics=[topic(name=PAYMENTS, partitions=[topic.Partition(**offset)])],
            **fields,
        )
        response = await self._ask(request, version=5)
        self.expect_error(response.topics[0].partitions[0].error_code, f"TxnOffsetCommit of {label}")
