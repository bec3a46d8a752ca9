"""Tests the read-only inspection port that `up --console` opens, and the console's check before it uses that port."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest

from blumfeld.client.control_port import ControlError
from blumfeld.console.control import Controls
from blumfeld.control import inspection_port, routes
from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.node.server import Node
from tests.console.console_client import ConsoleClient
from tests.helpers.waiting import until


@asynccontextmanager
async def inspected(*settings):
    """Run a node in this process, and yield its address and the URL of its inspection port."""
    resolved = resolve(StartOptions(None, 0, None, None, None, settings), {})
    node = Node(resolved.plan, resolved.node_id, resolved.config, pytest.fail)
    await node.start()
    try:
        yield f"{node.host}:{node.port}", await node.open_inspection_port()
    finally:
        await node.stop()


async def test_only_reading_endpoints_are_served_and_only_with_the_secret():
    assert set(inspection_port.ENDPOINTS) <= routes.READ_ONLY
    async with inspected() as (_, url):
        ports = Controls(lambda: {1: url, 2: url.rpartition("/")[0]})
        assert await ports.ask(1, "replicas", topic="orders") == []
        with pytest.raises(ControlError, match="must start with the secret"):
            await ports.ask(2, "clients")
        for name in {*routes.ENDPOINTS, *routes.EARLIER_NAMES} - {*inspection_port.ENDPOINTS}:
            with pytest.raises(ControlError, match="unknown endpoint"):
                await ports.ask(1, name)


async def test_requests_are_logged_only_while_the_clients_page_is_in_use(monkeypatch):
    is_logging = []
    monkeypatch.setattr(FaultInjector, "_update_middleware", lambda self: is_logging.append(self._log is not None))
    async with (
        inspected() as (servers, url),
        ConsoleClient(servers, inspection=Controls(lambda: {1: url})) as console_client,
    ):
        assert (await console_client.get("/brokers")).status == 200
        assert is_logging == []
        await console_client.get("/clients")
        assert is_logging == [True]
        monkeypatch.setattr(inspection_port, "LOG_IDLE_S", 0)
        await console_client.console.inspection.ask(1, "requests")
        await until(lambda: False in is_logging, "request logging stops")


@pytest.mark.parametrize("super_user", ["ANONYMOUS", "admin"])
async def test_clients_are_shown_only_to_a_user_who_may_describe_the_cluster(super_user):
    settings = (
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        f"super.users=User:{super_user}",
    )
    async with (
        inspected(*settings) as (servers, url),
        ConsoleClient(servers, inspection=Controls(lambda: {1: url})) as console_client,
    ):
        page = await console_client.get("/clients")
        assert ("needs the Describe operation on the cluster" in page.main) == (super_user == "admin")
        assert bool(page.soup.select("#table")) == (super_user == "ANONYMOUS")
