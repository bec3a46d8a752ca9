"""The partitions of a topic share its metadata, and a producer still follows every change of the topic."""

import asyncio

import pytest

from blumfeld.client.errors import NoBroker
from blumfeld.client.producer import leaders
from blumfeld.client.producer.leaders import Leaders
from blumfeld.client.producing import IdempotentProducer, Message, Producer, RandomStartProducer
from blumfeld.testing.simulation import simulated
from tests.helpers.sent_requests import count_requests
from tests.helpers.simulated_kafka import simulated_kafka

WIDTH = 30


@pytest.fixture
def kit():
    with simulated_kafka() as kit:
        kit.topic("wide", partitions=WIDTH)
        yield kit


def send(kit, producer, partitions, **options):
    messages = [Message(b"v", partition=index) for index in partitions]
    return kit.universe.run(producer.send("wide", messages, now_ms=kit._env.clock.time_ms(), **options))


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("acks", [-1, 0])
@pytest.mark.parametrize("kind", [Producer, RandomStartProducer])
def test_a_send_to_every_partition_looks_up_the_topic_once(kit, kind, acks):
    counts = count_requests(kit._cluster)
    send(kit, kind(kit._cluster), range(WIDTH), acks=acks)
    assert counts == {"Metadata": 1, "Produce": WIDTH}


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("is_recreated", [False, True], ids=["extended", "recreated"])
def test_the_next_send_sees_a_changed_topic_without_a_failed_request(kit, monkeypatch, is_recreated):
    monkeypatch.setattr(leaders, "MAX_AGE_S", 3600)
    producer = Producer(kit._cluster)
    send(kit, producer, [0])
    if is_recreated:
        kit.delete_topic("wide")
        kit.topic("wide", partitions=WIDTH + 1)
    else:
        kit.universe.run(kit._cluster.add_partitions("wide", WIDTH + 1))
    counts = count_requests(kit._cluster)
    assert send(kit, producer, [0, WIDTH]) == [(0, 0 if is_recreated else 1), (WIDTH, 0)]
    assert counts == {"Metadata": 1, "Produce": 2}


@pytest.mark.slow
def test_a_batch_follows_a_topic_that_changes_after_its_lookup(kit, monkeypatch):
    monkeypatch.setattr(leaders, "MAX_AGE_S", 3600)
    producer = Producer(kit._cluster)

    def append(partition):
        return kit.universe.run(producer.append("wide", partition, [Message(b"v")], now_ms=1))

    assert append(0) == 0
    kit.universe.run(kit._cluster.add_partitions("wide", WIDTH + 1))
    assert append(WIDTH) == 0
    kit.delete_topic("wide")
    kit.topic("wide", partitions=1)
    assert append(0) == 0
    with pytest.raises(ValueError, match="has no partition 1: it has only partition 0"):
        append(1)


def test_metadata_expires_and_is_then_discarded(kit):
    known, cluster = Leaders(kit._cluster), kit._cluster
    kit.topic("other")
    destination = kit.universe.run(known.look_up("wide", 0))
    assert known.known("wide", 1) == destination
    kit.universe.run(asyncio.sleep(leaders.MAX_AGE_S * 1.01))
    assert known.known("wide", 1) is None
    known.update(kit.universe.run(cluster.topic("other")))
    assert list(known._topics) == ["other"]


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("first", ["succeeds", "fails", "is cancelled"])
@simulated(brokers=1)
async def test_concurrent_lookups_share_one_request(world, monkeypatch, first):
    await world.topic("wide", partitions=3)
    known, counts, topic_now = Leaders(world._client), count_requests(world._client), world._client.topic_now

    async def slow(*arguments, **options):
        metadata = await topic_now(*arguments, **options)
        await asyncio.sleep(1)
        if first == "fails":
            raise NoBroker("no broker could be reached")
        return metadata

    monkeypatch.setattr(world._client, "topic_now", slow)
    lookups = [asyncio.create_task(known.look_up("wide", index)) for index in range(3)]
    await asyncio.sleep(0.5)
    if first == "is cancelled":
        lookups.pop(0).cancel()
    results = await asyncio.gather(*lookups, return_exceptions=True)
    assert {type(result) for result in results} == {NoBroker if first == "fails" else leaders.Destination}
    assert counts == {"Metadata": 2 if first == "is cancelled" else 1}


@pytest.mark.slow
def test_an_idle_idempotent_producer_looks_up_a_wide_topic_once(kit):
    async def post_twice():
        producer = IdempotentProducer(kit._cluster)
        await (await producer.post("wide", Message(b"v")))
        await asyncio.sleep(1)
        counts = count_requests(kit._cluster)
        outcomes = await asyncio.gather(
            *[await producer.post("wide", Message(b"v", partition=n)) for n in range(WIDTH)]
        )
        assert [outcome.error for outcome in outcomes] == [None] * WIDTH
        return counts["Metadata"]

    assert kit.universe.run(post_twice()) == 1


@pytest.mark.parametrize(("age_s", "lookups"), [(0, 0), (2 * leaders.MAX_AGE_S, 1)])
def test_metadata_from_the_caller_saves_the_lookup_while_it_is_recent(kit, age_s, lookups):
    async def post():
        producer = IdempotentProducer(kit._cluster)
        await (await producer.post("other", Message(b"v")))  # gets the producer ID
        producer.use_metadata(await kit._cluster.topic("wide"))
        await asyncio.sleep(age_s)
        counts = count_requests(kit._cluster)
        assert (await (await producer.post("wide", Message(b"v")))).error is None
        return counts["Metadata"]

    kit.topic("other")
    assert kit.universe.run(post()) == lookups
