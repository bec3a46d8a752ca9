"""Producing more records than fit into one batch, to a simulated broker."""

from __future__ import annotations

import pytest

from blumfeld.client.admin.configs import Configs
from blumfeld.client.admin.transactions import Transactions
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import Consumer
from blumfeld.client.errors import RequestFailed
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message, Producer, records_of
from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.records import build_batch
from blumfeld.testing.simulation import World, simulated
from tests.helpers.waiting import until

TOPIC = "orders"
MIB = 1 << 20
PRODUCERS = ("acks=all", "acks=0", "transaction", "transaction v1")


def client_of(world: World) -> ClusterClient:
    return ClusterClient(world.universe.host("client").env(), world.bootstrap_servers, timeout_s=60)


def numbered(count: int, size: int, partitions: int = 1) -> list[Message]:
    return [Message(b"%d" % n + b"." * (size * (n % 3)), partition=n % partitions) for n in range(count)]


async def send(world: World, kind: str, messages: list[Message], calls: int = 1) -> list[tuple[int, int]]:
    """Send the messages `calls` times with one producer, and wait until they can be read."""
    cluster, places = client_of(world), []
    now_ms = cluster.env.clock.time_ms()
    if kind.startswith("transaction"):
        producer = TransactionalProducer(cluster, "shop", old_protocol=kind.endswith("v1"))
        for _ in range(calls):
            places += await producer.send(TOPIC, messages, now_ms=now_ms)
        await producer.end(committed=True)
        await Transactions(cluster).wait_until_complete("shop")
        return places
    for _ in range(calls):
        places += await Producer(cluster).send(TOPIC, messages, now_ms=now_ms, acks=0 if kind == "acks=0" else -1)

    async def has_arrived() -> bool:
        return len(await world.consume(TOPIC)) >= len(places)

    await until(has_arrived)
    return places


async def count_batches(world: World) -> int:
    cluster = client_of(world)
    topic_ids = {TOPIC: (await cluster.topic(TOPIC)).topic_id}
    (result,) = await Consumer(cluster).fetch_raw(1, topic_ids, {(TOPIC, 0): 0}, partition_max_bytes=8 * MIB)
    return sum(not batch.is_control for batch in iterate_batches(result.batches))


async def check_split(world: World, kind: str, messages: list[Message]) -> None:
    places = await send(world, kind, messages, calls=2)
    records = await world.consume(TOPIC, read_committed=True)
    for partition in {message.partition for message in messages}:
        sent = [message.value for message in messages * 2 if message.partition == partition]
        assert [record.value for record in records if record.partition == partition] == sent
    if kind == "acks=0":
        assert places == [(message.partition, -1) for message in messages * 2]
    else:
        values = {(record.partition, record.offset): record.value for record in records}
        assert [values[place] for place in places] == [message.value for message in messages * 2]


@pytest.mark.quick_sample(one_in=15)
@pytest.mark.parametrize("kind", PRODUCERS)
@pytest.mark.parametrize(
    ("config", "size"),
    [({}, 40_000), ({"max.message.bytes": 500}, 50), ({"max.message.bytes": 8 * MIB, "segment.bytes": MIB}, 40_000)],
    ids=["default", "low limit", "small segments"],
)
@simulated(brokers=1)
async def test_records_keep_their_order_and_offsets(world: World, kind: str, config: dict, size: int) -> None:
    await world.topic(TOPIC, partitions=2, config=config)
    await check_split(world, kind, numbered(60, size, partitions=2))


@pytest.mark.slow
@pytest.mark.parametrize("kind", PRODUCERS)
@simulated(brokers=1, config={"message.max.bytes": 20_000, "socket.request.max.bytes": MIB})
async def test_the_brokers_limits_apply(world: World, kind: str) -> None:
    await world.topic(TOPIC)
    await check_split(world, kind, numbered(150, 8000))


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["acks=all", "transaction"])
@simulated(brokers=1)
async def test_a_client_that_may_not_describe_the_topic_splits_rejected_batches(
    world: World, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def nothing(*_: object) -> dict:
        return {}

    monkeypatch.setattr(Configs, "describe_many", nothing)
    await world.topic(TOPIC, config={"max.message.bytes": 500})
    await check_split(world, kind, numbered(40, 50))


@pytest.mark.quick_sample(one_in=15)
@pytest.mark.parametrize("kind", PRODUCERS[:3])
@pytest.mark.parametrize("size", [50, 200_000], ids=["low limit", "high limit"])
@pytest.mark.parametrize(("excess", "batches"), [(0, 1), (1, 2)])
@simulated(brokers=1)
async def test_records_that_just_fit_stay_one_batch(
    world: World, kind: str, size: int, excess: int, batches: int
) -> None:
    messages = numbered(12, size)
    await world.topic(TOPIC, config={"max.message.bytes": len(build_batch(records_of(messages, 0))) - excess})
    await send(world, kind, messages)
    assert await count_batches(world) == batches


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("kind", PRODUCERS[:3])
@simulated(brokers=1)
async def test_one_large_record_among_small_ones_fails_before_any_is_written(world: World, kind: str) -> None:
    await world.topic(TOPIC, config={"max.message.bytes": 500})
    with pytest.raises(RequestFailed, match=r"orders-0: MESSAGE_TOO_LARGE: one record .* max.message.bytes is 500"):
        await send(world, kind, [*numbered(30, 50), Message(b"x", headers=[("note", bytes(500))])])
    assert await world.consume(TOPIC) == []


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("kind", ["acks=all", "transaction"])
@simulated(brokers=1)
async def test_a_single_large_record_gets_the_brokers_error(world: World, kind: str) -> None:
    await world.topic(TOPIC, config={"max.message.bytes": 500})
    with pytest.raises(RequestFailed) as failure:
        await send(world, kind, [Message(bytes(500))])
    assert failure.value.code == ErrorCode.MESSAGE_TOO_LARGE


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(("codec", "stored"), [(Codec.GZIP, "uncompressed"), (Codec.NONE, "snappy")])
@simulated(brokers=1)
async def test_a_batch_that_outgrows_the_limit_on_the_broker_is_split(world: World, codec: Codec, stored: str) -> None:
    messages = numbered(12, 50) if codec else [Message(bytes(range(n, n + 100))) for n in (0, 100)]
    cluster, limit = client_of(world), len(build_batch(records_of(messages, 0))) - bool(codec)
    await world.topic(TOPIC, config={"max.message.bytes": limit, "compression.type": stored})
    await Producer(cluster).send(TOPIC, messages, now_ms=cluster.env.clock.time_ms(), codec=codec)
    assert await count_batches(world) == 2
