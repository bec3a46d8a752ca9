"""Tests for the warning about clients that never connect to the advertised address."""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer, Producer
from kafka import KafkaConsumer, KafkaProducer
from kafka.admin import KafkaAdminClient
from kafka.errors import KafkaError

from blumfeld.broker.middleware.advertised_listener_check import REPEATED_REQUESTS, AdvertisedListenerCheck
from blumfeld.broker.request_types import Context, Peer
from blumfeld.env.environment import Env
from blumfeld.node.ports import free_port
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch
from blumfeld.protocol.schema import Request
from blumfeld.rpc.node_client import NodeClient
from tests.broker.api.admin_harness import Admin
from tests.cli.shell import blumfeld
from tests.helpers.raw import Raw
from tests.helpers.waiting import until, wait_until
from tests.interop.proxy import RecordingProxy
from tests.launch.brokers import RunningBroker, running

HOST = "127.0.0.1"
TIMEOUT_S = 60.0
TOPIC = "orders"
LINE = (
    "but has not connected to it. If the client cannot connect, set advertised.listeners to an address that it "
    "can reach"
)


def broker(home: Path, port: int, sent_to: str, *more: str):
    home.mkdir()
    settings = (
        f"listeners=PLAINTEXT://{HOST}:{port}",
        f"advertised.listeners=PLAINTEXT://{sent_to}",
        f"blumfeld.create.topics={TOPIC}",
        *more,
    )
    return running(home, *(part for setting in settings for part in ("--set", setting)))


def kafka_python(servers: str, is_found: Callable[[], bool]) -> None:
    producer = KafkaProducer(bootstrap_servers=servers, client_id="shop", max_block_ms=1000)
    while not is_found():
        with pytest.raises(KafkaError):
            producer.send(TOPIC, b"x")
    producer.close(timeout=0)


def librdkafka(servers: str, is_found: Callable[[], bool]) -> None:
    producer = Producer({"bootstrap.servers": servers, "client.id": "shop", "log_level": 0, "enable.idempotence": True})
    producer.produce(TOPIC, b"x")
    while not is_found():
        producer.poll(0.1)
    producer.purge()


def aiokafka(servers: str, is_found: Callable[[], bool]) -> None:
    async def consume() -> None:
        consumer = AIOKafkaConsumer(TOPIC, bootstrap_servers=servers, client_id="shop", group_id="readers")
        starting = asyncio.ensure_future(consumer.start())
        await until(is_found, interval_s=0.05)
        starting.cancel()
        await asyncio.wait([starting])
        await consumer.stop()

    asyncio.run(consume())


@pytest.mark.slow
def test_unreachable_advertised_address_is_logged_once_per_client(tmp_path: Path) -> None:
    def scenario(client: Callable[[str, Callable[[], bool]], None]) -> str:
        port, closed_port = free_port(HOST), free_port(HOST)
        with broker(tmp_path / client.__name__, port, f"{HOST}:{closed_port}") as serving:
            client(f"{HOST}:{port}", has_warning(serving))
            return serving.output.replace(str(closed_port), "NOBODY")

    with ThreadPoolExecutor() as threads:
        for said in threads.map(scenario, (kafka_python, librdkafka, aiokafka)):
            assert said.count(f"Client 'shop' at {HOST} was given the advertised address {HOST}:NOBODY {LINE}") == 1


@pytest.mark.slow
def test_pending_check_does_not_bypass_authorization(tmp_path: Path) -> None:
    port, closed_port = free_port(HOST), free_port(HOST)
    authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    batch = build_batch([Record(0, 0, None, b"x")])
    data = ProduceRequest.Topic(name=TOPIC, partition_data=[ProduceRequest.Topic.Partition(index=0, records=batch)])
    with broker(tmp_path / "data", port, f"{HOST}:{closed_port}", authorizer), Raw(f"{HOST}:{port}") as raw:
        for _ in range(2):
            (answer,) = raw.ask(ProduceRequest(acks=1, timeout_ms=1000, topic_data=[data]), 9).responses
            assert answer.partition_responses[0].error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            raw.ask(MetadataRequest(topics=[]), 9)  # The response advertises a closed port.


def consecutive_ports() -> int:
    """Return the first of three consecutive free ports, one per broker."""
    while True:
        first = free_port(HOST)
        try:
            for port in (first + 1, first + 2):
                socket.create_server((HOST, port)).close()
        except OSError:
            continue
        return first


@contextmanager
def cluster(home: Path, sent_to: int) -> Iterator[tuple[RunningBroker, str]]:
    """Run three brokers that advertise client ports from `sent_to` on; yield the process and its bootstrap servers."""
    between, asked = consecutive_ports(), consecutive_ports()
    settings = (
        f"listeners=BROKERS://{HOST}:{between},CLIENTS://{HOST}:{asked}",
        f"advertised.listeners=BROKERS://{HOST}:{between},CLIENTS://{HOST}:{sent_to}",
        "listener.security.protocol.map=BROKERS:PLAINTEXT,CLIENTS:PLAINTEXT",
        "inter.broker.listener.name=BROKERS",
        f"blumfeld.create.topics={TOPIC}",
    )
    with running(home, "--brokers", "3", *(part for setting in settings for part in ("--set", setting))) as serving:
        yield serving, ",".join(f"{HOST}:{asked + i}" for i in range(3))


@pytest.mark.slow
def test_unreachable_advertised_address_is_logged_in_a_cluster(tmp_path: Path) -> None:
    closed_port = consecutive_ports()
    with cluster(tmp_path, closed_port) as (serving, servers):
        config = {"bootstrap.servers": servers, "client.id": "reader", "log_level": 0, "group.id": "a"}
        consumer = Consumer(config)
        consumer.subscribe([TOPIC])
        while not has_warning(serving)():
            consumer.poll(0.1)
        consumer.close()
        assert re.search(
            rf"Client 'reader' at {HOST} was given the advertised address {HOST}:\d+ {LINE}", serving.output
        )


@pytest.mark.slow
def test_clients_that_connect_to_other_brokers_are_not_logged(tmp_path: Path) -> None:
    first = consecutive_ports()
    with ExitStack() as stack:
        proxies = [stack.enter_context(RecordingProxy(first + i)) for i in range(3)]
        serving, servers = stack.enter_context(cluster(tmp_path, first))
        for proxy, server in zip(proxies, servers.split(","), strict=True):
            proxy.forward_to(HOST, int(server.partition(":")[2]))
        with working_clients(servers):
            for server in servers.split(","):
                blumfeld("topics", "list", "-b", server)
                send_and_disconnect(server, "health check")
                send_and_disconnect(server, "the last", FindCoordinatorRequest(coordinator_keys=["a"]))
            wait_until(has_warning(serving), "the last client is logged")
            assert serving.output.count(LINE) == 1
            assert "Client 'the last' at" in serving.output


def has_warning(serving: RunningBroker) -> Callable[[], bool]:
    return lambda: LINE in serving.output


@contextmanager
def working_clients(servers: str) -> Iterator[None]:
    """Keep active and idle clients of several libraries connected."""
    producer = KafkaProducer(bootstrap_servers=servers, client_id="kafka-python")
    producer.send(TOPIC, b"x").get(TIMEOUT_S)
    consumer = KafkaConsumer(
        TOPIC, bootstrap_servers=servers, client_id="reader", group_id="a", auto_offset_reset="earliest"
    )
    assert consumer.poll(TIMEOUT_S * 1000)
    admin = KafkaAdminClient(bootstrap_servers=servers, client_id="admin")
    assert TOPIC in admin.list_topics()
    confluent = Producer({"bootstrap.servers": servers, "client.id": "confluent", "log_level": 0})
    confluent.produce(TOPIC, b"x")
    assert confluent.flush(TIMEOUT_S) == 0
    confluent_reader = Consumer(
        {"bootstrap.servers": servers, "client.id": "confluent-reader", "log_level": 0, "group.id": "b"}
    )
    confluent_reader.subscribe([TOPIC])
    confluent_reader.poll(0.1)
    idle = KafkaProducer(bootstrap_servers=servers, client_id="idle")
    idle_confluent = Producer({"bootstrap.servers": servers, "client.id": "idle-confluent", "log_level": 0})

    async def produce() -> None:
        async with AIOKafkaProducer(bootstrap_servers=servers, client_id="aiokafka") as aio:
            await aio.send_and_wait(TOPIC, b"x")

    asyncio.run(produce())
    yield
    for client in (producer, consumer, admin, confluent_reader, idle):
        client.close()
    del idle_confluent


@pytest.mark.slow
def test_working_clients_and_cli_commands_are_not_logged(tmp_path: Path) -> None:
    """A port forwarder hides from the broker that clients connect to the advertised address."""
    port = free_port(HOST)
    servers = f"{HOST}:{port}"
    with RecordingProxy() as forwarded, broker(tmp_path / "data", port, f"{HOST}:{forwarded.port}") as serving:
        forwarded.forward_to(HOST, port)
        with working_clients(servers):
            for command in (["topics", "list"], ["describe", TOPIC], ["consume", TOPIC, "--from-beginning"]):
                blumfeld(*command, "-b", servers)
            send_and_disconnect(servers, "the last")
            wait_until(has_warning(serving), "the last client is logged")  # It is logged only if no earlier client was.
            assert "Client 'the last' at" in serving.output


def send_and_disconnect(servers: str, client_id: str, request: Request | None = None) -> None:
    async def ask() -> None:
        host, _, port = servers.partition(":")
        link = NodeClient(Env.real(), host, int(port), client_id=client_id)
        await link.send(request or MetadataRequest(topics=[]))
        link.close()

    asyncio.run(ask())


def topics_request(*names: str) -> MetadataRequest:
    return MetadataRequest(topics=[MetadataRequest.Topic(name=name) for name in names])


@pytest.mark.parametrize(
    ("request_", "addresses", "is_logged"),
    [
        (topics_request("missing", "local"), ["::1"], True),
        (topics_request("missing", "local"), ["::1", HOST], False),  # The client already uses the advertised address.
        (topics_request("local", "mixed"), ["::1"], False),
        (FindCoordinatorRequest(coordinator_keys=["2", "1"]), ["::1"], True),
        (FindCoordinatorRequest(coordinator_keys=["2"]), ["::1"], False),
    ],
)
async def test_client_of_a_cluster_is_logged_only_if_it_needs_this_broker(caplog, request_, addresses, is_logged):
    """Each coordinator key is the ID of its coordinator."""
    admin = Admin(properties={"advertised.listeners": "PLAINTEXT://localhost:9001"}).with_brokers(1, 2)
    admin.with_topic("local", assignments=[[1], [1]]).with_topic("mixed", assignments=[[1], [2]])
    admin.broker.env = Mock(**{"network.names.addresses": AsyncMock(return_value=addresses)})
    keys = getattr(request_, "coordinator_keys", ())
    response = FindCoordinatorResponse(coordinators=[FindCoordinatorResponse.Coordinator(node_id=int(k)) for k in keys])
    context = Context(admin.context(request_).header, Peer(1, "PLAINTEXT", HOST, HOST, 9001))

    check = AdvertisedListenerCheck(admin.broker, Mock())
    for _ in range(REPEATED_REQUESTS):
        check.wrap_handler(ApiKey(request_.KEY), lambda *_: response)(admin.broker, context, request_)
    check._on_timeout(b"test")
    if check._warning_task is not None:
        await check._warning_task
    assert (LINE in caplog.text) == is_logged
