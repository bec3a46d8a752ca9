"""Tests for listening, connecting and name resolution with `RealNetwork`."""

from __future__ import annotations

import asyncio
import socket
import sys
from itertools import pairwise
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.env.environment import Env
from blumfeld.env.net import SERVERS_PER_SOCKET, RealNetwork, parts_writer
from blumfeld.node.ports import free_port


class Recorder(asyncio.Protocol):
    """A protocol that records the events of one connection."""

    def __init__(self, reply: bytes = b"") -> None:
        self.reply = reply
        self.received = b""
        self.transport: asyncio.Transport | None = None
        self.lost = asyncio.get_running_loop().create_future()
        self.has_received = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.received += data
        assert self.transport is not None
        if self.reply:
            self.transport.write(self.reply)
        if not self.has_received.done():
            self.has_received.set_result(None)

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost.set_result(exc)


async def test_connection_on_an_ephemeral_port_carries_data_both_ways() -> None:
    network = RealNetwork()
    served: list[Recorder] = []

    def serve() -> Recorder:
        served.append(Recorder(b"pong"))
        return served[-1]

    listener = await network.listen("127.0.0.1", 0, serve)
    assert listener.port > 0
    transport, client = await network.connect("127.0.0.1", listener.port, Recorder, timeout=5)
    transport.write(b"ping")
    await asyncio.wait_for(client.has_received, 5)
    assert (client.received, served[0].received) == (b"pong", b"ping")
    await listener.close()
    transport.write(b"after closing the listener")
    transport.close()
    await asyncio.wait_for(asyncio.gather(client.lost, served[0].lost), 5)
    assert served[0].received == b"ping" + b"after closing the listener"


async def test_closed_listener_refuses_connections_and_frees_its_port() -> None:
    network = RealNetwork()
    listener = await network.listen("127.0.0.1", free_port("127.0.0.1"), Recorder)
    await listener.close()
    with pytest.raises(ConnectionRefusedError):
        await network.connect("127.0.0.1", listener.port, Recorder, timeout=5)
    again = await network.listen("127.0.0.1", listener.port, Recorder)
    assert again.port == listener.port
    with pytest.raises(OSError, match="in use"):
        await network.listen("127.0.0.1", listener.port, Recorder)
    await again.close()


async def test_connection_refused_on_all_addresses_raises_connection_refused() -> None:
    network = RealNetwork()
    listener = await network.listen("127.0.0.1", free_port("127.0.0.1"), Recorder)
    await listener.close()
    with pytest.raises(ConnectionRefusedError):
        await network.connect("localhost", listener.port, Recorder, timeout=5)


@pytest.mark.skipif(sys.platform != "linux", reason="on macOS, listen(0) selects the largest backlog")
async def test_connect_to_an_unresponsive_peer_times_out() -> None:
    full = socket.socket()
    full.bind(("127.0.0.1", 0))
    full.listen(0)
    fillers = []
    try:
        for _ in range(4):  # Fill the backlog so that further connections hang.
            filler = socket.socket()
            filler.setblocking(False)
            filler.connect_ex(full.getsockname())
            fillers.append(filler)
        with pytest.raises(TimeoutError, match=r"did not answer within 0\.05 s"):
            await RealNetwork().connect("127.0.0.1", full.getsockname()[1], Recorder, timeout=0.05)
    finally:
        for filler in fillers:
            filler.close()
        full.close()


async def test_a_name_is_resolved_to_its_addresses() -> None:
    network = RealNetwork()
    assert "127.0.0.1" in await network.names.addresses("localhost")
    assert await network.names.addresses("::1") == ["::1"]
    with pytest.raises(OSError):
        await network.names.addresses("no-such-host.invalid")


async def test_empty_host_binds_all_interfaces() -> None:
    network = RealNetwork()
    listener = await network.listen("", 0, Recorder)
    transport, client = await network.connect("127.0.0.1", listener.port, Recorder, timeout=5)
    transport.close()
    await asyncio.wait_for(client.lost, 5)
    await listener.close()


def test_real_and_in_memory_environments_can_be_created() -> None:
    assert Env.real().clock.time_ms() > 0
    memory = Env.in_memory(max_bytes=10)
    assert memory.disk.free_bytes("") == 10
    assert memory.entropy.uuid() != memory.entropy.uuid()


class PassiveRecorder(Recorder):
    """A recorder that does not keep its transport."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Skip the type check, because uvloop's transports do not subclass `asyncio.Transport`."""


def test_listener_accepts_several_connections_per_loop_iteration() -> None:
    uvloop = pytest.importorskip("uvloop")

    async def accepted_by_turn() -> list[int]:
        served: list[PassiveRecorder] = []

        def serve() -> PassiveRecorder:
            served.append(PassiveRecorder())
            return served[-1]

        listener = await RealNetwork().listen("127.0.0.1", 0, serve)
        clients = [socket.create_connection(("127.0.0.1", listener.port)) for _ in range(4 * SERVERS_PER_SOCKET)]
        counts = [0]
        async with asyncio.timeout(60):
            while len(served) < len(clients):
                await asyncio.sleep(0)
                counts.append(len(served))
        await listener.close()
        for client in clients:
            client.close()
        async with asyncio.timeout(60):
            await asyncio.gather(*(one.lost for one in served))
        return counts

    assert max(after - before for before, after in pairwise(uvloop.run(accepted_by_turn()))) == SERVERS_PER_SOCKET


@pytest.mark.skipif(sys.platform != "linux", reason="macOS rounds up the receive buffer of a loopback connection")
@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_listener_sets_the_receive_buffer_of_accepted_sockets(loop: str) -> None:
    async def kept(receive_buffer: int) -> int:
        accepted = asyncio.get_running_loop().create_future()

        class Served(asyncio.Protocol):
            def connection_made(self, transport: asyncio.BaseTransport) -> None:
                accepted.set_result(transport)

        listener = await RealNetwork().listen("127.0.0.1", 0, Served, receive_buffer=receive_buffer)
        with socket.create_connection(("127.0.0.1", listener.port)):
            transport = await asyncio.wait_for(accepted, 60)
            size: int = transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF)
            transport.close()
        await listener.close()
        return size

    run = pytest.importorskip(loop).run
    small, large = run(kept(30_000)), run(kept(60_000))
    assert large == 2 * small


@pytest.mark.parametrize(
    ("resolved", "has_ipv6", "used"),
    [
        (["::1", "127.0.0.1"], True, ["::1", "127.0.0.1"]),
        (["::1", "127.0.0.1"], False, ["127.0.0.1"]),
        (["::1"], False, ["::1"]),  # the system then names the cause
    ],
)
async def test_the_ipv6_address_of_localhost_is_skipped_if_ipv6_is_disabled(monkeypatch, resolved, has_ipv6, used):
    network, port = RealNetwork(), free_port("127.0.0.1")
    network.names = Mock(addresses=AsyncMock(return_value=resolved), is_local_address=lambda _: has_ipv6)
    loop = Mock(create_server=AsyncMock(side_effect=PermissionError))
    loop.create_connection = AsyncMock(side_effect=ConnectionRefusedError)
    monkeypatch.setattr("blumfeld.env.net.asyncio", Mock(get_running_loop=lambda: loop, timeout=asyncio.timeout))
    with pytest.raises(PermissionError):
        await network.listen("localhost", port, asyncio.Protocol)
    assert loop.create_server.call_args.args[1] == used
    with pytest.raises(ConnectionRefusedError):
        await network.connect("localhost", port, asyncio.Protocol, 60)
    assert [call.args[1] for call in loop.create_connection.call_args_list] == used


@pytest.mark.parametrize(
    ("parts", "is_paused"),
    [([b"a", memoryview(b"b"), b""], False), ([b"a", bytes(4 << 20), b""], True)],
    ids=["small", "large"],
)
async def test_written_parts_pause_the_writer_if_needed_and_drain(parts, is_paused):
    ours, theirs = socket.socketpair()
    protocol = Mock(asyncio.Protocol)
    transport, _ = await asyncio.get_running_loop().create_connection(lambda: protocol, sock=ours)
    parts_writer(transport)(parts)
    transport.close()
    assert protocol.pause_writing.called == is_paused
    reader, writer = await asyncio.open_connection(sock=theirs)
    assert await reader.read() == b"".join(parts)  # The connection closes only once its buffer is empty.
    writer.close()
