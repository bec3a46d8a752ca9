"""A stray log that does not fit stops one replica, and each piece of the printed advice gives a working cluster."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

import pytest

from blumfeld.client.admin.leaders import UNCLEAN, Leaders
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.producing import Message, Producer
from blumfeld.cluster.raft.io.backups import list_backups
from blumfeld.config.kafka_config import load
from blumfeld.storage.directories.strays import list_strays
from blumfeld.testing.simulation import ProcessEnded, SimulatedCluster, Universe
from blumfeld.testing.simulation import cluster as simulated_cluster
from tests.sim.accidents.accident import CLIENT_ERRORS
from tests.sim.full_disk import capacity
from tests.sim.universe.world import contents

RECORDS, RECORD_BYTES = 20, 100_000
SEGMENT = f"/data/orders-0/{0:020}.log"
METADATA = "/data/__cluster_metadata-0"
ADVICE = pytest.mark.parametrize("advice", [pytest.param("room", marks=pytest.mark.slow), "consent"])


class Scene:
    """Brokers with dedicated controllers, and the topics `orders` and `other` on all of them."""

    def __init__(self, universe, brokers, controllers, caplog, monkeypatch):
        self.universe, self.caplog, self._settings = universe, caplog, {}

        def remember(**settings):
            self._settings[int(settings["planned"]["node.id"])] = settings
            return load(**settings)

        monkeypatch.setattr(simulated_cluster, "load", remember)
        properties = {"min.insync.replicas": "1", "broker.session.timeout.ms": "4000"}
        self.cluster = SimulatedCluster(universe, brokers=brokers, controllers=controllers, properties=properties)
        self.brokers = [self.cluster.nodes[number] for number in range(1, brokers + 1)]

    async def start(self):
        await self.cluster.start()
        self.client = ClusterClient(self.universe.host("world").env(), self.cluster.bootstrap_servers, timeout_s=20)
        for topic in ("orders", "other"):
            await self.client.create_topic(topic, 1, len(self.brokers), {})
        await self.until(self.is_in_sync)

    async def write(self, topic, count=1, size=10):
        for _ in range(count):
            now_ms = self.universe.host("world").clock.time_ms()
            await Producer(self.client).send(topic, [Message(b"x" * size, partition=0)], now_ms=now_ms)

    async def until(self, condition):
        for _ in range(120):
            with suppress(*CLIENT_ERRORS):
                if await condition():
                    return
            await asyncio.sleep(0.5)
        raise AssertionError(f"timed out in {condition.__name__}\n{self.caplog.text[-4000:]}")

    async def state(self, topic="orders"):
        return (await self.client.topic_now(topic, leading=())).partitions[0]

    async def is_in_sync(self, topic="orders"):
        state = await self.state(topic)
        return state.leader_id >= 0 and len(state.isr_nodes) == len(self.brokers)

    async def elect_unclean(self, until):
        async def is_elected():
            await Leaders(self.client).elect("orders", 0, UNCLEAN)
            await asyncio.sleep(1)
            return until()

        await self.until(is_elected)

    def refusals(self):
        return [text for text in self.caplog.messages if "No records were removed" in text]

    def records(self, node):
        replica = node.node.broker.broker.replicas.find_by_name("orders", 0)
        return None if replica is None else len(contents(replica.log))

    async def check_refusal(self, node, segment):
        """Check that only `orders` is affected on `node`, and that nothing of it was copied or removed."""
        await asyncio.sleep(25)
        assert node.is_up
        assert self.refusals()
        assert await self.is_in_sync("other")
        await self.write("other")
        state = await self.state()
        assert state.leader_id != node.id
        assert state.leader_id < 0 or node.id not in state.isr_nodes
        assert node.host.disk.read_file(SEGMENT) == segment
        assert [path for path in capacity.sizes(node.host.disk) if "stray" in path] == []

    async def follow(self, advice, node, message=None):
        message = message or self.refusals()[-1]
        await node.stop()
        if advice == "room":
            capacity.leave_free(node.host.disk, capacity.needed_bytes(message) + 4096)  # A start writes a few bytes.
        else:
            settings = self._settings[node.id]
            node.config = load(**{**settings, "planned": {**settings["planned"], **capacity.consent(message)}})
        await node.start()

    async def check_working(self, node, advice, records):
        await self.until(self.is_in_sync)
        await self.write("orders")
        assert [self.records(broker) for broker in self.brokers] == [records + 1] * len(self.brokers)
        kept = [stray for stray in list_strays(node.host.disk, "/data") if stray.size_bytes > RECORD_BYTES]
        assert len(kept) == (advice == "room")
        assert not node.faults
        await self.client.close()


@pytest.fixture
def run(caplog, monkeypatch):
    universe = Universe(1, log_level=logging.WARNING)

    def run(scenario, brokers, controllers=1):
        universe.run(scenario(Scene(universe, brokers, controllers, caplog, monkeypatch)))

    yield run
    universe.close()
    assert not universe.failures


def fill_to_55_percent(node):
    disk = node.host.disk
    capacity.leave_free(disk, capacity.used_bytes(disk) * 45 // 55)
    return disk.read_file(SEGMENT)


def zero_a_page(node):
    """Zero a page of the third batch."""
    file = node.host.disk.open(SEGMENT)
    file.write_at(RECORD_BYTES * 5 // 2 // 4096 * 4096, bytes(4096))
    file.close()


@pytest.mark.quick_sample(one_in=2)
@ADVICE
@pytest.mark.parametrize("brokers", [1, 2])
def test_a_damaged_tail_that_cannot_be_copied_keeps_one_replica_offline(run, advice, brokers):
    async def scenario(scene):
        await scene.start()
        await scene.write("orders", RECORDS, RECORD_BYTES)
        await asyncio.sleep(6)  # The high watermark is checkpointed.
        node = scene.cluster.nodes[(await scene.state()).leader_id]
        node.kill()
        zero_a_page(node)
        segment = fill_to_55_percent(node)
        for _ in range(2):
            await node.start()
            await scene.check_refusal(node, segment)
            await node.stop()
        assert "unclean" not in scene.refusals()[-1]
        await scene.follow(advice, node)
        await scene.check_working(node, advice, 2 if brokers == 1 else RECORDS)

    run(scenario, brokers)


@pytest.mark.slow
def test_a_damaged_tail_whose_copy_would_expire_is_truncated_with_a_warning(run):
    async def scenario(scene):
        await scene.start()
        await scene.write("orders", RECORDS, RECORD_BYTES)
        (node,) = scene.brokers
        node.kill()
        node.host.disk.write_file_atomically("/data/replication-offset-checkpoint", b"0\n0\n")
        zero_a_page(node)
        fill_to_55_percent(node)
        await node.start()
        assert "Continuing without the copy" in scene.caplog.text
        await scene.check_working(node, "none", 2)

    run(scenario, 1)


@pytest.mark.slow
@ADVICE
@pytest.mark.parametrize("brokers", [1, 2])
def test_damaged_flushed_records_are_not_set_aside_without_room(run, advice, brokers):
    """A replica is copied again beside its stray log. An only replica needs an unclean election, and a copy."""

    async def scenario(scene):
        await scene.start()
        await scene.write("orders", RECORDS, RECORD_BYTES)
        node = scene.brokers[0]
        await node.stop()
        zero_a_page(node)
        if brokers == 1:  # Only crash recovery reads an only replica.
            node.host.disk.remove("/data/.kafka_cleanshutdown")
        segment = fill_to_55_percent(node)
        await node.start()
        if brokers == 1:
            await scene.elect_unclean(until=scene.refusals)
        await scene.check_refusal(node, segment)
        await scene.follow(advice, node)
        if brokers == 1:
            assert "elect-leaders --unclean" in scene.caplog.messages[-1]
            await scene.elect_unclean(until=lambda: scene.records(node))
        await scene.check_working(node, advice, 2 if brokers == 1 else RECORDS)

    run(scenario, brokers)


@ADVICE
def test_a_log_without_a_topic_id_is_not_set_aside_without_room(run, advice):
    async def scenario(scene):
        await scene.start()
        await scene.write("orders", RECORDS, RECORD_BYTES)
        node = scene.brokers[0]
        await node.stop()
        node.host.disk.remove("/data/orders-0/partition.metadata")
        segment = fill_to_55_percent(node)
        await node.start()
        await scene.check_refusal(node, segment)
        await scene.follow(advice, node)
        await scene.check_working(node, advice, RECORDS)

    run(scenario, 2)


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("advice", ["room", "consent", "room without a restart"])
def test_an_old_leader_without_room_does_not_blame_the_new_leader(run, advice):
    async def scenario(scene):
        await scene.start()
        await scene.write("orders", 2)
        old = scene.cluster.nodes[(await scene.state()).leader_id]
        (new,) = (node for node in scene.brokers if node is not old)
        await new.stop()
        await scene.write("orders", RECORDS, RECORD_BYTES)
        await old.stop()
        await new.start()
        await scene.elect_unclean(until=lambda: new.node.broker.broker.replicas.find_by_name("orders", 0).is_leader)
        await scene.write("orders")
        segment = fill_to_55_percent(old)
        await old.start()
        await scene.check_refusal(old, segment)
        assert len(scene.refusals()) == 1
        if advice in ("room", "consent"):
            await scene.follow(advice, old)
        else:
            capacity.unlimit(old.host.disk)
        await scene.check_working(old, advice.split()[0], 3)
        assert "corrupt" not in scene.caplog.text

    run(scenario, 2)


async def tear_metadata_on_a_full_disk(scene):
    """Kill the last controller, leave an invalid batch in its log, and return the node and the segment's contents."""
    await scene.start()
    node = scene.cluster.nodes[max(scene.cluster.nodes)]
    node.kill()
    disk, path = node.host.disk, f"{METADATA}/{0:020}.log"
    disk.write_file_atomically(path, contents := disk.read_file(path) + b"torn" * 100)
    capacity.leave_free(disk, 100_000)
    return node, contents


@ADVICE
def test_a_sole_voter_does_not_truncate_its_metadata_without_a_backup(run, advice):
    async def scenario(scene):
        node, segment = await tear_metadata_on_a_full_disk(scene)
        with pytest.raises(ProcessEnded):
            await node.start()
        (refusal,) = node.faults
        assert node.host.disk.read_file(f"{METADATA}/{0:020}.log") == segment
        assert [path for path in capacity.sizes(node.host.disk) if "/backups/" in path] == []
        await scene.follow(advice, node, refusal)
        assert len(list_backups(node.host.disk, METADATA)) == (advice == "room")
        assert (node.faults, node.leaks) == ([refusal], [])
        await scene.client.create_topic("later", 1, 1, {})
        await scene.check_working(scene.brokers[0], "none", 0)

    run(scenario, 1)


@pytest.mark.slow
def test_one_of_three_voters_truncates_its_metadata_without_a_backup(run):
    async def scenario(scene):
        node, _ = await tear_metadata_on_a_full_disk(scene)
        await node.start()
        assert "without a full backup" in scene.caplog.text
        await scene.check_working(scene.brokers[0], "none", 0)

    run(scenario, 1, controllers=3)
