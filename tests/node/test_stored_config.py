"""Tests the start of a broker whose static listener is unusable, and may have been replaced dynamically."""

import socket
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest

from blumfeld.config.values import ConfigError
from blumfeld.env.environment import Env
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.node.errors import StartError
from blumfeld.node.ports import free_port
from blumfeld.node.server import Node
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest as Configs
from blumfeld.rpc.node_client import NodeClient
from tests.helpers.certificates import Certificates

HOST = "127.0.0.1"
PLAINTEXT = f"PLAINTEXT://{HOST}:0"
SET, DELETE = 0, 1


class Broker:
    """A broker with a data directory, a plaintext listener and a TLS listener."""

    def __init__(self, directory):
        self.certificates = Certificates(directory)
        self.tls_port = free_port(HOST)
        settings = (
            f"log.dirs={directory / 'data'}",
            f"listeners={PLAINTEXT},SSL://{HOST}:{self.tls_port}",
            *(f"{name}={value}" for name, value in self.certificates.server_properties().items()),
        )
        self._resolved = resolve(StartOptions(settings=settings), {})

    @asynccontextmanager
    async def _running(self):
        node = Node(self._resolved.plan, 1, self._resolved.config, pytest.fail)
        try:
            await node.start()
            yield node
        finally:
            await node.stop()

    async def store_listeners(self, *values):
        """Run the broker and set `listeners` to each value in turn. None deletes the config."""
        async with self._running() as node:
            with closing(NodeClient(Env.in_memory(), HOST, node.port, client_id="test")) as client:
                for value in values:
                    operation = DELETE if value is None else SET
                    change = Configs.Resource.Config(name="listeners", config_operation=operation, value=value)
                    resource = Configs.Resource(resource_type=4, resource_name="1", configs=[change])
                    [result] = (await client.send(Configs(resources=[resource], validate_only=False))).responses
                    assert not result.error_code, result

    async def listeners_after_start(self):
        async with self._running() as node:
            return [end.name for end in node.broker.endpoints]


@pytest.fixture
def broker(tmp_path):
    return Broker(tmp_path)


@pytest.mark.parametrize(
    ("listeners", "expected"),
    [(PLAINTEXT, ["PLAINTEXT"]), (f"{PLAINTEXT},SSL://{HOST}:0", ["PLAINTEXT", "SSL"])],
    ids=["removed", "moved"],
)
async def test_the_former_port_of_a_listener_may_be_in_use(broker, listeners, expected):
    await broker.store_listeners(listeners)
    with socket.create_server((HOST, broker.tls_port)):
        assert await broker.listeners_after_start() == expected


@pytest.mark.slow
async def test_a_removed_listener_needs_no_key_store(broker):
    await broker.store_listeners(PLAINTEXT)
    Path(broker.certificates.server).unlink()
    assert await broker.listeners_after_start() == ["PLAINTEXT"]


@pytest.mark.parametrize("changes", [(), (PLAINTEXT, None)], ids=["unchanged", "restored"])
async def test_a_current_listener_needs_its_port_and_key_store(broker, changes):
    await broker.store_listeners(*changes)
    with socket.create_server((HOST, broker.tls_port)), pytest.raises(StartError, match="is in use"):
        await broker.listeners_after_start()
    Path(broker.certificates.server).unlink()
    with pytest.raises(ConfigError, match="Cannot read the file"):
        await broker.listeners_after_start()
