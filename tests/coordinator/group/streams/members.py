"""Fake Kafka Streams threads that track their epoch and tasks."""

from __future__ import annotations

from typing import Any

from blumfeld.coordinator.group.member import Client
from blumfeld.coordinator.group.streams.groups import HeartbeatResult
from blumfeld.coordinator.group.streams.statuses import StatusCode
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_heartbeat import (
    Endpoint,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    TaskIds,
)
from tests.coordinator.group.harness import CapturedResponse, GroupHarness

Topology = StreamsGroupHeartbeatRequest.Topology
TopicInfo = Topology.Subtopology.TopicInfo
CopartitionGroup = Topology.Subtopology.CopartitionGroup
Tasks = dict[str, list[int]]
ROLES = ("active", "standby", "warmup")


def subtopology(
    name: str,
    *sources: str,
    sinks: tuple[str, ...] = (),
    repartition: tuple[str, ...] = (),
    changelogs: tuple[str, ...] = (),
    joined: tuple[tuple[str, ...], ...] = (),
    counts: dict[str, int] | None = None,
) -> Topology.Subtopology:
    """Build a subtopology. `joined` lists co-partitioned topics; `counts` fixes internal topics' partition counts."""

    def infos(names: tuple[str, ...]) -> list[TopicInfo]:
        return [
            TopicInfo(name=n, partitions=(counts or {}).get(n, 0), replication_factor=0, topic_configs=[])
            for n in names
        ]

    return Topology.Subtopology(
        subtopology_id=name,
        source_topics=list(sources),
        source_topic_regex=[],
        state_changelog_topics=infos(changelogs),
        repartition_sink_topics=list(sinks),
        repartition_source_topics=infos(repartition),
        copartition_groups=[
            CopartitionGroup(
                source_topics=[sources.index(t) for t in group if t in sources],
                source_topic_regex=[],
                repartition_source_topics=[repartition.index(t) for t in group if t in repartition],
            )
            for group in joined
        ],
    )


def topology(*subtopologies: Topology.Subtopology, epoch: int = 0) -> Topology:
    return Topology(epoch=epoch, subtopologies=list(subtopologies))


STATELESS = topology(subtopology("0", "orders"))


def heartbeat(world: GroupHarness, **fields: Any) -> CapturedResponse:
    """Send one StreamsGroupHeartbeat. The ticket's `missing` attribute lists the internal topics to create."""
    ticket = CapturedResponse()
    client = Client(fields.pop("client_id", "client"), fields.pop("host", "/127.0.0.1"))
    fields = {"group_id": "g", "member_epoch": 0, "endpoint_information_epoch": 0, **fields}
    request = StreamsGroupHeartbeatRequest(**fields)
    world.apply_decision(world.machine.streams.heartbeat(request, client, ticket, world.now_ms), ticket)
    if isinstance(ticket.response, HeartbeatResult):
        ticket.missing = ticket.response.missing  # type: ignore[attr-defined]
        ticket.response = ticket.response.response
    return ticket


class Member:
    """A stream thread that is a member of a streams group."""

    def __init__(
        self,
        world: GroupHarness,
        name: str,
        runs: Topology = STATELESS,
        *,
        process: str | None = None,
        group_id: str = "g",
        endpoint: tuple[str, int] | None = None,
        rebalance_timeout_ms: int = 60_000,
        instance_id: str | None = None,
    ) -> None:
        self.instance_id = instance_id
        self.world = world
        self.member_id = name
        self.group_id = group_id
        self.runs = runs
        self.process = process or name
        self.endpoint = endpoint
        self.rebalance_timeout_ms = rebalance_timeout_ms
        self.epoch = 0
        self.endpoint_epoch = -1
        self.tasks: dict[str, Tasks] = {role: {} for role in ROLES}
        self.statuses: list[StatusCode] = []
        self.missing: list[str] = []
        self.partitions: dict[tuple[str, int], dict[str, list[int]]] = {}
        self.error = ErrorCode.NONE

    def join(self) -> CapturedResponse:
        """Send a full heartbeat with epoch 0, as at startup or after fencing."""
        self.epoch, self.tasks = 0, {role: {} for role in ROLES}
        host_and_port = self.endpoint
        return self._send(
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            topology=self.runs,
            process_id=self.process,
            client_tags=[],
            user_endpoint=None if host_and_port is None else Endpoint(host=host_and_port[0], port=host_and_port[1]),
            **{f"{role}_tasks": [] for role in ROLES},
        )

    def heartbeat(self, *, report_owned: bool = True, **fields: Any) -> CapturedResponse:
        """Send a heartbeat, by default with the owned tasks."""
        if report_owned:
            for role, tasks in self.tasks.items():
                fields[f"{role}_tasks"] = [TaskIds(subtopology_id=n, partitions=p) for n, p in tasks.items()]
        return self._send(**fields)

    def leave(self, **fields: Any) -> CapturedResponse:
        result = self._send(**{"member_epoch": -1, **fields})
        self.tasks = {role: {} for role in ROLES}
        return result

    def _send(self, **fields: Any) -> CapturedResponse:
        fields = {"member_epoch": self.epoch, "endpoint_information_epoch": self.endpoint_epoch, **fields}
        result = heartbeat(
            self.world, group_id=self.group_id, member_id=self.member_id, instance_id=self.instance_id, **fields
        )
        if result.response is not None:
            self.missing = [topic.name for topic in getattr(result, "missing", ())]
            self.apply_response(result.response)
        return result

    def apply_response(self, response: StreamsGroupHeartbeatResponse) -> None:
        """Apply a heartbeat response."""
        self.error = ErrorCode(response.error_code)
        if self.error is ErrorCode.NONE:
            self.epoch = response.member_epoch
            self.endpoint_epoch = response.endpoint_information_epoch
            self.statuses = [StatusCode(status.status_code) for status in response.status or []]
            if response.active_tasks is not None:
                self.tasks = {
                    role: {t.subtopology_id: list(t.partitions) for t in getattr(response, f"{role}_tasks")}
                    for role in ROLES
                }
            if response.partitions_by_user_endpoint is not None:
                self.partitions = {
                    (e.user_endpoint.host, e.user_endpoint.port): {t.topic: t.partitions for t in e.active_partitions}
                    for e in response.partitions_by_user_endpoint
                }
        elif self.error in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID):
            self.epoch, self.tasks = 0, {role: {} for role in ROLES}

    @property
    def active(self) -> Tasks:
        return self.tasks["active"]

    @property
    def standby(self) -> Tasks:
        return self.tasks["standby"]


def create_missing_topics(world: GroupHarness, *members: Member) -> None:
    """Create the missing internal topics, as the broker does."""
    result = [beat_missing(member) for member in members]
    for name, count in {pair for some in result for pair in some}:
        world.topics.put(name, count)


def beat_missing(member: Member) -> list[tuple[str, int]]:
    """Send a heartbeat and return the missing internal topics with their partition counts."""
    result = member.heartbeat()
    return [(topic.name, topic.num_partitions) for topic in result.missing]  # type: ignore[attr-defined]


def settle(*members: Member, rounds: int = 10) -> None:
    """Send heartbeats from all members until the assignment is stable."""
    for _ in range(rounds):
        before = [(member.epoch, dict(member.tasks)) for member in members]
        for member in members:
            member.heartbeat().ok()
        members[0].world.advance(0)
        if before == [(member.epoch, member.tasks) for member in members]:
            return
    raise AssertionError(f"the assignment is not stable after {rounds} rounds")
