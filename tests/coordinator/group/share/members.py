"""Fake members of share groups."""

from typing import Any

from blumfeld.coordinator.group.member import Client
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tests.coordinator.group.harness import CapturedResponse, GroupHarness


class Member:
    """A fake share consumer that tracks its epoch and assignment."""

    def __init__(self, world: GroupHarness, name: str, *topics: str, group_id: str = "g") -> None:
        self.world, self.name, self.topics = world, name, list(topics) or ["orders"]
        self.group_id = group_id
        self.epoch = 0
        self.owned: dict[bytes, list[int]] = {}

    def heartbeat(self, **fields: Any) -> CapturedResponse:
        ticket = CapturedResponse()
        if self.epoch == 0:
            fields.setdefault("subscribed_topic_names", self.topics)
        fields = {"group_id": self.group_id, "member_id": self.name, "member_epoch": self.epoch, **fields}
        request = ShareGroupHeartbeatRequest(**fields)
        client = Client("client", "/127.0.0.1")
        self.world.apply_decision(
            self.world.machine.share.heartbeat(request, client, ticket, self.world.now_ms), ticket
        )
        response = ticket.response
        if response is not None and not response.error_code:
            self.epoch = response.member_epoch
            if response.assignment is not None:
                self.owned = {t.topic_id: list(t.partitions) for t in response.assignment.topic_partitions}
        return ticket

    @property
    def assignment(self) -> dict[str, list[int]]:
        names = {topic.id: name for name, topic in self.world.topics.topics.items()}
        return {names[topic_id]: partitions for topic_id, partitions in self.owned.items()}
