"""Tests for verifying transactional Produce requests with the transaction coordinator."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from types import SimpleNamespace
from typing import Any, cast

import pytest

from blumfeld.broker.api.produce import produce
from blumfeld.broker.request_types import OrderedResponse
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.produce import ProduceRequest, ProduceResponse
from blumfeld.storage.log.log_config import LogConfig
from tests.broker.listener_harness import ListenerHarness, correlation_ids
from tests.broker.listener_harness import produce as produce_frame
from tests.cluster.fake_cluster import FakeCluster, batch, context
from tests.helpers.waiting import until


class Coordinator:
    """A fake transaction verifier whose results and timing the test controls."""

    def __init__(self) -> None:
        self.requests: list[tuple[Any, ...]] = []
        self.errors: dict[int, ErrorCode] = {}
        self.gate = asyncio.Event()
        self.gate.set()

    async def verify(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Collection[tuple[str, int]],
        *,
        add: bool,
    ) -> Mapping[tuple[str, int], ErrorCode]:
        self.requests.append((transactional_id, producer_id, producer_epoch, sorted(partitions), add))
        await self.gate.wait()
        return {place: self.errors.get(place[1], ErrorCode.NONE) for place in partitions}


class Producer:
    """A transactional producer that calls the Produce handler of a single broker."""

    def __init__(self, *, version: int = 12, verify: bool = True) -> None:
        self.world = FakeCluster(1)
        self.topic_id = self.world.create_topic([1], partitions=3)
        for partition in self.world[1].replicas.all():
            partition.log.update_config(LogConfig(verify_transactions=verify))
        self.coordinator = Coordinator()
        self.world[1].broker.open_transactions = lambda: cast(Any, SimpleNamespace(verifier=self.coordinator))
        self.version = version

    def start(self, *data: tuple[int, bytes], acks: int = -1) -> Any:
        topic = ProduceRequest.Topic(
            name="t",
            topic_id=self.topic_id,
            partition_data=[ProduceRequest.Topic.Partition(index=i, records=records) for i, records in data],
        )
        request = ProduceRequest(transactional_id="app", acks=acks, timeout_ms=1000, topic_data=[topic])
        return produce(self.world[1].broker, context(ApiKey.PRODUCE, self.version), request)

    async def send(self, *data: tuple[int, bytes]) -> list[ErrorCode]:
        reply = self.start(*data)
        response = reply if isinstance(reply, ProduceResponse) else await reply
        return [ErrorCode(p.error_code) for topic in response.responses for p in topic.partition_responses]

    @property
    def ends(self) -> list[int]:
        return [self.world[1].partition(index).log_end_offset for index in range(3)]


def records(sequence: int = 0, *, producer_id: int = 7, epoch: int = 0) -> bytes:
    made = batch("a", transactional=True, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence)
    return bytes(made)


async def test_first_records_of_a_transaction_wait_for_verification() -> None:
    producer = Producer()
    producer.coordinator.gate.clear()
    reply = producer.start((0, records()), (2, records()))
    assert isinstance(reply, OrderedResponse)
    pending = asyncio.ensure_future(reply)
    await asyncio.sleep(0)
    assert producer.coordinator.requests == [("app", 7, 0, [("t", 0), ("t", 2)], True)]
    assert producer.ends == [0, 0, 0]
    producer.coordinator.gate.set()
    await pending
    assert producer.ends == [1, 0, 1]


@pytest.mark.parametrize(("version", "verify", "log_start"), [(12, False, -1), (11, True, -1), (11, False, 0)])
async def test_fenced_write_has_a_log_start_offset_only_without_verification(
    version: int, verify: bool, log_start: int
) -> None:
    producer = Producer(version=version, verify=verify)
    assert await producer.send((0, records(epoch=1))) == [ErrorCode.NONE]
    (fenced,) = producer.start((0, records(epoch=0))).responses[0].partition_responses
    assert (fenced.error_code, fenced.log_start_offset) == (ErrorCode.INVALID_PRODUCER_EPOCH, log_start)


async def test_local_coordinator_verifies_synchronously() -> None:
    producer = Producer()
    said = {("t", 0): ErrorCode.NONE, ("t", 1): ErrorCode.PRODUCER_FENCED}
    producer.coordinator.verify = lambda *_, **__: said  # type: ignore[assignment,method-assign]
    response = producer.start((0, records()), (1, records()))
    assert isinstance(response, ProduceResponse)
    assert [p.error_code for p in response.responses[0].partition_responses] == [0, ErrorCode.PRODUCER_FENCED]
    assert producer.ends == [1, 0, 0]


async def test_partition_is_verified_once_per_transaction() -> None:
    producer = Producer()
    await producer.send((0, records()))
    assert isinstance(producer.start((0, records(1))), ProduceResponse)
    assert await producer.send((0, records(2)), (1, records())) == [ErrorCode.NONE] * 2
    assert [partitions for *_, partitions, _ in producer.coordinator.requests] == [[("t", 0)], [("t", 1)]]
    assert producer.ends == [3, 1, 0]


async def test_partitions_are_only_verified_before_version_12() -> None:
    producer = Producer(version=11)
    assert await producer.send((0, records())) == [ErrorCode.NONE]
    assert [add for *_, add in producer.coordinator.requests] == [False]
    unverified = Producer(version=11, verify=False)
    assert isinstance(unverified.start((0, records())), ProduceResponse)
    assert unverified.coordinator.requests == []


async def test_newer_versions_add_partitions_even_with_verification_disabled() -> None:
    producer = Producer(version=13, verify=False)
    assert await producer.send((0, records())) == [ErrorCode.NONE]
    assert len(producer.coordinator.requests) == 1


@pytest.mark.parametrize(
    ("said", "told"),
    [  # the errors for Produce versions 10, 11 and 12
        (ErrorCode.TRANSACTION_ABORTABLE, ("INVALID_TXN_STATE", "TRANSACTION_ABORTABLE", "TRANSACTION_ABORTABLE")),
        (ErrorCode.INVALID_TXN_STATE, ("INVALID_TXN_STATE",) * 3),
        (ErrorCode.CONCURRENT_TRANSACTIONS, ("NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS", "CONCURRENT_TRANSACTIONS")),
        (ErrorCode.NOT_COORDINATOR, ("NOT_ENOUGH_REPLICAS",) * 3),
        (ErrorCode.NETWORK_EXCEPTION, ("NOT_ENOUGH_REPLICAS",) * 3),
        (ErrorCode.INVALID_PRODUCER_ID_MAPPING, ("INVALID_PRODUCER_ID_MAPPING",) * 3),
        (ErrorCode.INVALID_PRODUCER_EPOCH, ("INVALID_PRODUCER_EPOCH",) * 3),
    ],
)
async def test_coordinator_error_is_mapped_for_the_request_version(said: ErrorCode, told: tuple[str, ...]) -> None:
    for version, name in zip((10, 11, 12), told, strict=True):
        producer = Producer(version=version)
        producer.coordinator.errors[1] = said
        assert await producer.send((0, records()), (1, records())) == [ErrorCode.NONE, ErrorCode[name]]
        assert producer.ends == [1, 0, 0], "the verified partition is written"


async def test_transaction_aborted_during_verification_rejects_the_records() -> None:
    producer = Producer()
    producer.coordinator.gate.clear()
    pending = asyncio.ensure_future(producer.start((0, records())))
    await asyncio.sleep(0)
    partition = producer.world[1].partition()
    partition.log.producers.verifications.clear()  # An abort marker has the same effect.
    producer.coordinator.gate.set()
    response = await pending
    assert response.responses[0].partition_responses[0].error_code == ErrorCode.INVALID_TXN_STATE


async def test_request_with_several_producer_ids_is_rejected() -> None:
    producer = Producer()
    answers = await producer.send((0, records()), (1, records(producer_id=8)), (2, bytes(batch("plain"))))
    assert answers == [ErrorCode.INVALID_PRODUCER_ID_MAPPING] * 2 + [ErrorCode.NONE]


async def test_acks_0_is_verified_without_a_response() -> None:
    producer = Producer()
    assert await producer.start((0, records()), acks=0) is None
    assert producer.ends == [1, 0, 0]


async def test_later_requests_wait_for_a_pending_verification() -> None:
    scene = ListenerHarness()
    handler = scene._later(ProduceResponse(responses=[]))
    scene._later = lambda _: lambda *asked: OrderedResponse(handler(*asked))  # type: ignore[assignment,method-assign]
    await scene.open()
    try:
        reader, writer = await scene.connect()
        writer.write(produce_frame(1) + produce_frame(2))
        await until(lambda: scene.started == [1])
        await asyncio.sleep(0.02)
        assert scene.started == [1]
        scene.respond(0)
        await until(lambda: scene.started == [1, 2])
        scene.respond(1)
        assert await correlation_ids(reader, 2) == [1, 2]
    finally:
        await scene.close()


async def test_partitions_of_all_topics_are_verified_even_after_an_unknown_one() -> None:
    producer = Producer()
    producer.world.create_topic([1], partitions=2, name="u")
    producer.coordinator.errors[1] = ErrorCode.INVALID_TXN_STATE
    records = bytes(batch("a", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True))
    data = [ProduceRequest.Topic.Partition(index=index, records=records) for index in (9, 0, 1)]
    topics = [ProduceRequest.Topic(name=name, partition_data=data) for name in "tu"]
    request = ProduceRequest(transactional_id="app", acks=1, topic_data=topics)
    response = await produce(producer.world[1].broker, context(ApiKey.PRODUCE, 12), request)
    assert producer.coordinator.requests == [("app", 7, 0, [("t", 0), ("t", 1), ("u", 0), ("u", 1)], True)]
    errors = [[result.error_code for result in topic.partition_responses] for topic in response.responses]
    assert errors == [[ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NONE, ErrorCode.INVALID_TXN_STATE]] * 2
