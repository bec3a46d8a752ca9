"""Fake consumers that use the classic protocol with eager rebalancing.

`step()` performs the client's next action: JoinGroup, SyncGroup or Heartbeat.
"""

from __future__ import annotations

from blumfeld.coordinator.group.consumer import protocol
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from blumfeld.protocol.messages.coordinator_log import decode_versioned, encode_versioned
from tests.coordinator.group.harness import SESSION_MS, CapturedResponse, GroupHarness

VERSION = 1
Owned = dict[str, list[int]]


class ClassicConsumer:
    """One consumer, by default of `orders`."""

    def __init__(
        self,
        world: GroupHarness,
        name: str,
        *topics: str,
        group_id: str = "g",
        instance_id: str | None = None,
        rebalance_timeout_ms: int = 60_000,
    ) -> None:
        self.world = world
        self.name = name
        self.topics = list(topics) or ["orders"]
        self.group_id = group_id
        self.instance_id = instance_id
        self.rebalance_timeout_ms = rebalance_timeout_ms
        self.member_id = ""
        self.generation = -1
        self.assignment: Owned = {}
        self._joining: CapturedResponse | None = None
        self._syncing: CapturedResponse | None = None
        self._is_in = False

    def step(self) -> None:
        """Handle a pending response or send the next request."""
        if self._joining is not None:
            self._take_join(self._joining)
        elif self._syncing is not None:
            self._take_sync(self._syncing)
        elif self._is_in:
            result = self.world.heartbeat(
                self.member_id, self.generation, group_id=self.group_id, instance_id=self.instance_id
            )
            if result.error is not ErrorCode.NONE:
                self._again(result.error)
        else:
            self.join()

    def join(self) -> None:
        subscription = ConsumerProtocolSubscription(topics=self.topics, generation_id=self.generation)
        self._joining = self.world.join(
            self.group_id,
            self.member_id,
            instance_id=self.instance_id,
            protocols=(("range", encode_versioned(subscription, VERSION)),),
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            client_id=self.name,
        )

    def leave(self) -> CapturedResponse:
        result = self.world.remove((self.member_id, self.instance_id), group_id=self.group_id)
        self.member_id, self.generation, self.assignment, self._is_in = "", -1, {}, False
        self._joining = self._syncing = None
        return result

    def _again(self, error: ErrorCode) -> None:
        """Revoke all partitions and prepare to rejoin."""
        if error in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.FENCED_INSTANCE_ID):
            self.member_id, self.generation = "", -1
        self.assignment, self._is_in = {}, False
        self._joining = self._syncing = None

    def _take_join(self, joining: CapturedResponse) -> None:
        if joining.is_pending:
            return
        self._joining = None
        if joining.failure is not None:
            self._again(joining.failure)
            return
        response = joining.response
        if response.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = response.member_id
            self.join()
            return
        if response.error_code:
            self._again(ErrorCode(response.error_code))
            return
        self.member_id, self.generation = response.member_id, response.generation_id
        assignments = self._assign(response.members) if response.leader == self.member_id else {}
        self._syncing = self.world.sync(
            self.member_id, self.generation, assignments, group_id=self.group_id, instance_id=self.instance_id
        )

    def _take_sync(self, syncing: CapturedResponse) -> None:
        if syncing.is_pending:
            return
        self._syncing = None
        error = syncing.failure or ErrorCode(syncing.response.error_code)
        if error is not ErrorCode.NONE:
            self._again(error)
            return
        self._is_in = True
        if syncing.response.assignment:
            assignment = decode_versioned(ConsumerProtocolAssignment, syncing.response.assignment)
            self.assignment = {part.topic: sorted(part.partitions) for part in assignment.assigned_partitions}

    def _assign(self, members: list) -> dict[str, bytes]:  # type: ignore[type-arg]
        """Assign each topic's partitions round-robin to its subscribers."""
        given: dict[str, Owned] = {member.member_id: {} for member in members}
        for name, topic in self.world.topics.topics.items():
            takers = sorted(m.member_id for m in members if name in protocol.subscription(m.metadata).topics)
            for partition in range(topic.partition_count if takers else 0):
                given[takers[partition % len(takers)]].setdefault(name, []).append(partition)
        return {
            member_id: encode_versioned(
                ConsumerProtocolAssignment(
                    assigned_partitions=[
                        ConsumerProtocolAssignment.TopicPartition(topic=topic, partitions=partitions)
                        for topic, partitions in own.items()
                    ]
                ),
                VERSION,
            )
            for member_id, own in given.items()
        }
