"""Tests for version negotiation, pipelining and failure reporting in the node client."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.environment import Env
from blumfeld.env.net import RealNetwork
from blumfeld.node.ports import free_port
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.fetch import FetchRequest, FetchResponse
from blumfeld.protocol.messages.list_offsets import ListOffsetsResponse
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateResponse
from blumfeld.protocol.messages.sasl_handshake import SaslHandshakeResponse
from blumfeld.rpc.node_client import (
    MAX_BACKOFF_S,
    Closed,
    LoginFailed,
    NodeClient,
    Refused,
    TimedOut,
    Unreachable,
    UnsupportedByPeer,
    probe,
)
from blumfeld.security.client_security import ClientSecurity
from blumfeld.security.sasl.exchange import ClientLogin
from blumfeld.security.sasl.plain import PlainClient
from tests.cluster.peers import CUT, Peer, listening
from tests.helpers.waiting import until
from tests.rpc.samples import ENV, FETCH, LIST, peer

pytestmark = pytest.mark.usefixtures("virtual_time")


class SilentNetwork(RealNetwork):
    """A network on which every connection attempt times out."""

    async def connect(self, host: str, port: int, protocol_factory: Any, timeout: float, *, tls: Any = None) -> Any:
        await asyncio.sleep(timeout)
        raise TimeoutError(f"{host}:{port} did not answer")


SILENT = Env(ENV.clock, ENV.entropy, ENV.disk, SilentNetwork())


def test_client_works_on_uvloop() -> None:
    uvloop = pytest.importorskip("uvloop")

    async def ask() -> None:
        async with listening(peer()) as node:
            link = NodeClient(ENV, "127.0.0.1", node.port)
            assert isinstance(await link.send(FETCH), FetchResponse)
            link.close()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(ask())


async def test_versions_are_negotiated_before_anything_is_sent() -> None:
    async with listening(peer()) as node:
        link = NodeClient(ENV, "127.0.0.1", node.port)
        response = await link.send(FETCH)
        assert isinstance(response, FetchResponse)
        assert response.session_id == 7
        await link.send(LIST)
        assert node.seen == [(ApiKey.API_VERSIONS, 4), (ApiKey.FETCH, 17), (ApiKey.LIST_OFFSETS, 9)]
        assert link.connected
        link.close()


async def test_highest_common_version_is_used_up_to_max_version() -> None:
    async with listening(peer(versions={ApiKey.FETCH: (4, 99)})) as node:
        link = NodeClient(ENV, "127.0.0.1", node.port)
        assert await link.version_for(FetchRequest) == FetchRequest.VERSIONS.high
        await link.send(FETCH, max_version=12)
        assert node.seen[-1] == (ApiKey.FETCH, 12)
        link.close()


async def test_api_versions_is_retried_with_an_older_version() -> None:
    node = peer()
    node.versions[ApiKey.API_VERSIONS] = (0, 2)
    async with listening(node):
        link = NodeClient(ENV, "127.0.0.1", node.port)
        await link.send(FETCH)
        assert node.seen[:2] == [(ApiKey.API_VERSIONS, 4), (ApiKey.API_VERSIONS, 2)]
        link.close()


async def test_request_unsupported_by_the_peer_is_not_sent() -> None:
    async with listening(peer(versions={ApiKey.FETCH: (90, 99)})) as node:
        link = NodeClient(ENV, "127.0.0.1", node.port)
        with pytest.raises(UnsupportedByPeer, match="Fetch versions 90 to 99"):
            await link.send(FETCH)
        with pytest.raises(UnsupportedByPeer):
            await link.send(LIST)
        assert link.connected, "the connection is fine"
        link.close()


async def test_requests_are_pipelined_and_share_one_connection() -> None:
    node = peer()
    async with listening(node):
        node.delay_s = 0.01
        link = NodeClient(ENV, "127.0.0.1", node.port)
        responses = await asyncio.gather(*(link.send(FETCH if n % 2 else LIST) for n in range(20)))
        assert [type(expected) for expected in responses] == [ListOffsetsResponse, FetchResponse] * 10
        assert len(node.transports) == 1
        link.close()


async def test_request_without_a_response_is_confirmed_by_a_follow_up_request() -> None:
    node = Peer({ApiKey.PRODUCE: (3, 9)}, {ApiKey.PRODUCE: lambda request: None})
    async with listening(node):
        link = NodeClient(ENV, "127.0.0.1", node.port)
        await link.send_without_response(ProduceRequest(acks=0, timeout_ms=1, topic_data=[]))
        assert node.seen == [(ApiKey.API_VERSIONS, 4), (ApiKey.PRODUCE, 9), (ApiKey.API_VERSIONS, 4)]
        node.handlers[ApiKey.PRODUCE] = lambda request: CUT
        with pytest.raises(Closed):
            await link.send_without_response(ProduceRequest(acks=0, timeout_ms=1, topic_data=[]))


@pytest.mark.slow
async def test_large_responses_arrive_intact() -> None:
    records = bytes(range(256)) * 20_000
    expected = FetchResponse(
        responses=[
            FetchResponse.Topic(
                topic_id=b"x" * 16,
                partitions=[
                    FetchResponse.Topic.Partition(
                        partition_index=0, error_code=0, high_watermark=0, aborted_transactions=None, records=records
                    )
                ],
            )
        ]
    )
    async with listening(peer(fetch=lambda request: expected)) as node:
        link = NodeClient(ENV, "127.0.0.1", node.port)
        for response in await asyncio.gather(link.send(FETCH), link.send(FETCH)):
            assert response.responses[0].partitions[0].records == records
        link.close()


# --- failures -----------------------------------------------------------------------------------------------------


async def test_connection_refused_has_its_own_error() -> None:
    port = free_port("127.0.0.1")
    with pytest.raises(Refused):
        await NodeClient(ENV, "127.0.0.1", port).send(FETCH)
    assert isinstance(await probe(ENV, "127.0.0.1", port, timeout_ms=60_000), Refused)


async def test_connect_timeout_is_unreachable_but_not_refused() -> None:
    link = NodeClient(SILENT, "nowhere", 9, connect_timeout_ms=30)
    with pytest.raises(Unreachable) as failure:
        await link.send(FETCH)
    assert not isinstance(failure.value, Refused)


@pytest.mark.parametrize(("host", "port"), [("controller..local", 9093), ("a" * 64, 9093), ("127.0.0.1", 70_000)])
async def test_invalid_address_is_unreachable(host: str, port: int) -> None:
    with pytest.raises(Unreachable):
        await NodeClient(ENV, host, port).connect()
    assert isinstance(await probe(ENV, host, port), Unreachable)


async def test_a_listening_peer_passes_the_probe() -> None:
    async with listening(peer()) as node:
        assert await probe(ENV, "127.0.0.1", node.port, timeout_ms=60_000) is None


async def test_request_without_a_response_times_out() -> None:
    async with listening(peer(fetch=lambda request: None)) as node:
        link = NodeClient(ENV, "127.0.0.1", node.port)
        with pytest.raises(TimedOut):
            await link.send(FETCH, timeout_ms=30)
        assert not link.connected, "a timeout closes the connection"
        await link.send(LIST)
        assert len(node.transports) == 2
        link.close()


async def test_a_timeout_of_one_request_fails_the_others_on_that_connection() -> None:
    async with listening(peer(fetch=lambda request: None)) as node:
        link = NodeClient(ENV, "127.0.0.1", node.port)
        patient = asyncio.ensure_future(link.send(FETCH, timeout_ms=5000))
        with pytest.raises(TimedOut):
            await link.send(FETCH, timeout_ms=30)
        with pytest.raises(TimedOut):
            await patient


async def test_lost_connection_fails_in_flight_requests_and_is_reported_once() -> None:
    lost: list[NodeClient] = []
    node = peer(fetch=lambda request: None)
    async with listening(node):
        link = NodeClient(ENV, "127.0.0.1", node.port, on_lost=lost.append)
        first, second = (asyncio.ensure_future(link.send(FETCH)) for _ in range(2))
        await until(lambda: len(node.requests) >= 2)
        node.cut()
        for sending in (first, second):
            with pytest.raises(Closed):
                await sending
        assert lost == [link]
        assert not link.connected


async def test_lost_connection_is_reopened_on_the_next_request() -> None:
    node = peer(fetch=lambda request: CUT)
    async with listening(node):
        link = NodeClient(ENV, "127.0.0.1", node.port)
        with pytest.raises(Closed):
            await link.send(FETCH)
        assert isinstance(await link.send(LIST), ListOffsetsResponse)
        link.close()


async def test_connection_closed_during_the_first_response_is_reopened() -> None:
    """This happens if the process is paused until both the response and the timeout are due."""

    class Network(RealNetwork):
        made = 0

        async def connect(self, *where: Any, **more: Any) -> Any:
            transport, conversation = await super().connect(*where, **more)
            self.made += 1
            if self.made == 1:
                take = conversation.buffer_updated
                conversation.buffer_updated = lambda size: (take(size), conversation.close())
            return transport, conversation

    async with listening(peer()) as node:
        link = NodeClient(Env(ENV.clock, ENV.entropy, ENV.disk, Network()), "127.0.0.1", node.port)
        with pytest.raises(Closed):
            await link.send(FETCH)
        assert isinstance(await link.send(FETCH), FetchResponse)
        link.close()


async def test_close_does_not_call_on_lost() -> None:
    lost: list[NodeClient] = []
    async with listening(peer(fetch=lambda request: None)) as node:
        link = NodeClient(ENV, "127.0.0.1", node.port, on_lost=lost.append)
        sending = asyncio.ensure_future(link.send(FETCH))
        await until(lambda: node.requests)
        link.close()
        with pytest.raises(Closed):
            await sending
        assert lost == []


async def test_close_while_connecting_fails_waiting_requests() -> None:
    link = NodeClient(SILENT, "nowhere", 9)
    sending = asyncio.ensure_future(link.send(FETCH))
    await asyncio.sleep(0.01)
    link.close()
    with pytest.raises(Closed):
        await sending


async def test_cancelled_request_does_not_affect_the_others() -> None:
    node = peer()
    async with listening(node):
        node.delay_s = 0.02
        link = NodeClient(ENV, "127.0.0.1", node.port)
        await link.connect()
        gone, stays = (asyncio.ensure_future(link.send(FETCH)) for _ in range(2))
        await asyncio.sleep(0.005)
        gone.cancel()
        assert isinstance(await stays, FetchResponse)
        assert link.connected
        link.close()


async def test_malformed_response_closes_the_connection() -> None:
    node = peer()
    async with listening(node):
        link = NodeClient(ENV, "127.0.0.1", node.port)
        await link.connect()
        sending = asyncio.ensure_future(link.send(FETCH))
        await asyncio.sleep(0)
        node.transports[0].write(b"\x00\x00\x00\x05" + (99).to_bytes(4, "big") + b"\x00")
        with pytest.raises((ProtocolError, Closed)):
            await sending
        assert not link.connected


async def test_failed_authentication_is_retried_after_a_backoff() -> None:
    node, codes = peer(), [ErrorCode.SASL_AUTHENTICATION_FAILED, ErrorCode.NONE]
    node.versions |= {ApiKey.SASL_HANDSHAKE: (0, 1), ApiKey.SASL_AUTHENTICATE: (0, 2)}
    node.handlers[ApiKey.SASL_HANDSHAKE] = lambda _: SaslHandshakeResponse(error_code=0, mechanisms=["PLAIN"])
    node.handlers[ApiKey.SASL_AUTHENTICATE] = lambda _: SaslAuthenticateResponse(
        error_code=codes.pop(0), error_message="no such user", auth_bytes=b""
    )
    async with listening(node):
        access = ClientSecurity(login=ClientLogin("PLAIN", lambda: PlainClient("broker", "secret")))
        clock = ManualClock()
        link = NodeClient(Env(clock, ENV.entropy, ENV.disk, RealNetwork()), "127.0.0.1", node.port, access=access)
        for _ in range(10):
            with pytest.raises(LoginFailed, match="rejected authentication with PLAIN: no such user"):
                await link.send(FETCH)
        assert len(node.transports) == 1
        clock.advance(MAX_BACKOFF_S)
        await link.send(FETCH)
        assert len(node.transports) == 2
        link.close()


async def test_no_request_is_sent_during_reauthentication() -> None:
    node, clock = peer(), ManualClock()
    node.versions |= {ApiKey.SASL_HANDSHAKE: (0, 1), ApiKey.SASL_AUTHENTICATE: (0, 2)}
    handshake = SaslHandshakeResponse(error_code=ErrorCode.NONE, mechanisms=["PLAIN"])
    node.handlers[ApiKey.SASL_HANDSHAKE] = lambda _: handshake
    node.handlers[ApiKey.SASL_AUTHENTICATE] = lambda _: SaslAuthenticateResponse(
        error_code=ErrorCode.NONE, error_message=None, auth_bytes=b"", session_lifetime_ms=100_000
    )
    security = ClientSecurity(login=ClientLogin("PLAIN", lambda: PlainClient("alice", "secret")))
    async with listening(node):
        env = Env(clock, ENV.entropy, ENV.disk, RealNetwork())
        client = NodeClient(env, "127.0.0.1", node.port, connect_timeout_ms=30_000, access=security)
        await client.connect()
        clock.advance(90)
        node.seen.clear()
        concurrent: list[asyncio.Future[Any]] = []

        def send_during_handshake(_: object) -> SaslHandshakeResponse:
            concurrent.append(asyncio.ensure_future(client.send(LIST)))
            return handshake

        node.handlers[ApiKey.SASL_HANDSHAKE] = send_during_handshake
        await client.send(FETCH)
        await asyncio.gather(*concurrent)
        client.close()
    expected = [ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE, ApiKey.FETCH, ApiKey.LIST_OFFSETS]
    assert [key for key, _ in node.seen] == expected
