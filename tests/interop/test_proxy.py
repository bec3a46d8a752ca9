"""Tests that the recording proxy forwards bytes unchanged and records complete frames per connection."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator

import pytest

from tests.helpers.waiting import wait_until
from tests.interop.proxy import KEPT_BYTES, RecordingProxy


def frame(body: bytes) -> bytes:
    return len(body).to_bytes(4, "big") + body


@pytest.fixture
def echo() -> Iterator[int]:
    """The port of an echo server."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            while True:
                try:
                    connection, _ = server.accept()
                except OSError:
                    return
                threading.Thread(target=_echo, args=(connection,), daemon=True).start()

        threading.Thread(target=serve, daemon=True).start()
        yield server.getsockname()[1]
        server.shutdown(socket.SHUT_RDWR)


def _echo(connection: socket.socket) -> None:
    with connection:
        while data := connection.recv(1 << 16):
            connection.sendall(data)


def round_trip(port: int, *pieces: bytes) -> bytes:
    """Send the pieces and read back the same number of bytes."""
    with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
        for piece in pieces:
            connection.sendall(piece)
        response = b""
        while len(response) < sum(map(len, pieces)):
            response += connection.recv(1 << 16)
        return response


def test_fragmented_frames_are_recorded_in_order(echo: int) -> None:
    with RecordingProxy() as proxy:
        proxy.forward_to("127.0.0.1", echo)
        sent = frame(b"one") + frame(b"") + frame(b"three")
        assert round_trip(proxy.port, sent[:5], sent[5:9], sent[9:]) == sent
        [connection] = proxy.connections
        wait_until(lambda: connection.requests == connection.responses == [b"one", b"", b"three"])


def test_frames_are_recorded_per_connection(echo: int) -> None:
    with RecordingProxy() as proxy:
        proxy.forward_to("127.0.0.1", echo)
        round_trip(proxy.port, frame(b"first"))
        round_trip(proxy.port, frame(b"second"))
        wait_until(lambda: [c.requests for c in proxy.connections] == [[b"first"], [b"second"]])


def test_large_frame_is_forwarded_but_not_recorded(echo: int) -> None:
    with RecordingProxy() as proxy:
        proxy.forward_to("127.0.0.1", echo)
        large = frame(bytes(KEPT_BYTES + 1))
        assert round_trip(proxy.port, large, frame(b"small")) == large + frame(b"small")
        wait_until(lambda: proxy.connections[0].requests == [b"small"])


def test_connection_is_closed_until_a_target_is_set() -> None:
    with (
        RecordingProxy() as proxy,
        socket.create_connection(("127.0.0.1", proxy.port), timeout=10) as connection,
    ):
        assert connection.recv(1) == b""
