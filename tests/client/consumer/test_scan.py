"""Scanning a topic forwards and backwards returns every record once, in timestamp order."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from random import Random

import pytest

from blumfeld.client.admin.quotas import CLIENT_ID, change_quotas
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer import scan as scanning
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.scan import Scan, describe_topic, positions_at
from blumfeld.client.consumer.transaction_outcomes import Outcome
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message, Producer
from blumfeld.concurrency import budgets
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.records import Record
from blumfeld.testing.simulation import SimulatedCluster, Universe

RECORDS = 600


def run_in_simulation(story: Callable[[ClusterClient], Awaitable[None]], seed: int = 1) -> None:
    universe = Universe(seed)
    cluster = SimulatedCluster(universe)

    async def main() -> None:
        await cluster.start()
        client = ClusterClient(universe.host("reader").env(), cluster.bootstrap_servers)
        await story(client)
        await client.close()
        for node in cluster.nodes.values():
            await node.stop()

    universe.run(main())


async def fill(client: ClusterClient, partitions: int, random: Random) -> list[int]:
    """Create a topic with mixed batch sizes and codecs, and return its values, which equal the timestamps."""
    await client.create_topic("t", partitions)
    producer, transactions = Producer(client), TransactionalProducer(client, "x")
    times: list[int] = []
    now = 1000
    while len(times) < RECORDS:
        batch = [now + number for number in range(random.choice((1, 1, 2, 40)))]
        now = batch[-1] + 1
        times += batch
        partition = random.randrange(partitions)
        sizes = (0, 0, 900, 9000 if now % 700 < 60 else 0)
        messages = [Message(b"%d" % time + b"x" * random.choice(sizes), None, (), time, partition) for time in batch]
        await producer.send("t", messages, now_ms=now, codec=random.choice((Codec.NONE, Codec.ZSTD)))
        if random.random() < 0.05:  # markers take an offset but yield no record
            await transactions.send("t", [Message(b"0", None, (), now, partition)], now_ms=now)
            await transactions.end(committed=False)
    return times


def value_of(record: Consumed | Record) -> int:
    return int((record.value or b"").rstrip(b"x"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("is_backward", [False, True])
def test_scan_returns_every_record_once_and_in_order(
    seed: int, is_backward: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    random = Random(seed)
    monkeypatch.setattr(scanning, "FETCH_BYTES", random.choice((500, 5000, 500_000)))
    monkeypatch.setattr(scanning, "MIN_FETCH_BYTES", 100)
    monkeypatch.setattr(scanning, "FIRST_STEP", (1, 256)[seed % 2])

    async def story(client: ClusterClient) -> None:
        partitions = random.choice((1, 3, 8))
        times = await fill(client, partitions, random)
        for step in (1, 7, 1000):

            def is_wanted(record: Record, step: int = step) -> bool:
                time = value_of(record)
                return time > 0 and time % step == 0

            topic = await describe_topic(client, "t")
            assert (topic.partitions, len(topic.extents)) == (partitions, partitions)
            at = {each: extent.end if is_backward else extent.start for each, extent in topic.extents.items()}
            read: list[int] = []
            passed = 0
            async with Scan(client, topic, value_of, is_wanted, is_backward=is_backward) as scan:
                for _ in range(10_000):
                    piece = await scan.next_page(at, random.choice((1, 10, 100)), random.choice((0, 0.01, 10)))
                    assert piece.positions != at
                    at = piece.positions
                    read += piece.found
                    passed += piece.passed
                    assert not piece.damage
                    if all(at[p] == (e.start if is_backward else e.end) for p, e in topic.extents.items()):
                        break
            assert passed == sum(extent.end - extent.start for extent in topic.extents.values())
            assert read == sorted((time for time in times if time % step == 0), reverse=is_backward)
        everything: list[int] = []
        at = {each: extent.end if is_backward else extent.start for each, extent in topic.extents.items()}
        async with Scan(client, topic, lambda record: record.timestamp, is_backward=is_backward) as scan:
            for _ in range(5):
                piece = await scan.next_page(at, 50, 1e6)
                at = piece.positions
                everything += piece.found
        assert everything == sorted(everything, reverse=is_backward)
        assert len(everything) == 250

    run_in_simulation(story, seed)


@pytest.mark.slow
@pytest.mark.parametrize("is_backward", [False, True])
def test_throttled_scan_misses_no_records(is_backward: bool) -> None:
    async def story(client: ClusterClient) -> None:
        times = await fill(client, 1, Random(1))
        await change_quotas(client, {CLIENT_ID: None}, {"consumer_byte_rate": 5_000.0})
        await asyncio.sleep(1)  # let the broker apply the quota
        began = client.env.clock.monotonic()
        topic = await describe_topic(client, "t")
        at = {0: topic.extents[0].end if is_backward else 0}
        async with Scan(client, topic, value_of, value_of, is_backward=is_backward) as scan:
            piece = await scan.next_page(at, RECORDS * 2, 1e6)
        assert sorted(piece.found) == times
        assert client.env.clock.monotonic() - began > 1

    run_in_simulation(story)


@pytest.mark.slow
@pytest.mark.parametrize("is_backward", [False, True])
@pytest.mark.parametrize("fetch_bytes", [100, 100_000])
def test_scan_reports_transaction_outcomes(
    is_backward: bool, fetch_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scanning, "FETCH_BYTES", fetch_bytes)

    async def story(client: ClusterClient) -> None:
        await client.create_topic("t", 2)
        first, second = TransactionalProducer(client, "x"), TransactionalProducer(client, "y")
        expected: list[tuple[int, str]] = []

        async def send(producer: Producer | TransactionalProducer, outcome: str) -> None:
            for partition in range(2):
                time = 1000 + len(expected)
                await producer.send("t", [Message(b"x", None, (), time, partition)], now_ms=time)
                expected.append((time, outcome))

        await send(first, "aborted")
        await send(second, "committed")
        await send(first, "aborted")
        await first.end(committed=False)
        await send(first, "committed")
        await first.end(committed=True)
        await second.end(committed=True)
        await send(second, "pending")
        await send(Producer(client), "committed")
        if fetch_bytes > 100:  # above the last stable offset, the marker must be in the same response
            await send(first, "aborted")
            await first.end(committed=False)
        await asyncio.sleep(1)  # let the coordinator write the markers
        topic = await describe_topic(client, "t")
        at = {each: extent.end if is_backward else 0 for each, extent in topic.extents.items()}
        for only in (None, *Outcome):
            async with Scan(
                client, topic, lambda record: (record.timestamp, record.outcome), is_backward=is_backward, only=only
            ) as scan:
                found = (await scan.next_page(at, 100, 1e6)).found
            assert found == sorted((each for each in expected if only in (None, each[1])), reverse=is_backward)

    run_in_simulation(story)


def test_scan_seeks_by_timestamp_and_reports_unreadable_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(client: ClusterClient) -> None:
        await client.create_topic("t", 2)
        producer = Producer(client)
        for time in range(1000, 1010):
            await producer.send("t", [Message(b"x" * 1000, None, (), time, 0)], now_ms=time, codec=Codec.GZIP)
        topic = await describe_topic(client, "t")
        assert await positions_at(client, topic, 1004) == {0: 4, 1: 0}
        assert await positions_at(client, topic, 2000) == {0: 10, 1: 0}
        monkeypatch.setattr(scanning, "MAX_DECOMPRESSED_BYTES", 500)
        async with Scan(client, topic, lambda record: record) as scan:
            piece = await scan.next_page({0: 8, 1: 0}, 10, 1)
        assert (piece.found, piece.positions, piece.passed, piece.time_ms) == ([], {0: 10, 1: 0}, 2, None)
        assert len(piece.damage) == 2
        assert piece.damage[0].startswith("partition 0, offsets 8 to 8: ")

    run_in_simulation(story)


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("may_match", [None, lambda payload: b"xx" in payload], ids=["all", "filtered"])
def test_only_a_large_batch_is_decompressed_in_a_thread(monkeypatch: pytest.MonkeyPatch, may_match) -> None:
    sizes, in_thread, run_in_thread = [1000, budgets.SCAN_BATCH_BYTES + 1, 2000], [], scanning.run_in_thread

    def record_call(work, batch, max_bytes):
        in_thread.append(batch.base_offset)
        return run_in_thread(work, batch, max_bytes)

    async def story(client: ClusterClient) -> None:
        await client.create_topic("t", 1)
        for size in sizes:
            await Producer(client).send("t", [Message(b"x" * size)], now_ms=1000, codec=Codec.ZSTD)
        topic = await describe_topic(client, "t")
        async with Scan(client, topic, lambda record: len(record.value), may_match=may_match) as scan:
            page = await scan.next_page({0: 0}, 10, 60)
        assert (page.found, page.damage, in_thread) == (sizes, [], [1])

    monkeypatch.setattr(scanning, "run_in_thread", record_call)
    run_in_simulation(story)
