"""While something happens to all partitions of a topic on slow disks, the brokers keep serving another topic.

Every event runs under `SyncLimit`, with more partitions on each broker than that limit allows syncs.
"""

import asyncio
import time
from contextlib import asynccontextmanager
from functools import partial

import pytest
from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, RecordsToDelete

from blumfeld.testing.simulation import simulated
from tests.sim.sync_limit import MAX_SYNCS_PER_TURN, SyncLimit
from tests.storage.builders import batch

pytestmark = pytest.mark.slow

BROKERS = (1, 2, 3)
MEAN_SYNC_S = 0.01
MAX_WAIT_S = 1.0
DAY_MS = 86_400_000
CONFIG = {"log.retention.check.interval.ms": 5_000, "log.flush.offset.checkpoint.interval.ms": 5_000}


class Scene:
    """A cluster with the large topic `wide`, and a producer that times its writes to the topic `other`."""

    def __init__(self, world, partitions):
        self.world, self.partitions = world, partitions
        self.limits = [SyncLimit(self.node(node_id).host) for node_id in BROKERS]
        for node in world.brokers.values():  # No event cuts the power, and tracking durable names takes quadratic time.
            node.host.disk.sync_directory = partial(node.host.disk.check, "sync_directory")
        self.waits_s = []
        self._probe = None
        self._is_over = False

    def node(self, node_id):
        return self.world.brokers[node_id]

    def logs(self, *node_ids):
        managers = [self.node(node_id).node.broker.broker.replicas.logs for node_id in node_ids or BROKERS]
        return [log for manager in managers for log in manager.logs() if log.topic == "wide"]

    def producer(self, **options):
        return AIOKafkaProducer(bootstrap_servers=self.world.bootstrap_servers, acks="all", **options)

    @asynccontextmanager
    async def admin(self):
        admin = AIOKafkaAdminClient(bootstrap_servers=self.world.bootstrap_servers)
        await admin.start()
        yield admin
        await admin.close()

    async def create(self, config=None, replicas=3):
        config = {"retention.ms": -1} | (config or {})
        await self.world.topic("wide", partitions=self.partitions, replication_factor=replicas, config=config)

    async def send_to_all(self, producer, days_ago=0):
        at_ms = int(time.time() * 1000) - days_ago * DAY_MS
        sent = [await producer.send("wide", b"x", partition=n, timestamp_ms=at_ms) for n in range(self.partitions)]
        await asyncio.gather(*sent)

    async def write(self, days_ago=0):
        async with self.producer() as producer:
            await self.send_to_all(producer, days_ago)

    async def delete_records(self, offset):
        async with self.admin() as admin:
            await admin.delete_records(
                {TopicPartition("wide", index): RecordsToDelete(offset) for index in range(self.partitions)}
            )

    async def until_all(self, condition):
        async with asyncio.timeout(120):
            while len(logs := self.logs()) < len(BROKERS) * self.partitions or not all(map(condition, logs)):
                await asyncio.sleep(0.5)

    def loop_syncs(self):
        return [path for limit in self.limits for path in limit.paths if "/wide-" in path]

    def slow_down(self):
        """Make all disks slow, and start timing the writes."""
        for node_id in BROKERS:
            self.node(node_id).host.disk.sync_s = 2 * MEAN_SYNC_S
        self._probe = asyncio.create_task(self._time_writes())

    async def finish(self):
        self._is_over = True
        await self._probe

    async def _time_writes(self):
        async with self.producer() as producer:
            while not self._is_over:
                began = time.monotonic()
                await asyncio.gather(*[producer.send_and_wait("other", b"x", partition=n - 1) for n in BROKERS])
                self.waits_s.append(time.monotonic() - began)
                await asyncio.sleep(0.1)


async def follower_returns_behind_the_log_start(scene):
    await scene.create()
    await scene.write()
    await scene.world.brokers[2].stop()
    while not all(scene.node(n).node.broker.broker.image.cluster.brokers[2].fenced for n in (1, 3)):
        await asyncio.sleep(0.1)  # aiokafka's admin client fails if it picks the stopped broker.
    await scene.write()
    await scene.delete_records(2)
    scene.slow_down()
    await scene.world.brokers[2].start()
    await scene.until_all(lambda log: log.log_start_offset == 2)


async def logs_roll(scene):
    await scene.create()
    await scene.write(days_ago=16)
    await asyncio.sleep(5)
    scene.slow_down()
    await scene.write(days_ago=8)
    await scene.write()  # The flushes of the first roll are still queued.
    await scene.until_all(lambda log: log.sealed_to == 2)
    assert not scene.loop_syncs()


async def new_logs_roll_at_once(scene):
    await scene.create()
    scene.slow_down()
    await scene.write(days_ago=8)
    await scene.write()
    await scene.until_all(lambda log: log.sealed_to == 1)


async def transaction_rolls_new_logs(scene):
    await scene.create(replicas=1)  # No part of a request then waits for replication.
    async with scene.producer(transactional_id="t") as producer, producer.transaction():
        scene.slow_down()
        await scene.write(days_ago=8)
        await scene.send_to_all(producer)
    assert all(len(log.segments) == 2 for log in scene.logs())


async def markers_roll_new_logs(scene):
    await scene.create()
    async with scene.producer(transactional_id="t") as producer, producer.transaction():
        scene.slow_down()
        await scene.send_to_all(producer, days_ago=8)
    await scene.until_all(lambda log: log.sealed_to == 1 and log.last_stable_offset == log.log_end_offset == 2)


async def logs_roll_after_a_kill(scene):
    await scene.create()
    await scene.write(days_ago=8)
    scene.world.brokers[2].kill()
    await scene.world.brokers[2].start()
    await asyncio.sleep(5)
    scene.slow_down()
    await scene.write()
    await scene.until_all(lambda log: log.sealed_to == 1)
    assert not scene.loop_syncs()


async def retention_empties_logs(scene):
    await scene.create({"retention.ms": DAY_MS})
    scene.slow_down()
    await scene.write(days_ago=2)
    await scene.until_all(lambda log: log.segments[0].base_offset == 1)


async def records_are_deleted(scene):
    await scene.create()
    await scene.write()
    scene.slow_down()
    await scene.delete_records(1)
    await scene.until_all(lambda log: log.log_start_offset == 1)
    await asyncio.sleep(10)


async def former_leader_truncates(scene):
    await scene.create()
    await scene.write()
    await asyncio.sleep(5)
    for log in scene.logs(2):  # This segment reaches no other replica.
        log.roll()
        log.append_as_leader(batch(b"lost"), log.latest_epoch, now_ms=0)
    scene.world.brokers[2].kill()
    await asyncio.sleep(15)
    scene.slow_down()
    await scene.world.brokers[2].start()
    await scene.until_all(lambda log: log.log_end_offset == 1)


async def topic_is_recreated(scene):
    await scene.create()
    await scene.write()
    await asyncio.sleep(6)  # The checkpoints now list the logs.
    scene.slow_down()
    async with scene.admin() as admin:
        await admin.delete_topics(["wide"])
    await scene.create()
    await scene.write()


def run(event, partitions, other_config=None):
    """Run an event, and return the longest wait of a write to the other topic."""

    @simulated(brokers=len(BROKERS), config=CONFIG)
    async def main(world):
        await world.topic("other", partitions=len(BROKERS), config=other_config)
        scene = Scene(world, partitions)
        await event(scene)
        await scene.finish()
        print(f"{event.__name__}: the longest wait was {max(scene.waits_s):.2f} s")
        return max(scene.waits_s)

    return main()


@pytest.mark.parametrize(
    "event",
    [
        follower_returns_behind_the_log_start,
        logs_roll,
        new_logs_roll_at_once,
        transaction_rolls_new_logs,
        markers_roll_new_logs,
        logs_roll_after_a_kill,
        retention_empties_logs,
        records_are_deleted,
        former_leader_truncates,
        topic_is_recreated,
    ],
)
def test_syncs_in_one_turn_do_not_grow_with_the_partitions(event):
    assert run(event, len(BROKERS) * (MAX_SYNCS_PER_TURN + 10)) < MAX_WAIT_S


@pytest.mark.full
@pytest.mark.parametrize("event", [follower_returns_behind_the_log_start, logs_roll])
def test_flushed_write_waits_under_a_second_beside_1000_partitions(event):
    assert run(event, 1_000, {"flush.messages": 1}) < MAX_WAIT_S
