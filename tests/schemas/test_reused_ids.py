"""Commands and a console that outlive a cluster, whose successor gives a schema ID to another schema."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from blumfeld.cli.records.record_decoding import RecordDecoder
from blumfeld.cli.records.record_encoding import RecordEncoder
from blumfeld.cli.records.schema_refresh import EncoderRefresh
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import LATEST, Consumed, Consumer
from blumfeld.client.errors import ClientError
from blumfeld.client.generation import MAX_TOPICS, Generation
from blumfeld.client.producer.sender import Sender
from blumfeld.client.producing import Message, Producer
from blumfeld.console.schemas import Schemas
from blumfeld.schemas.serde import Serde
from blumfeld.testing.simulation import World, simulated
from tests.console.console_client import ConsoleClient
from tests.console.message_pages import url, values
from tests.registry.api import avro
from tests.schemas.memory_registry import MemoryRegistry

OLD, SWAPPED = avro("price", "quantity"), avro("quantity", "price")
ORDER = {"price": 600, "quantity": 6}
UNSELECTED = {"key": None, "value": None}


@pytest.fixture(autouse=True)
def _no_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(work: Callable[[], Any], _name: str) -> Any:
        return work()

    for module in "cli.records.schema_refresh", "cli.records.record_decoding", "console.schemas":
        monkeypatch.setattr(f"blumfeld.{module}.run_in_daemon_thread", run)


def encoded(registry: MemoryRegistry) -> bytes:
    return Serde(registry).encoder(1).encode(ORDER)


async def restart(world: World, registry: MemoryRegistry, *texts: str) -> None:
    """Restart the broker, and give the registry the versions `texts`."""
    await world.brokers[1].stop()
    registry.texts = list(texts)
    await world.brokers[1].start()


def start_late(registry: MemoryRegistry) -> None:
    registry.is_down = True
    asyncio.get_running_loop().call_later(10, setattr, registry, "is_down", False)


@asynccontextmanager
async def client_of(world: World) -> AsyncIterator[ClusterClient]:
    cluster = ClusterClient(world.universe.host("command").env(), world.bootstrap_servers)
    try:
        await cluster.create_topic("orders", 1)
        yield cluster
    finally:
        await cluster.close()


class Pipe:
    """The steps of a piped `produce`, which a test runs one at a time."""

    def __init__(self, cluster: ClusterClient, registry: MemoryRegistry) -> None:
        async def lines() -> AsyncIterator[bytes]:
            while True:
                yield json.dumps(ORDER).encode()

        self._cluster, self._registry = cluster, registry
        self.encoder = RecordEncoder(registry, "orders", UNSELECTED, UNSELECTED, uses_header=False)
        refresh = EncoderRefresh(cluster, self.encoder)
        self.lines = refresh.before_each(lines())
        self._producer = Producer(cluster, Sender(cluster, before_send=refresh.check_pending))

    async def encode(self) -> Message:
        return self.encoder.encode(Message(await anext(self.lines)))

    async def send(self, message: Message) -> None:
        await self._producer.send("orders", [message], now_ms=self._cluster.env.clock.time_ms())

    async def stored(self) -> list[Any]:
        """Return what a new reader decodes."""
        consumer, serde = Consumer(self._cluster), Serde(self._registry)
        ends = await consumer.offsets("orders", [0], LATEST)
        return [serde.decode(record.value).value async for record in consumer.records("orders", {0: 0}, stop_at=ends)]


@pytest.mark.slow
@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("texts", [[OLD], [SWAPPED], ['"int"', OLD], [OLD, avro("price", "quantity", "more")]])
@simulated(brokers=1)
async def test_a_line_after_a_restart_is_encoded_for_the_new_registry(
    world: World, texts: list[str], is_late: bool
) -> None:
    registry = MemoryRegistry(OLD)
    async with client_of(world) as cluster:
        pipe = Pipe(cluster, registry)
        await pipe.encode()
        await restart(world, registry, *texts)
        if is_late:
            start_late(registry)
        await pipe.send(await pipe.encode())
        requests = registry.requests
        await pipe.send(await pipe.encode())
        assert registry.requests == requests
        assert await pipe.stored() == [ORDER, ORDER]


@pytest.mark.slow
@pytest.mark.parametrize("is_export", [False, True])
@pytest.mark.parametrize("text", [OLD, SWAPPED])
@simulated(brokers=1)
async def test_a_line_encoded_before_a_restart_is_sent_only_if_its_id_holds(
    world: World, text: str, is_export: bool
) -> None:
    registry = MemoryRegistry(OLD)
    async with client_of(world) as cluster:
        pipe = Pipe(cluster, registry)
        message = await pipe.encode()
        if is_export:
            pipe.encoder.encoders.clear()
            message = pipe.encoder.from_fields({"value": ORDER, "value_schema_id": 1})
        await world.brokers[1].stop()
        sending = asyncio.ensure_future(pipe.send(message))
        await restart(world, registry, text)
        if text == OLD:
            await sending
        else:
            with pytest.raises(ClientError, match="no longer has the same meaning"):
                await sending
        assert await pipe.stored() == [ORDER] * (text == OLD)


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("is_recreated", [False, True])
@simulated(brokers=1)
async def test_a_pipe_notices_a_reset_that_keeps_its_connection(world: World, is_recreated: bool) -> None:
    registry = MemoryRegistry(OLD)
    async with client_of(world) as cluster:
        pipe = Pipe(cluster, registry)
        await pipe.send(await pipe.encode())
        await cluster.delete_topic("orders")
        registry.texts = [SWAPPED]
        if is_recreated:
            await world.topic("orders")
        await asyncio.sleep(1)
        await pipe.send(await pipe.encode())
        assert await pipe.stored() == [ORDER]


def test_a_new_leader_epoch_of_a_recent_topic_starts_a_generation() -> None:
    generation = Generation()

    def see(name: int, epoch: int) -> int:
        partitions = [SimpleNamespace(partition_index=0, leader_epoch=epoch)]
        generation.on_topic(SimpleNamespace(name=str(name), topic_id=b"id", partitions=partitions))
        return generation.number

    assert {see(name, 0) for name in range(MAX_TOPICS + 1)} == {0}
    assert [see(1, 0), see(1, 7), see(0, 7)] == [0, 1, 1]


@pytest.mark.slow
@simulated(brokers=1)
async def test_a_pipe_fails_if_its_subject_does_not_return(world: World) -> None:
    registry = MemoryRegistry(OLD)
    async with client_of(world) as cluster:
        pipe = Pipe(cluster, registry)
        await pipe.encode()
        await restart(world, registry)
        with pytest.raises(ClientError, match="no longer has the subject orders-value"):
            await pipe.encode()


@pytest.mark.parametrize("event", ["restart", "jump"])
@simulated(brokers=1)
async def test_consume_fetches_a_schema_again_only_after_an_event(world: World, event: str) -> None:
    registry = MemoryRegistry(OLD)
    async with client_of(world) as cluster:
        decoder = RecordDecoder(SimpleNamespace(create_optional_client=lambda: registry, is_selected=True), cluster)
        old = Consumed("orders", 0, 0, 0, None, encoded(registry), ())
        assert (await decoder.decode(old))[1]["value"] == ORDER
        registry.texts = [SWAPPED]
        new = Consumed("orders", 0, 0, 0, None, encoded(registry), ())
        if event == "restart":
            await restart(world, registry, SWAPPED)
        assert (await decoder.decode(old))[1]["value"] == ORDER  # fetched before the event
        if event == "jump":
            cluster.generation.advance()
        await cluster.topic("orders")
        start_late(registry)
        assert decoder.decode_cached(new) is None
        assert (await decoder.decode(new))[1]["value"] == ORDER


@pytest.mark.slow
@simulated(brokers=1)
async def test_the_first_page_of_an_idle_console_uses_the_new_registry(world: World) -> None:
    registry, env = MemoryRegistry(OLD), world.universe.host("console").env()
    async with (
        client_of(world) as cluster,
        ConsoleClient(world.bootstrap_servers, env=env, schemas=Schemas(registry=registry)) as console_client,
    ):
        for text in OLD, SWAPPED:
            await restart(world, registry, text)
            await Producer(cluster).send("orders", [Message(encoded(registry))], now_ms=env.clock.time_ms())
            assert json.loads(values(await console_client.get(url("orders")))[0]) == ORDER
            requests = registry.requests
            await console_client.get(url("orders"))
            assert registry.requests == requests
