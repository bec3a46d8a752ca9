"""Tests for direct access to the socket underneath an asyncio transport."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import sys
from contextlib import suppress

import pytest

from blumfeld.env.direct_socket import LOCAL_SEND_BUFFER_BYTES, MAX_UNSENT_BYTES, DirectSocket, direct_socket


async def test_direct_socket_is_unavailable_when_descriptors_run_out(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(descriptor: int) -> int:
        raise OSError(errno.EMFILE, "Too many open files")

    ours, theirs = socket.socketpair()
    loop = asyncio.get_running_loop()
    _, writer = await asyncio.open_connection(sock=ours)
    found = direct_socket(writer.transport, loop)
    assert found is not None
    assert found.send(b"here", more=False) == 4
    found.close()
    assert theirs.recv(4) == b"here"
    monkeypatch.setattr(os, "dup", refuse)
    assert direct_socket(writer.transport, loop) is None
    writer.close()
    theirs.close()


@pytest.mark.skipif(not hasattr(socket, "TCP_NOTSENT_LOWAT"), reason="requires TCP_NOTSENT_LOWAT")
async def test_unsent_bytes_are_bounded_when_the_peer_does_not_read() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        theirs = socket.create_connection(server.getsockname())
        ours, _ = server.accept()
    _, writer = await asyncio.open_connection(sock=ours)
    found = direct_socket(writer.transport, asyncio.get_running_loop())
    assert found is not None
    taken = 0
    with suppress(BlockingIOError):
        while taken < 64 << 20:
            taken += found.send(bytes(64 << 10), more=False)
    assert 0 < taken < 4 * MAX_UNSENT_BYTES
    found.close()
    writer.close()
    theirs.close()


@pytest.mark.skipif(sys.platform != "linux", reason="requires several loopback addresses (Linux)")
@pytest.mark.parametrize(("source", "is_bounded"), [("127.0.0.1", True), ("127.0.0.2", False)])
async def test_send_buffer_is_capped_only_for_peers_on_the_same_host(source: str, is_bounded: bool) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname(), source_address=(source, 0)),
        server.accept()[0] as accepted,
    ):
        systems_choice = accepted.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
        direct = DirectSocket(accepted, asyncio.get_running_loop())
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) == systems_choice
        direct.prepare_large_send()
        direct.close()
        found = accepted.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
    assert (found != systems_choice) == is_bounded
    assert not is_bounded or found <= 2 * LOCAL_SEND_BUFFER_BYTES
