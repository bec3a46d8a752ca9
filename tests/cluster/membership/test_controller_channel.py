"""The channel to the active controller: discovery, retries and request forwarding."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from blumfeld.cluster.controller.context import ControllerContext
from blumfeld.cluster.membership.controller_channel import ControllerChannel, ControllerUnavailable, NoController
from blumfeld.cluster.membership.envelope import serialize_principal
from blumfeld.cluster.membership.producer_id_manager import ProducerIdManager
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import decode_request_header, encode_response
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.allocate_producer_ids import AllocateProducerIdsResponse
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest, CreateTopicsResponse
from blumfeld.protocol.messages.envelope import EnvelopeRequest, EnvelopeResponse
from blumfeld.protocol.messages.header import RequestHeader
from blumfeld.security.principal import ANONYMOUS
from tests.cluster.peers import CUT, Peer, listening
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("virtual_time")

ENV = Env.in_memory()
HEARTBEAT = BrokerHeartbeatRequest(broker_id=1, current_metadata_offset=0, want_fence=False, want_shut_down=False)
VERSIONS = {
    ApiKey.BROKER_HEARTBEAT: (0, 1),
    ApiKey.ENVELOPE: (0, 0),
    ApiKey.ALLOCATE_PRODUCER_IDS: (0, 0),
}


class Quorum:
    """A fake of this node's view of the quorum."""

    def __init__(self, leader: int | None, **endpoints: int) -> None:
        self.leader_id = leader
        self.majority_is_gone = False
        self.endpoints = {int(name[1:]): port for name, port in endpoints.items()}

    def controller_endpoint(self, node_id: int) -> tuple[str, int] | None:
        port = self.endpoints.get(node_id)
        return None if port is None else ("127.0.0.1", port)


class Local:
    """A controller in this process."""

    def __init__(self, *, is_active: bool) -> None:
        self.is_active = is_active
        self.seen: list[tuple[Any, ControllerContext]] = []

    async def handle(self, request: Any, context: ControllerContext) -> Any:
        self.seen.append((request, context))
        return heartbeat_response()


def heartbeat_response(error: ErrorCode = ErrorCode.NONE) -> BrokerHeartbeatResponse:
    return BrokerHeartbeatResponse(error_code=error, should_shut_down=False)


def controller(response: Any = None) -> Peer:
    return Peer(VERSIONS, {ApiKey.BROKER_HEARTBEAT: response or (lambda request: heartbeat_response())})


async def test_local_active_controller_is_called_directly() -> None:
    local = Local(is_active=True)
    channel = ControllerChannel(ENV, 1, Quorum(1), local)
    response = await channel.send(HEARTBEAT, timeout_ms=100)
    assert isinstance(response, BrokerHeartbeatResponse)
    assert local.seen[0][0] is HEARTBEAT


async def test_remote_controller_is_called_over_the_network() -> None:
    async with listening(controller()) as node:
        channel = ControllerChannel(ENV, 1, Quorum(2, n2=node.port), Local(is_active=False))
        assert (await channel.send(HEARTBEAT, timeout_ms=1000)).error_code == 0
        assert node.seen[-1] == (ApiKey.BROKER_HEARTBEAT, 1)
        channel.close()


async def test_request_times_out_without_a_leader() -> None:
    channel = ControllerChannel(ENV, 1, Quorum(None))
    with pytest.raises(ControllerUnavailable, match="no active controller"):
        await channel.send(HEARTBEAT, timeout_ms=60)


async def test_request_waits_for_a_leader() -> None:
    async with listening(controller()) as node:
        quorum = Quorum(None, n2=node.port)
        channel = ControllerChannel(ENV, 1, quorum)
        sending = asyncio.ensure_future(channel.send(HEARTBEAT, timeout_ms=5000))
        await asyncio.sleep(0.03)
        quorum.leader_id = 2
        assert (await sending).error_code == 0
        channel.close()


async def test_not_controller_is_retried() -> None:
    responses = [ErrorCode.NOT_CONTROLLER, ErrorCode.NOT_CONTROLLER, ErrorCode.NONE]
    async with listening(controller(lambda request: heartbeat_response(responses.pop(0)))) as node:
        channel = ControllerChannel(ENV, 1, Quorum(2, n2=node.port))
        assert (await channel.send(HEARTBEAT, timeout_ms=5000)).error_code == 0
        assert responses == []
        channel.close()


async def test_other_errors_are_not_retried() -> None:
    async with listening(controller(lambda request: heartbeat_response(ErrorCode.STALE_BROKER_EPOCH))) as node:
        channel = ControllerChannel(ENV, 1, Quorum(2, n2=node.port))
        assert (await channel.send(HEARTBEAT, timeout_ms=5000)).error_code == ErrorCode.STALE_BROKER_EPOCH
        channel.close()


async def test_broken_connection_is_retried() -> None:
    responses: list[Any] = [CUT, heartbeat_response()]
    async with listening(controller(lambda request: responses.pop(0))) as node:
        channel = ControllerChannel(ENV, 1, Quorum(2, n2=node.port))
        assert (await channel.send(HEARTBEAT, timeout_ms=5000)).error_code == 0
        channel.close()


async def test_request_moves_to_the_new_controller_after_failover() -> None:
    async with listening(controller(lambda request: None)) as silent, listening(controller()) as new:
        quorum = Quorum(2, n2=silent.port, n3=new.port)
        channel = ControllerChannel(ENV, 1, quorum)
        sending = asyncio.ensure_future(channel.send(HEARTBEAT, timeout_ms=30_000))
        await until(lambda: silent.requests)
        quorum.leader_id = 3
        assert (await asyncio.wait_for(sending, 2)).error_code == 0
        channel.close()


async def test_forwarded_request_timeout_does_not_affect_other_requests() -> None:
    responses: list[asyncio.Future[BrokerHeartbeatResponse]] = []

    def later(request: Any) -> asyncio.Future[BrokerHeartbeatResponse]:
        responses.append(asyncio.get_running_loop().create_future())
        return responses[-1]

    node = Peer(VERSIONS, {ApiKey.BROKER_HEARTBEAT: later, ApiKey.ENVELOPE: lambda request: None})
    async with listening(node):
        channel = ControllerChannel(ENV, 1, Quorum(2, n2=node.port))
        beating = asyncio.ensure_future(channel.send(HEARTBEAT, timeout_ms=5000))
        await until(lambda: responses)
        header = RequestHeader(
            request_api_key=ApiKey.CREATE_TOPICS, request_api_version=6, correlation_id=1, client_id="cli"
        )
        request = CreateTopicsRequest(topics=[], timeout_ms=30)
        begun = ENV.clock.monotonic()
        with pytest.raises(ControllerUnavailable):
            await channel.forward(request, header, client_host="::1", timeout_ms=30)
        assert ENV.clock.monotonic() - begun < 0.5
        responses[0].set_result(heartbeat_response())
        assert (await beating).error_code == 0
        assert len(responses) == 1
        channel.close()


async def test_client_request_is_forwarded_in_an_envelope() -> None:
    def unpack(request: EnvelopeRequest) -> EnvelopeResponse:
        header, body = decode_request_header(request.request_data)
        assert (header.request_api_version, header.correlation_id, header.client_id) == (5, 42, "cli")
        assert CreateTopicsRequest.decode(body, 5).topics[0].name == "new"
        assert request.request_principal == serialize_principal(ANONYMOUS)
        assert request.client_host_address == bytes([10, 0, 0, 7])
        inner = CreateTopicsResponse(topics=[CreateTopicsResponse.Topic(name="new", error_code=0, error_message=None)])
        return EnvelopeResponse(response_data=b"".join(encode_response(42, 5, inner))[4:], error_code=0)

    node = Peer(VERSIONS, {ApiKey.ENVELOPE: unpack})
    request = CreateTopicsRequest(
        topics=[
            CreateTopicsRequest.Topic(name="new", num_partitions=1, replication_factor=1, assignments=[], configs=[])
        ],
        timeout_ms=1000,
    )
    header = RequestHeader(
        request_api_key=ApiKey.CREATE_TOPICS, request_api_version=5, correlation_id=42, client_id="cli"
    )
    async with listening(node):
        channel = ControllerChannel(ENV, 1, Quorum(2, n2=node.port))
        response = await channel.forward(request, header, client_host="10.0.0.7", timeout_ms=5000)
        assert isinstance(response, CreateTopicsResponse)
        assert response.topics[0].name == "new"
        channel.close()


async def test_local_forwarding_passes_the_client_context() -> None:
    local = Local(is_active=True)
    channel = ControllerChannel(ENV, 1, Quorum(1), local)
    header = RequestHeader(
        request_api_key=ApiKey.CREATE_TOPICS, request_api_version=6, correlation_id=1, client_id="cli"
    )
    await channel.forward(CreateTopicsRequest(topics=[], timeout_ms=1), header, client_host="::1", timeout_ms=100)
    context = local.seen[0][1]
    assert (context.api_version, context.client_host, context.client_id, context.forwarded) == (6, "::1", "cli", True)


async def test_producer_ids_are_allocated_in_blocks_without_duplicates() -> None:
    blocks = iter(range(0, 100_000, 5))

    def allocate(request: Any) -> AllocateProducerIdsResponse:
        return AllocateProducerIdsResponse(error_code=0, producer_id_start=next(blocks), producer_id_len=5)

    node = Peer(VERSIONS, {ApiKey.ALLOCATE_PRODUCER_IDS: allocate})
    async with listening(node):
        channel = ControllerChannel(ENV, 1, Quorum(2, n2=node.port))
        ids = await asyncio.gather(*(channel.next_producer_id() for _ in range(23)))
        assert sorted(ids) == list(range(23))
        assert len(node.requests) == 5
        channel.close()


async def test_failed_block_allocation_fails_all_waiters_at_once() -> None:
    calls = 0

    async def allocate() -> AllocateProducerIdsResponse:
        nonlocal calls
        calls += 1
        await asyncio.sleep(0.02)
        if calls == 1:
            raise ControllerUnavailable("away")
        return AllocateProducerIdsResponse(error_code=0, producer_id_start=7, producer_id_len=1)

    ids = ProducerIdManager(allocate)
    outcomes = await asyncio.gather(*(ids.next() for _ in range(20)), return_exceptions=True)
    assert all(isinstance(outcome, ControllerUnavailable) for outcome in outcomes)
    assert calls == 1
    assert await ids.next() == 7


async def test_block_allocation_error_is_returned() -> None:
    refusal = AllocateProducerIdsResponse(
        error_code=ErrorCode.STALE_BROKER_EPOCH, producer_id_start=0, producer_id_len=0
    )
    node = Peer(VERSIONS, {ApiKey.ALLOCATE_PRODUCER_IDS: lambda request: refusal})
    async with listening(node):
        channel = ControllerChannel(ENV, 1, Quorum(2, n2=node.port))
        assert await channel.next_producer_id() is ErrorCode.STALE_BROKER_EPOCH
        channel.close()


async def test_optional_request_fails_when_the_voter_majority_is_down() -> None:
    quorum = Quorum(None)
    channel = ControllerChannel(Env.real(), 1, quorum)
    pending = asyncio.ensure_future(channel.send(HEARTBEAT, timeout_ms=30_000, fail_fast=True))
    await asyncio.sleep(0.05)
    assert not pending.done()
    quorum.majority_is_gone = True
    with pytest.raises(NoController):
        await asyncio.wait_for(pending, 2)
