"""Fake consumers that use the consumer protocol (KIP-848) and track their epoch and assignment."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from blumfeld.coordinator.group.member import Client
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
)
from tests.coordinator.group.harness import CapturedResponse, GroupHarness

Owned = dict[str, list[int]]


def heartbeat(world: GroupHarness, **fields: Any) -> CapturedResponse:
    """Send one ConsumerGroupHeartbeat."""
    ticket = CapturedResponse()
    client = Client(
        fields.pop("client_id", "client"),
        fields.pop("host", "/127.0.0.1"),
        can_describe_topic=fields.pop("sees_topic", None),
    )
    request = ConsumerGroupHeartbeatRequest(**{"group_id": "g", "member_id": "", "member_epoch": 0, **fields})
    world.apply_decision(world.machine.consumer.heartbeat(request, client, ticket, world.now_ms), ticket)
    return ticket


class Member:
    """A consumer group member."""

    def __init__(
        self,
        world: GroupHarness,
        name: str,
        *topics: str,
        group_id: str = "g",
        regex: str | None = None,
        instance_id: str | None = None,
        rebalance_timeout_ms: int = 60_000,
        assignor: str | None = None,
        sees_topic: Callable[[str], bool] | None = None,
    ) -> None:
        self.world = world
        self.member_id = name
        self.group_id = group_id
        self.topics = list(topics) or (["orders"] if regex is None else None)
        self.regex = regex
        self.instance_id = instance_id
        self.rebalance_timeout_ms = rebalance_timeout_ms
        self.assignor = assignor
        self.sees_topic = sees_topic
        self.epoch = 0
        self.owned: dict[bytes, list[int]] = {}
        self.error = ErrorCode.NONE

    def join(self) -> CapturedResponse:
        """Send a full heartbeat with epoch 0, as at startup or after fencing."""
        self.epoch, self.owned = 0, {}
        return self._send(
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            subscribed_topic_names=self.topics,
            subscribed_topic_regex=self.regex,
            server_assignor=self.assignor,
            topic_partitions=[],
        )

    def heartbeat(self, *, report_owned: bool = True, **fields: Any) -> CapturedResponse:
        """Send a heartbeat, by default with the owned partitions."""
        if report_owned:
            fields["topic_partitions"] = [
                ConsumerGroupHeartbeatRequest.TopicPartitions(topic_id=topic_id, partitions=partitions)
                for topic_id, partitions in self.owned.items()
            ]
        return self._send(**fields)

    def leave(self, epoch: int = -1) -> CapturedResponse:
        result = self._send(member_epoch=epoch)
        self.owned = {}
        return result

    def _send(self, **fields: Any) -> CapturedResponse:
        fields = {"member_epoch": self.epoch, "sees_topic": self.sees_topic, **fields}
        result = heartbeat(
            self.world, group_id=self.group_id, member_id=self.member_id, instance_id=self.instance_id, **fields
        )
        if result.response is not None:
            self.apply_response(result.response)
        return result

    def apply_response(self, response: ConsumerGroupHeartbeatResponse) -> None:
        """Apply a heartbeat response."""
        self.error = ErrorCode(response.error_code)
        if self.error is ErrorCode.NONE:
            self.epoch = response.member_epoch
            if response.assignment is not None:
                self.owned = {t.topic_id: list(t.partitions) for t in response.assignment.topic_partitions}
        elif self.error in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID):
            self.epoch, self.owned = 0, {}

    @property
    def assignment(self) -> Owned:
        """The owned partitions by topic name."""
        names = {topic.id: name for name, topic in self.world.topics.topics.items()}
        return {names[topic_id]: sorted(partitions) for topic_id, partitions in self.owned.items()}


def settle(*members: Member, rounds: int = 10) -> None:
    """Send heartbeats from all members until the assignment is stable."""
    for _ in range(rounds):
        before = [(member.epoch, dict(member.owned)) for member in members]
        for member in members:
            member.heartbeat().ok()
        members[0].world.advance(0)
        if before == [(member.epoch, member.owned) for member in members]:
            return
    raise AssertionError(f"the assignment is not stable after {rounds} rounds")
