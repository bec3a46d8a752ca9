"""Purges and offset resets find the first record at or after a time, even if ListOffsets answers -1."""

from __future__ import annotations

import pytest

from blumfeld.client.admin.group_offsets import AtTime, GroupOffsets
from blumfeld.client.admin.purge import purge_topic
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import Consumer
from blumfeld.client.consumer.time_lookup import first_offsets_at
from blumfeld.client.producing import Message, Producer
from blumfeld.storage.log.results import LookupResult
from blumfeld.storage.log.unified_log import Log
from blumfeld.testing.simulation import SimulatedCluster, Universe

TIMES = [500, 100, 300, 200, 400]


def run_in_simulation(story):
    universe = Universe(1)
    cluster = SimulatedCluster(universe)

    async def main():
        await cluster.start()
        client = ClusterClient(universe.host("admin").env(), cluster.bootstrap_servers)
        await story(client)
        await client.close()
        await cluster.nodes[1].stop()

    universe.run(main())


async def fill(client):
    await client.create_topic("t", 2, configs={"retention.ms": "-1"})
    for time in TIMES:
        await Producer(client).send("t", [Message(b"x", None, (), time, 0)], now_ms=time)


@pytest.fixture
def broker_misses(monkeypatch):
    """Answer -1, as Apache Kafka does if the first matching segment has lost its matching record."""
    monkeypatch.setattr(Log, "offset_for_timestamp", lambda log, timestamp: LookupResult(None))


@pytest.mark.slow
@pytest.mark.parametrize("has_max_timestamp", [True, False])
def test_every_time_is_found_after_every_purge(broker_misses, monkeypatch, has_max_timestamp):
    async def supports(*_):
        return has_max_timestamp

    async def story(client):
        await fill(client)
        monkeypatch.setattr(client, "supports", supports)
        for start in range(len(TIMES) + 1):
            await purge_topic(client, "t", [0], before_offset=start)
            for time in range(50, 600, 50):
                first = next((at for at in range(start, len(TIMES)) if TIMES[at] >= time), len(TIMES))
                assert await first_offsets_at(client, "t", {0: len(TIMES), 1: 0}, time) == {0: first, 1: 0}

    run_in_simulation(story)


def test_a_purge_keeps_newer_records_and_a_reset_does_not_skip_them(broker_misses):
    async def story(client):
        await fill(client)
        await purge_topic(client, "t", [0], before_offset=1)
        group = GroupOffsets(client, "g", "")
        assert [reset.offset for reset in await group.plan(AtTime(250), {"t": [0]})] == [2]
        assert await purge_topic(client, "t", before_ms=250) == {0: 2, 1: 0}

    run_in_simulation(story)


def test_a_partition_of_older_records_is_not_read(monkeypatch):
    monkeypatch.delattr(Consumer, "fetch_raw")

    async def story(client):
        await fill(client)
        assert await first_offsets_at(client, "t", {0: len(TIMES)}, 501) == {0: len(TIMES)}

    run_in_simulation(story)
