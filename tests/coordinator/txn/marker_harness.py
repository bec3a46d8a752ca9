"""A harness for sending transaction markers to local partitions and to fake leaders on real sockets."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import AsyncExitStack
from typing import Any, Self

from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.image import MetadataImage
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.coordinator.txn.marker_sender import MarkerSender
from blumfeld.coordinator.txn.marker_writer import MarkerWriter
from blumfeld.coordinator.txn.markers import Markers, TopicPartition
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.metadata_log import RegisterBrokerRecord
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest, WriteTxnMarkersResponse
from tests.cluster.fake_cluster import FakeCluster
from tests.cluster.peers import Handler, Peer, listening
from tests.helpers.waiting import until

CONFIG = Config([Layer("test", {"request.timeout.ms": "30000"})])


class FakeGroupCoordinator:
    """A fake group coordinator that records transaction markers."""

    def __init__(self) -> None:
        self.ended: list[tuple[int, int, bool]] = []
        self.answers: list[Any] = []

    def end_transaction(self, partition: int, markers: Markers) -> Any:
        self.ended.append((partition, markers.producer_id, markers.committed))
        return self.answers.pop(0) if self.answers else ErrorCode.NONE


def register(world: FakeCluster, node_id: int, port: int) -> None:
    """Register a broker with a loopback listener."""
    end_point = RegisterBrokerRecord.Endpoint(name="PLAINTEXT", host="127.0.0.1", port=port, security_protocol=0)
    world.commit(
        RegisterBrokerRecord(
            broker_id=node_id,
            incarnation_id=bytes([node_id]) * 16,
            broker_epoch=world.offset + 1,
            end_points=[end_point],
            features=[],
            rack=None,
            fenced=False,
        )
    )


def markers(*partitions: TopicPartition, transactional_id: str = "app", **fields: Any) -> Markers:
    """Return the commit markers of producer 7, whose data has epoch 0."""
    values = {
        "producer_id": 7,
        "producer_epoch": 1,
        "coordinator_epoch": 3,
        "committed": True,
        "transaction_version": 2,
        **fields,
    }
    return Markers(transactional_id, partitions=frozenset(partitions), **values)


def respond_with(error: ErrorCode = ErrorCode.NONE) -> Handler:
    """Return a WriteTxnMarkers handler that responds with this error for every partition."""

    def answer(request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse:
        topic, partition = WriteTxnMarkersResponse.Marker.Topic, WriteTxnMarkersResponse.Marker.Topic.Partition
        return WriteTxnMarkersResponse(
            markers=[
                WriteTxnMarkersResponse.Marker(
                    producer_id=marker.producer_id,
                    topics=[
                        topic(
                            name=asked.name,
                            partitions=[
                                partition(partition_index=i, error_code=error) for i in asked.partition_indexes
                            ],
                        )
                        for asked in marker.topics
                    ],
                )
                for marker in request.markers
            ]
        )

    return answer


class MarkerHarness:
    """Broker 1 of a three-broker cluster, with its marker sender."""

    def __init__(self) -> None:
        self.world = FakeCluster(3)
        member = self.member = self.world[1]
        self.offsets = FakeGroupCoordinator()
        self.writer = MarkerWriter(member.replicas, self.offsets, member.with_purgatory(), self.world.clock, CONFIG)
        self.sender = MarkerSender(
            member.broker.env, CONFIG, member.replicas, self.writer, "PLAINTEXT", lambda name: len(name)
        )
        self.done: list[str] = []
        self._stack = AsyncExitStack()
        apply = member.apply

        def apply_to_both(image: MetadataImage, delta: MetadataDelta) -> None:
            apply(image, delta)
            self.sender.apply(delta)

        member.apply = apply_to_both  # type: ignore[method-assign]  # as a real node does

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.sender.stop()
        await self._stack.aclose()

    async def peer(self, node_id: int, answer: Handler, versions: tuple[int, int] = (1, 2)) -> Peer:
        """Start and register a fake broker with this WriteTxnMarkers handler."""
        peer = Peer({ApiKey.WRITE_TXN_MARKERS: versions}, {ApiKey.WRITE_TXN_MARKERS: answer})
        await self._stack.enter_async_context(listening(peer))
        register(self.world, node_id, peer.port)
        return peer

    def send(self, pending: Markers) -> None:
        self.sender.send(pending, lambda: self.done.append(pending.transactional_id))

    async def ended(self, *transactional_ids: str) -> None:
        """Wait until these transactions have completed, and assert their order."""
        await until(lambda: len(self.done) >= len(transactional_ids))
        assert self.done == list(transactional_ids)


def requested_partitions(peer: Peer) -> list[set[TopicPartition]]:
    """Return the partitions in each request that a peer received."""
    return [set(_partitions(request)) for request in peer.requests]


def _partitions(request: WriteTxnMarkersRequest) -> Iterable[TopicPartition]:
    for marker in request.markers:
        for topic in marker.topics:
            for index in topic.partition_indexes:
                yield topic.name, index
