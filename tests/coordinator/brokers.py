"""In-process brokers with coordinators. Requests and responses are serialized in the given version.

Example:
    brokers = Brokers(3, replicas=(1, 2))  # __consumer_offsets on brokers 1 and 2, led by 1
    response = await brokers.call(1, HeartbeatRequest(...), 4)
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable
from functools import partial
from importlib import import_module
from typing import Any, Self, cast

from blumfeld.broker.request_types import Context, Peer
from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.image import MetadataImage
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.coordinator.group.group_coordinator import GroupCoordinator
from blumfeld.coordinator.txn.transaction_coordinator import TransactionCoordinator
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC
from blumfeld.protocol.keys import ApiKey, response_class
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest, CreateTopicsResponse
from blumfeld.protocol.messages.header import RequestHeader
from blumfeld.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse
from blumfeld.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse
from blumfeld.protocol.schema import Request, Response
from tests.cluster.fake_cluster import FakeBroker, FakeCluster
from tests.helpers.waiting import until

PARTITIONS = 3
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": str(PARTITIONS),
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.num.partitions": str(PARTITIONS),
}
OTHER_CONNECTION = 2


class Controller:
    """A fake controller channel that creates internal topics or returns a configured error."""

    def __init__(self, world: FakeCluster, replicas: Iterable[int]) -> None:
        self.world = world
        self.replicas = tuple(replicas)
        self.error = ErrorCode.NONE
        self.requests: list[CreateTopicsRequest] = []
        self.next_id = 1000

    async def next_producer_id(self) -> int:
        self.next_id += 1
        return self.next_id - 1

    async def send(self, request: Request, *, timeout_ms: float) -> CreateTopicsResponse:
        assert isinstance(request, CreateTopicsRequest)
        self.requests.append(CreateTopicsRequest.decode(request.encode(7), 7))
        topic = request.topics[0]
        if self.error is ErrorCode.NONE:
            self.world.create_topic(self.replicas, partitions=topic.num_partitions, name=topic.name)
        result = CreateTopicsResponse.Topic(name=topic.name, error_code=self.error, error_message=None)
        return CreateTopicsResponse(topics=[result])


class Brokers:
    """A test cluster with group coordinators and lazily created transaction coordinators."""

    def __init__(
        self, count: int = 1, *, replicas: Iterable[int] = (1,), with_topic: bool = True, **settings: str
    ) -> None:
        self.world = FakeCluster(count)
        self.controller = Controller(self.world, replicas)
        self.groups: dict[int, GroupCoordinator] = {}
        self.transactions: dict[int, TransactionCoordinator] = {}
        given = {**SETTINGS, **{name.replace("_", "."): value for name, value in settings.items()}}
        for node_id, member in self.world.members.items():
            config = Config([Layer("test", given)])
            member.broker.static_config = config
            groups = GroupCoordinator(
                member.broker.env, config, member.replicas, cast(Any, self.controller), disconnect_grace_ms=500
            )
            member.broker.groups = self.groups[node_id] = groups
            member.broker.open_transactions = partial(self._open_transactions, member)
            self._forward_metadata(member, groups)
        if with_topic:
            self.world.create_topic(replicas, partitions=PARTITIONS, name=OFFSETS_TOPIC)

    def _open_transactions(self, member: FakeBroker) -> TransactionCoordinator:
        created = self.transactions.get(member.node_id)
        if created is None:
            broker = member.broker
            created = self.transactions[member.node_id] = TransactionCoordinator(
                broker.env,
                broker.static_config,
                broker.replicas,
                cast(Any, self.controller),
                broker.groups,
                member.with_purgatory(),
                "PLAINTEXT",
            )
        return created

    def _forward_metadata(self, member: FakeBroker, groups: GroupCoordinator) -> None:
        apply = member.apply

        def apply_to_both(image: MetadataImage, delta: MetadataDelta) -> None:
            apply(image, delta)
            groups.apply(delta, image)
            if member.node_id in self.transactions:
                self.transactions[member.node_id].apply(delta, image)

        member.apply = apply_to_both  # type: ignore[method-assign]  # as a real node does

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def stop(self) -> None:
        for coordinator in (*self.transactions.values(), *self.groups.values()):
            await coordinator.stop()

    def context(self, key: ApiKey, version: int, connection_id: int = 1) -> Context:
        header = RequestHeader(request_api_key=key, request_api_version=version, correlation_id=1, client_id="client")
        return Context(header, Peer(connection_id, "PLAINTEXT", "127.0.0.1", "127.0.0.1", 9092))

    def start(self, node_id: int, request: Request, version: int, *, connection_id: int = 1) -> Any:
        """Call the handler with a serialized request and return the decoded response or a future of it."""
        key = ApiKey(type(request).KEY)
        name = key.name.lower()
        handler = getattr(import_module(f"blumfeld.broker.api.{name}"), name)
        received = type(request).decode(request.encode(version), version)
        reply = handler(self.world[node_id].broker, self.context(key, version, connection_id), received)
        if isinstance(reply, Response | EncodedResponse):
            return _round_trip(reply, version)
        return asyncio.ensure_future(_round_trip_async(reply, version))

    async def call(self, node_id: int, request: Request, version: int, *, connection_id: int = 1) -> Any:
        """Call the handler and await the response."""
        reply = self.start(node_id, request, version, connection_id=connection_id)
        return await asyncio.wait_for(reply, 60) if isinstance(reply, Awaitable) else reply

    # Scenarios.

    def leader_of(self, group_id: str) -> int:
        """Return the ID of the group's coordinator."""
        index = self.groups[1].partition_for(group_id)
        partition = self.world.image.topics.partition_by_name(OFFSETS_TOPIC, index)
        assert partition is not None
        return partition.leader

    def replicate(self, rounds: int = 3) -> None:
        self.world.replicate(rounds=rounds)

    def fail_over(self, leader: int, isr: Iterable[int]) -> None:
        """Move the leadership of all `__consumer_offsets` partitions."""
        for index in range(PARTITIONS):
            self.world.change(index, OFFSETS_TOPIC, leader=leader, isr=list(isr))

    async def loaded(self, node_id: int) -> None:
        """Wait until the broker has loaded its coordinator partitions."""
        await until(lambda: not self.groups[node_id].runtime.is_loading, interval_s=0)

    async def joined(
        self, group_id: str = "g", *, node_id: int = 1, instance_id: str | None = None, connection_id: int = 1
    ) -> JoinGroupResponse:
        """Join and sync a single consumer, and return its JoinGroup response."""
        join = JoinGroupRequest(
            group_id=group_id,
            session_timeout_ms=10_000,
            rebalance_timeout_ms=60_000,
            member_id="",
            group_instance_id=instance_id,
            protocol_type="consumer",
            protocols=[JoinGroupRequest.Protocol(name="range", metadata=b"\0\0\0\0\0\0\xff\xff\xff\xff")],
        )
        response: JoinGroupResponse = await self.call(node_id, join, 9, connection_id=connection_id)
        if response.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            join.member_id = response.member_id
            response = await self.call(node_id, join, 9, connection_id=connection_id)
        assert response.error_code == ErrorCode.NONE
        sync = SyncGroupRequest(
            group_id=group_id,
            generation_id=response.generation_id,
            member_id=response.member_id,
            group_instance_id=instance_id,
            protocol_type="consumer",
            protocol_name="range",
            assignments=[SyncGroupRequest.Assignment(member_id=response.member_id, assignment=b"all")],
        )
        synced: SyncGroupResponse = await self.call(node_id, sync, 5)
        assert (synced.error_code, synced.assignment) == (ErrorCode.NONE, b"all")
        return response


def _round_trip(response: Response | EncodedResponse, version: int) -> Response:
    return response_class(response.KEY).decode(b"".join(response.encode_parts(version)), version)


async def _round_trip_async(reply: Awaitable[Response], version: int) -> Response:
    return _round_trip(await reply, version)
