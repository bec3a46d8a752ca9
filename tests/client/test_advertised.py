"""The check of the cluster ID at an advertised address, in a simulation with two clusters."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.admin.group_offsets import GroupOffsets
from blumfeld.client.admin.purge import purge_topic
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer
from blumfeld.client.coordinator import GroupCoordinator
from blumfeld.client.errors import NoBroker, WrongCluster
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message, Producer
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.rpc.connection import ClientConnection
from blumfeld.testing.simulation import SimulatedCluster, Universe
from tests.helpers.simulated_broker import PROPERTIES

NAMED, BYSTANDER = "named-kafka-1:9092", "bystander-kafka-1:9092"


class World:
    """Single brokers with their own cluster IDs, and clients whose warnings are collected."""

    def __init__(self) -> None:
        self.universe = Universe(0)
        self.universe.library = SimpleNamespace(applied=nullcontext, patch_aiokafka=lambda: None)
        self.warnings: list[str] = []

    async def start(self, name: str, advertised: str | None = None, directory: str = "/data") -> SimulatedCluster:
        hosts = SimpleNamespace(random=self.universe.random, host=lambda host: self.universe.host(f"{name}-{host}"))
        properties = {
            "log.dirs": directory,
            "advertised.listeners": f"PLAINTEXT://{advertised or name + '-kafka-1:9092'}",
        }
        cluster = SimulatedCluster(hosts, properties=PROPERTIES | properties)
        await cluster.start()
        await self.client(cluster.bootstrap_servers).create_topic("notes")
        return cluster

    def client(self, servers: str) -> ClusterClient:
        return ClusterClient(self.universe.host("world").env(), servers, timeout_s=2, warn=self.warnings.append)

    async def start_misdirected(self) -> SimulatedCluster:
        await self.start("bystander")
        await produce(self.client(BYSTANDER))
        return await self.start("named", BYSTANDER)


@pytest.fixture
def world():
    world = World()
    yield world
    world.universe.close()


@pytest.fixture
def sent(monkeypatch):
    """The address and API of each request that a `ClusterClient` writes."""
    requests, write = [], ClientConnection.write_request

    def record(connection, request, version):
        if connection._client_id == "blumfeld":
            requests.append((connection._name, type(request).KEY))
        return write(connection, request, version)

    monkeypatch.setattr(ClientConnection, "write_request", record)
    return requests


def produce(client: ClusterClient, acks: int = -1):
    return Producer(client).send("notes", [Message(b"keep me")], now_ms=0, acks=acks)


async def alter_broker(client: ClusterClient) -> None:
    await client.metadata([])
    await Configs(client).change(ConfigResourceType.BROKER, "1", {"log.roll.ms": "60000"})


CHANGES = {
    "purge": lambda client: purge_topic(client, "notes", None),
    "produce": produce,
    "produce without a response": lambda client: produce(client, acks=0),
    "delete a group, without earlier metadata": lambda client: GroupOffsets(client, "g", "consumer").delete(),
    "use a dedicated connection": lambda client: GroupCoordinator(client, "g").send(LeaveGroupRequest(group_id="g")),
    "fence a producer": lambda client: TransactionalProducer(client, "t").begin(),
    "alter a broker": alter_broker,
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CHANGES)
def test_another_cluster_is_not_changed(world, sent, name):
    async def main():
        await world.start_misdirected()
        sent.clear()
        with pytest.raises(WrongCluster, match=f"advertises {BYSTANDER}, but .* another cluster"):
            await CHANGES[name](world.client(NAMED))

    world.universe.run(main())
    received = {api for address, api in sent if address == BYSTANDER}
    assert received <= {ApiKey.API_VERSIONS, ApiKey.METADATA, ApiKey.LIST_OFFSETS, ApiKey.DESCRIBE_CONFIGS}


@pytest.mark.slow
def test_reads_warn_once_and_never_make_the_other_cluster_the_default(world):
    async def main():
        named, client = await world.start_misdirected(), world.client(NAMED)
        assert [await Consumer(client).offsets("notes", None, time) for time in (EARLIEST, LATEST)] == [{0: 0}, {0: 1}]
        named.nodes[1].kill()
        with pytest.raises(NoBroker):
            await client.delete_topic("notes")

    world.universe.run(main())
    assert ["results can come from that cluster" in each for each in world.warnings] == [True]


@pytest.mark.slow
def test_the_check_follows_the_cluster_at_the_bootstrap_server(world):
    async def main():
        first = await world.start("named")
        client = world.client(f"{first.nodes[1].host.address}:9092")  # another spelling than the advertised one
        assert await produce(client) == [(0, 0)]
        first.nodes[1].kill()
        await asyncio.sleep(1)
        await world.start("named", directory="/empty")
        await client.retry(lambda: client.broker(1, LeaveGroupRequest(group_id="g")))  # before any new metadata
        assert await produce(client) == [(0, 0)]

    world.universe.run(main())
    assert not world.warnings


@pytest.mark.slow
def test_every_new_connection_is_checked(world):
    async def main():
        cluster = SimulatedCluster(world.universe, brokers=3, properties=PROPERTIES)
        await cluster.start()
        client = world.client("kafka-1:9092")
        await client.metadata([])
        await client.broker(3, LeaveGroupRequest(group_id="g"))
        cluster.nodes[3].kill()
        await asyncio.sleep(1)
        hosts = SimpleNamespace(random=world.universe.random, host=lambda _: cluster.nodes[3].host)
        await SimulatedCluster(hosts, properties={"log.dirs": "/other"}).start()
        with pytest.raises(WrongCluster):
            await client.broker(3, LeaveGroupRequest(group_id="g"))

    world.universe.run(main())


def test_a_bootstrap_address_costs_no_request(world, sent):
    async def main():
        await world.start("named")
        client = world.client(NAMED)
        await client.metadata([])
        sent.clear()
        await client.broker(1, LeaveGroupRequest(group_id="g"))

    world.universe.run(main())
    assert [api for _, api in sent] == [ApiKey.API_VERSIONS, ApiKey.LEAVE_GROUP]
