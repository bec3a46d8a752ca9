"""Tests when the default listener also accepts `::1`, and how the broker sees a client that arrives there."""

import errno
import socket
from contextlib import asynccontextmanager, closing
from unittest.mock import Mock

import pytest

from blumfeld.cluster.membership.broker_lifecycle import BrokerLifecycle
from blumfeld.env.environment import Env
from blumfeld.env.resolver import Resolver
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve, resolve_planned
from blumfeld.node import ports
from blumfeld.node.broker_listeners import has_default_listeners
from blumfeld.node.server import Node
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest as Quotas
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest as Configs
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.rpc.node_client import NodeClient
from tests.helpers.waiting import until

pytestmark = pytest.mark.skipif(not Resolver().is_local_address("::1"), reason="needs IPv6")


@asynccontextmanager
async def started(*settings, port=0):
    resolved = resolve(StartOptions(port=port, settings=settings), {})
    node = Node(resolved.plan, 1, resolved.config, pytest.fail)
    try:
        await node.start()
        yield node
    finally:
        await node.stop()


def client_of(node, host):
    return closing(NodeClient(Env.in_memory(), host, node.port, client_id="test"))


def listens_on_ipv6(node):
    return not ports.is_free("::1", node.port)


@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("port", [None, 7001])
@pytest.mark.parametrize("given", [None, "listeners", "advertised.listeners"])
def test_listeners_are_the_default_unless_an_address_is_configured(brokers, port, given):
    settings = (f"{given}=PLAINTEXT://127.0.0.1:9092",) if given else ()
    resolved = resolve(StartOptions(brokers=brokers, port=port, settings=settings), {})
    if brokers > 1:  # a child knows only the saved plan
        resolved = resolve_planned(resolved.plan, 2, StartOptions(), {})
    assert has_default_listeners(resolved.config) == (given is None)


async def test_a_client_on_ipv6_is_given_and_counts_as_the_ipv4_address():
    async with started() as node:
        with client_of(node, "::1") as client:
            (broker,) = (await client.send(MetadataRequest(topics=[]))).brokers
            assert (broker.host, broker.port) == ("127.0.0.1", node.port)
            assert [peer.host for peer in node.broker.serving[0].peers] == ["127.0.0.1"]
            assert node.broker.admission._count_by_host == {"127.0.0.1": 1}


@pytest.mark.slow
async def test_a_configured_ipv6_listener_keeps_its_addresses():
    async with started("listeners=PLAINTEXT://[::1]:0") as node:
        with client_of(node, "::1") as client:
            assert (await client.send(MetadataRequest(topics=[]))).brokers[0].host == "::1"
            assert [peer.host for peer in node.broker.serving[0].peers] == ["::1"]


async def test_an_outage_closes_and_reopens_the_ipv6_socket():
    async with started() as node:
        (listener,) = node.broker.serving
        await listener.stop(0)
        assert not listens_on_ipv6(node)
        await listener.start(listener.host, listener.port)
        assert listens_on_ipv6(node)


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize(
    ("setting", "listens"),
    [
        ("listeners=PLAINTEXT://127.0.0.1:{port}", False),
        ("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", False),
        ("max.connections.per.ip=100", False),
        ("max.connections.per.ip.overrides=127.0.0.1:100", False),
        ("max.connections.per.ip=2147483647", True),
        ("max.connections=100", True),
        ("max.connection.creation.rate=100", True),
    ],
)
async def test_settings_that_can_name_an_address_keep_the_listener_on_ipv4(setting, listens):
    port = ports.free_port("127.0.0.1")
    async with started(setting.format(port=port), "super.users=User:ANONYMOUS", port=port) as node:
        assert listens_on_ipv6(node) == listens


def connection_limit(*, remove):
    config = Configs.Resource.Config(name="max.connections.per.ip", config_operation=int(remove), value="100")
    resource = Configs.Resource(resource_type=4, resource_name="1", configs=[config])
    return Configs(resources=[resource], validate_only=False)


def connection_quota(*, remove):
    entity = Quotas.Entry.Entity(entity_type="ip", entity_name="127.0.0.1")
    operation = Quotas.Entry.Op(key="connection_creation_rate", value=100, remove=remove)
    return Quotas(entries=[Quotas.Entry(entity=[entity], ops=[operation])], validate_only=False)


@pytest.mark.parametrize("change", [connection_limit, connection_quota])
async def test_a_dynamic_limit_closes_the_ipv6_socket_while_it_exists(change):
    async with started() as node:
        node.broker.on_listeners_changed = on_changed = Mock()
        with client_of(node, "127.0.0.1") as client:
            await client.send(change(remove=False))
            await until(lambda: not listens_on_ipv6(node))
            await client.send(change(remove=True))
            await until(lambda: listens_on_ipv6(node))
        on_changed.assert_not_called()


@pytest.mark.slow
async def test_another_program_on_the_ipv6_port_gives_one_warning(caplog):
    port = ports.free_port("127.0.0.1")
    with socket.create_server(("::1", port), family=socket.AF_INET6):
        async with started(port=port):
            assert caplog.text.count(f"cannot also accept connections on ::1 port {port}") == 1


@pytest.mark.parametrize(("code", "chosen"), [(errno.EADDRINUSE, 1), (errno.EADDRNOTAVAIL, 0)])
def test_a_free_port_is_also_free_on_ipv6_unless_that_is_disabled(monkeypatch, code, chosen):
    errors = {("::1", ports.FIRST_PORT): OSError(code, "cannot bind")}
    monkeypatch.setattr(ports, "SystemEntropy", lambda: Mock(randrange=Mock(side_effect=[0, 1])))
    monkeypatch.setattr(ports, "bind_error", lambda *address: errors.get(address))
    monkeypatch.setattr(ports, "_claim", lambda port: True)
    assert ports.free_port("127.0.0.1") == ports.FIRST_PORT + chosen


async def test_both_addresses_are_bound_before_the_broker_waits_for_the_controller(monkeypatch):
    port, bound, caught_up = ports.free_port("127.0.0.1"), [], BrokerLifecycle.caught_up

    async def record_and_wait(lifecycle):
        bound.extend(host for host in ("127.0.0.1", "::1") if not ports.is_free(host, port))
        await caught_up(lifecycle)

    monkeypatch.setattr(BrokerLifecycle, "caught_up", record_and_wait)
    async with started(port=port):
        assert bound == ["127.0.0.1", "::1"]


@pytest.mark.slow
@pytest.mark.parametrize("change", [connection_limit, connection_quota])
async def test_a_dynamic_limit_still_applies_after_a_restart(change, tmp_path):
    async with started(f"log.dirs={tmp_path}") as node:
        with client_of(node, "127.0.0.1") as client:
            await client.send(change(remove=False))
    async with started(f"log.dirs={tmp_path}") as node:
        assert node.broker.admission.has_ip_limits
        assert not listens_on_ipv6(node)
