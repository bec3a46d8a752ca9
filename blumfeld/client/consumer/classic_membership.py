"""Group membership with the classic rebalance protocol.

A member repeats this cycle: JoinGroup, SyncGroup, apply the assignment, send heartbeats. Error handling and message
encoding are in `classic_state`, and the assignment strategies are in `assignors`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Collection, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from blumfeld.client.consumer.assignors import COOPERATIVE_STICKY, RANGE, Assignor
from blumfeld.client.consumer.classic_state import (
    Reaction,
    after,
    assigned_in,
    before_joining,
    change,
    encoded,
    reaction_to,
    subscription_of,
    subscriptions_in,
)
from blumfeld.client.consumer.membership import Member, Owner, Partition
from blumfeld.client.coordinator import GroupCoordinator
from blumfeld.client.errors import NoBroker, RequestFailed, check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
from blumfeld.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.protocol.messages.sync_group import SyncGroupRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

PROTOCOL_TYPE: Final = "consumer"
RETRY_S: Final = 0.1
TOPICS_AGE_S: Final = 30.0
"""The interval at which the group leader refreshes the partition counts."""
GRACE_MS: Final = 5_000
"""The time allowed for a JoinGroup response beyond the rebalance timeout; also the LeaveGroup timeout."""


class ClassicMembership:
    """A member of a classic group.

    Args:
        topics: The topics to subscribe to.
        assignors: The supported assignors, in order of preference. The group selects one that all members support.
        instance_id: The `group.instance.id` of a static member, which can restart without a rebalance (KIP-345).
        session_timeout_ms: How long the coordinator waits for a heartbeat before it removes the member.
        rebalance_timeout_ms: How long the coordinator waits for the member to rejoin during a rebalance.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        group_id: str,
        topics: Collection[str],
        *,
        assignors: Sequence[Assignor] = (RANGE, COOPERATIVE_STICKY),
        instance_id: str | None = None,
        session_timeout_ms: int = 45_000,
        rebalance_timeout_ms: int = 300_000,
        heartbeat_interval_ms: int = 3_000,
    ) -> None:
        self.member = Member(instance_id=instance_id)
        """The identity used for commits: that of the last generation joined, even if the member was removed since.

        The identity is never cleared, because brokers accept a transactional commit without a member ID unchecked.
        """
        self._joining = self.member
        """The identity used for the next JoinGroup request."""
        self._cluster = cluster
        self._coordinator = GroupCoordinator(cluster, group_id)
        self._group_id = group_id
        self._topics = frozenset(topics)
        self._assignors = {assignor.name: assignor for assignor in assignors}
        self._is_cooperative = all(assignor.is_cooperative for assignor in assignors)
        self._session_timeout_ms = session_timeout_ms
        self._rebalance_timeout_ms = rebalance_timeout_ms
        self._interval_s = heartbeat_interval_ms / 1000
        self._given_in = -1
        """The generation of the last assignment."""
        self._led: dict[str, int] | None = None
        """The partition counts that the assignment was based on, or None if this member is not the leader."""
        self._watched: frozenset[str] = frozenset()
        """The topics that the whole group subscribes to, if this member is the leader."""
        self._refusal: ErrorCode | None = None
        self._was_refused = asyncio.Event()

    async def run(self, owner: Owner) -> None:
        """Take part in the group until cancelled. Raise RequestFailed if the coordinator returns a fatal error."""
        while True:
            try:
                await self._give_back(owner)
                joined = await self._join(owner.owned)
                assigned = await self._sync(joined)
                if not await self._take(owner, assigned):
                    await self._beat()
            except RequestFailed as error:
                reaction = reaction_to(error.code)
                if reaction is Reaction.GIVE_UP:
                    raise
                self._joining = after(reaction, self._joining)
                if reaction is Reaction.LOOK_UP:
                    self._coordinator.forget()
                if reaction in (Reaction.LOOK_UP, Reaction.WAIT):
                    await asyncio.sleep(RETRY_S)
            except NoBroker:
                await asyncio.sleep(RETRY_S)

    def refused(self, member: Member, code: ErrorCode) -> bool:
        """Handle a failed commit and return whether the error indicates a rebalance.

        The error triggers a rejoin only if the commit was sent with the current member ID and generation.
        """
        has_gone_on = reaction_to(code) in (Reaction.JOIN, Reaction.JOIN_AGAIN, Reaction.JOIN_ANEW)
        if has_gone_on and member == self.member:
            self._refusal = code
            self._was_refused.set()
        return has_gone_on

    async def leave(self) -> None:
        """Leave the group. A static member sends no LeaveGroup and stays in the group until its session expires."""
        member, self._joining = self._joining, Member(instance_id=self._joining.instance_id)
        if member.member_id and member.instance_id is None:
            leaving = LeaveGroupRequest.Member(member_id=member.member_id, reason="the consumer was closed")
            self._coordinator.forget()  # A pending JoinGroup or SyncGroup may still block the connection.
            with suppress(NoBroker, RequestFailed):  # On failure, the session timeout removes the member.
                await self._coordinator.ask(
                    LeaveGroupRequest(group_id=self._group_id, members=[leaving]), timeout_ms=GRACE_MS
                )
        self._coordinator.forget()

    # --- Rebalancing ---

    async def _give_back(self, owner: Owner) -> None:
        owned = owner.owned
        if not owned:
            return
        if self._joining.generation < 0:
            await owner.lose(owned)
        elif revoked := before_joining(owned, self._topics, is_cooperative=self._is_cooperative):
            await self._alive_during(owner.revoke(revoked))

    async def _join(self, owned: frozenset[Partition]) -> JoinGroupResponse:
        said = subscription_of(self._topics, owned, self._given_in if owned else -1)
        request = JoinGroupRequest(
            group_id=self._group_id,
            session_timeout_ms=self._session_timeout_ms,
            rebalance_timeout_ms=self._rebalance_timeout_ms,
            member_id=self._joining.member_id,
            group_instance_id=self._joining.instance_id,
            protocol_type=PROTOCOL_TYPE,
            protocols=[JoinGroupRequest.Protocol(name=name, metadata=said) for name in self._assignors],
        )
        joined: JoinGroupResponse = await self._coordinator.ask(
            request, timeout_ms=self._rebalance_timeout_ms + GRACE_MS
        )
        if joined.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self._joining = self._joining._replace(member_id=joined.member_id)
        check(joined.error_code, f"joining group {self._group_id}")
        self.member = self._joining._replace(member_id=joined.member_id, generation=joined.generation_id)
        self._joining = self.member
        self._refusal = None
        self._was_refused.clear()
        return joined

    async def _sync(self, joined: JoinGroupResponse) -> frozenset[Partition]:
        shared_out: dict[str, bytes] = {}
        self._led = None
        if joined.leader == joined.member_id:
            members = subscriptions_in(joined.members)
            self._watched = frozenset(topic for member in members.values() for topic in member.topics)
            self._led = await self._counts(self._watched)
            if not joined.skip_assignment:
                assignor = self._assignors[joined.protocol_name or ""]
                shared_out = encoded(assignor.assign(members, self._led))
        request = SyncGroupRequest(
            group_id=self._group_id,
            generation_id=self.member.generation,
            member_id=self.member.member_id,
            group_instance_id=self.member.instance_id,
            protocol_type=PROTOCOL_TYPE,
            protocol_name=joined.protocol_name,
            assignments=[
                SyncGroupRequest.Assignment(member_id=member, assignment=given) for member, given in shared_out.items()
            ],
        )
        answer = await self._coordinator.ask(request)
        check(answer.error_code, f"synchronizing with group {self._group_id}")
        return assigned_in(answer.assignment)

    async def _take(self, owner: Owner, assigned: frozenset[Partition]) -> bool:
        """Apply the assignment. Return whether partitions were revoked, which requires an immediate rejoin."""
        revoked, added = change(owner.owned, assigned)
        if revoked:
            await self._alive_during(owner.revoke(revoked))
        self._given_in = self.member.generation
        await self._alive_during(owner.assign(added))
        return bool(revoked)

    async def _counts(self, topics: Collection[str]) -> dict[str, int]:
        """Return the partition count of each given topic that exists."""
        found = await self._cluster.metadata(sorted(topics))
        return {topic.name or "": len(topic.partitions) for topic in found.topics if topic.partitions}

    # --- Heartbeats ---

    async def _beat(self) -> None:
        """Send heartbeats. If this member is the leader, return when the partition counts have changed."""
        clock = self._cluster.env.clock
        looked = clock.monotonic()
        while True:
            await self._pause()
            await self._heartbeat()
            if self._led is None:
                continue
            is_missing = self._watched > self._led.keys()
            if is_missing or clock.monotonic() - looked >= TOPICS_AGE_S:
                looked = clock.monotonic()
                with suppress(NoBroker):
                    if await self._counts(self._watched) != self._led:
                        return

    async def _pause(self) -> None:
        """Wait for one heartbeat interval. If a commit fails in the meantime, raise its error immediately."""
        try:
            async with asyncio.timeout(self._interval_s):
                await self._was_refused.wait()
        except TimeoutError:
            return
        refusal, self._refusal = self._refusal, None
        self._was_refused.clear()
        check(refusal or ErrorCode.NONE, f"committing offsets of group {self._group_id}")

    async def _heartbeat(self) -> None:
        """Send a heartbeat. Raise RequestFailed if the member must rejoin or the error is fatal."""
        request = HeartbeatRequest(
            group_id=self._group_id,
            generation_id=self.member.generation,
            member_id=self.member.member_id,
            group_instance_id=self.member.instance_id,
        )
        try:
            answer = await self._coordinator.ask(request, timeout_ms=self._session_timeout_ms / 3)
        except NoBroker:
            return
        reaction = reaction_to(ErrorCode(answer.error_code))
        if reaction is Reaction.LOOK_UP:
            self._coordinator.forget()
        elif reaction is not Reaction.WAIT:
            check(answer.error_code, f"heartbeat to group {self._group_id}")

    async def _alive_during(self, work: Awaitable[Any]) -> None:
        """Await a rebalance callback, which may be slow, while continuing to send heartbeats."""
        task = asyncio.ensure_future(work)
        failure: RequestFailed | None = None
        try:
            while not (await asyncio.wait([task], timeout=self._interval_s))[0]:
                try:
                    if failure is None:
                        await self._heartbeat()
                except RequestFailed as error:
                    if reaction_to(error.code) is not Reaction.JOIN:  # REBALANCE_IN_PROGRESS is expected here.
                        failure = error
            task.result()
        finally:
            task.cancel()
        if failure is not None:
            raise failure
