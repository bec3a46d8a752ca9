"""Tests the console's client for broker control ports."""

from __future__ import annotations

import asyncio
import json
import socket
from unittest.mock import patch

import pytest

from blumfeld.client.admin import snapshots
from blumfeld.client.control_port import ControlError
from blumfeld.console import control
from blumfeld.console.control import Controls
from blumfeld.env import web
from blumfeld.testing import Cluster


async def test_control_ports_return_responses_and_per_node_errors(kafka_broker: Cluster, refusing_address: str) -> None:
    ports = {1: str(kafka_broker.control().url), 2: f"http://{refusing_address}"}
    controls = Controls(lambda: ports)
    assert (controls.nodes, bool(controls), bool(Controls())) == ([1, 2], True, False)
    assert (await controls.ask(1, "node"))["id"] == 1
    for node, verb, why in (
        (1, "tea", "node 1: "),
        (2, "node", "the control port of node 2 did not respond"),
        (3, "node", "node 3 has no control port: start it with"),
    ):
        with pytest.raises(ControlError, match=why):
            await controls.ask(node, verb)
    told = await controls.ask_each("node")
    assert ([found["id"] for found in told.answers.values()], list(told.failures)) == ([1], [2])


async def test_unresponsive_control_port_delays_only_the_first_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(control, "SHORT_TIMEOUT_S", 0.05)
    # Count requests in the client, because the timeout can expire before a server has accepted the connection.
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        patch.object(web, "http_request", side_effect=web.http_request) as http_request,
    ):
        controls = Controls(lambda: {1: f"http://127.0.0.1:{silent.getsockname()[1]}"})
        for _ in range(3):
            told = await controls.ask_each("node")
            assert "the control port of node 1 did not respond" in told.failures[1]
    assert http_request.call_count == 1


@pytest.mark.slow
async def test_large_responses_and_slow_steps_succeed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        await asyncio.sleep(0.2)
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + json.dumps("x" * (2 << 20)).encode())
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    controls = Controls(lambda: {1: f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"})
    assert len(await controls.ask(1, "clients")) == 2 << 20
    monkeypatch.setattr(control, "TIMEOUT_S", 0.01)
    await controls.run_steps(snapshots.save([1], "all"))
    server.close()
