"""Simulation tests for moving replicas between log directories while records are produced."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import RequestFailed
from blumfeld.client.producing import Message, Producer
from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_replica_log_dirs import AlterReplicaLogDirsRequest
from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.records import read_records
from blumfeld.testing.simulation import SimulatedCluster, Universe

A, B, C = "/data/a", "/data/b", "/data/c"
RATE = "replica.alter.log.dirs.io.max.bytes.per.second"
BROKER = 4


class Place(NamedTuple):
    """The log directory of a replica. `lag` is the offset lag of a future replica and None for the current one."""

    directory: str
    lag: int | None


class Scene:
    """A simulated cluster with three log directories per broker, and a client."""

    def __init__(self, brokers: int, seed: int = 1, properties: Mapping[str, str] | None = None) -> None:
        self.universe = Universe(seed)
        own = {"log.dirs": f"{A},{B},{C}", **(properties or {})}
        self.cluster = SimulatedCluster(self.universe, brokers=brokers, properties=own)
        self.written = 0
        self.client: ClusterClient
        self.producer: Producer

    def run(self, story: Callable[[Scene], Awaitable[None]]) -> None:
        async def main() -> None:
            await self.cluster.start()
            self.client = ClusterClient(self.universe.host("world").env(), self.cluster.bootstrap_servers)
            self.producer = Producer(self.client)
            await self.client.create_topic("t", 1, len(self.cluster.nodes))
            await story(self)
            await self.client.close()
            for node in self.cluster.nodes.values():
                await node.stop()
                assert (node.faults, node.left) == ([], [])

        try:
            self.universe.run(main(), limit_s=3_600)
            assert self.universe.failures == []
        finally:
            self.universe.close()

    async def send(self, node: int, request: Any) -> Any:
        return await self.client.retry(lambda: self.client.broker(node, request))

    async def ask(self, directory: str, topic: str = "t", *, node: int = 1) -> ErrorCode:
        """Request a move of the topic's first partition to `directory` and return the error code."""
        asked = AlterReplicaLogDirsRequest.Dir
        topics = [asked.Topic(name=topic, partitions=[0])]
        answer = await self.send(node, AlterReplicaLogDirsRequest(dirs=[asked(path=directory, topics=topics)]))
        ((partition,),) = ([*result.partitions] for result in answer.results)
        return ErrorCode(partition.error_code)

    async def places(self, *, node: int = 1) -> list[Place]:
        """Return the locations of the partition, with the future replica last."""
        answer = await self.send(node, DescribeLogDirsRequest(topics=None))
        found = [
            Place(result.log_dir, partition.offset_lag if partition.is_future_key else None)
            for result in answer.results
            for topic in result.topics
            if topic.name == "t"
            for partition in topic.partitions
        ]
        return sorted(found, key=lambda place: place.lag is not None)

    async def until_in(self, directory: str, *, node: int = 1) -> None:
        while await self.places(node=node) != [Place(directory, None)]:
            await asyncio.sleep(0.1)

    async def write(self, count: int, size: int = 10) -> None:
        for _ in range(count):
            value = b"%d " % self.written + b"x" * size
            now_ms = self.client.env.clock.time_ms()
            await self.producer.send("t", [Message(value)], now_ms=now_ms)
            self.written += 1

    async def configure(self, name: str, value: str | None) -> None:
        change = IncrementalAlterConfigsRequest.Resource
        config = change.Config(name=name, config_operation=0 if value is not None else 1, value=value)
        resource = change(resource_type=BROKER, resource_name="1", configs=[config])
        answer = await self.client.any_broker(IncrementalAlterConfigsRequest(resources=[resource], validate_only=False))
        assert [each.error_code for each in answer.responses] == [0], answer

    async def fail(self, path: str, *, node: int = 1) -> None:
        """Fail a log directory with an I/O error."""
        running = self.cluster.nodes[node].node
        assert running is not None
        directory = next(each for each in running._logs.directories if each.path == path)

        async def fail() -> None:
            directory.fail(OSError(errno.EIO, "Input/output error"), "testing")

        await self.cluster.nodes[node].host.run(fail())

    async def everything(self) -> list[int]:
        """Return the sequence numbers of all records in log order."""
        topic = await self.client.topic("t")
        found: list[int] = []
        asked = FetchRequest.Topic
        while len(found) < self.written:
            partition = asked.Partition(partition=0, fetch_offset=len(found), partition_max_bytes=1 << 20)
            request = FetchRequest(
                max_wait_ms=500, min_bytes=1, topics=[asked(topic="t", topic_id=topic.topic_id, partitions=[partition])]
            )
            answer = await self.send(topic.partitions[0].leader_id, request)
            (data,) = answer.responses[0].partitions
            assert data.error_code == ErrorCode.NONE
            for batch in iterate_batches(data.records or b""):
                found += [int((record.value or b"").split()[0]) for record in read_records(batch)]
        return found


def test_replica_moves_while_records_are_produced() -> None:
    async def story(scene: Scene) -> None:
        await scene.write(200)
        (place,) = await scene.places()
        for directory in [path for path in (A, B, C) if path != place.directory]:
            assert await scene.ask(directory) is ErrorCode.NONE
            writing = asyncio.ensure_future(scene.write(100))
            await scene.until_in(directory)
            await writing
            assert await scene.everything() == list(range(scene.written))
        await scene.cluster.nodes[1].stop()
        await scene.cluster.nodes[1].start()
        assert await scene.places() == [Place(directory, None)]
        assert await scene.everything() == list(range(scene.written))

    Scene(1).run(story)


@pytest.mark.parametrize("end", ["stop", "kill", "cut_power"])
def test_move_resumes_after_a_restart(end: str) -> None:
    async def story(scene: Scene) -> None:
        await scene.configure(RATE, "20000")
        await scene.write(100, size=5_000)
        (place,) = await scene.places()
        target, other = (path for path in (A, B, C) if path != place.directory)
        assert await scene.ask(other) is ErrorCode.NONE
        assert await scene.ask(target) is ErrorCode.NONE, "the destination can be changed"
        await asyncio.sleep(3)
        current, copy = await scene.places()
        assert current == place
        assert copy.directory == target
        assert 0 < (copy.lag or 0) < 100
        node = scene.cluster.nodes[1]
        ending = getattr(node, end)()
        if ending is not None:
            await ending
        await node.start()
        assert [each.directory for each in await scene.places()] == [place.directory, target]
        if end == "stop":
            assert await scene.ask(place.directory) is ErrorCode.NONE, (
                "a move to the current directory cancels the move"
            )
            assert await scene.places() == [place]
            assert await scene.ask(target) is ErrorCode.NONE
        await scene.configure(RATE, None)
        await scene.until_in(target)
        assert await scene.everything() == list(range(scene.written))

    Scene(1, properties={"log.flush.interval.messages": "1"} if end == "cut_power" else None).run(story)


def test_empty_future_directory_left_by_a_crash_loses_no_records() -> None:
    async def story(scene: Scene) -> None:
        await scene.write(10)
        (place,) = await scene.places()
        target = next(path for path in (A, B, C) if path != place.directory)
        node = scene.cluster.nodes[1]
        await node.stop()
        node.host.disk.make_directories(f"{target}/t-0.{'ab' * 16}-future")
        await node.start()
        await scene.until_in(target)
        assert await scene.everything() == list(range(scene.written))

    Scene(1).run(story)


def test_follower_replica_can_be_moved() -> None:
    async def story(scene: Scene) -> None:
        await scene.write(50)
        leader = (await scene.client.topic("t")).partitions[0].leader_id
        follower = leader % 3 + 1
        (place,) = await scene.places(node=follower)
        target = next(path for path in (A, B, C) if path != place.directory)
        assert await scene.ask(target, node=follower) is ErrorCode.NONE
        await scene.write(50)
        await scene.until_in(target, node=follower)
        await scene.write(50)
        for number in scene.cluster.nodes:
            if number != follower:
                scene.cluster.nodes[number].kill()
                await scene.cluster.nodes[number].start()
        assert await scene.everything() == list(range(scene.written))

    Scene(3, properties={"log.flush.interval.messages": "1", "min.insync.replicas": "2"}).run(story)


def test_invalid_moves_are_rejected() -> None:
    async def story(scene: Scene) -> None:
        await scene.client.create_topic("n" * 215, 1, 1)
        assert await scene.ask("/nowhere") is ErrorCode.LOG_DIR_NOT_FOUND
        assert await scene.ask(A, "unknown") is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await scene.ask(A, "n" * 215) is ErrorCode.INVALID_TOPIC_EXCEPTION
        assert await scene.ask(C) is ErrorCode.INVALID_REPLICA_ASSIGNMENT, "the directory is cordoned"
        (place,) = await scene.places()
        other = A if place.directory == B else B
        await scene.fail(other)
        assert await scene.ask(other) is ErrorCode.KAFKA_STORAGE_ERROR
        assert await scene.ask(place.directory) is ErrorCode.NONE

    Scene(1, properties={"cordoned.log.dirs": C}).run(story)


def test_replaced_disk_is_refilled_by_replication() -> None:
    async def story(scene: Scene) -> None:
        await scene.write(50)
        leader = (await scene.client.topic("t")).partitions[0].leader_id
        follower = leader % 3 + 1
        (place,) = await scene.places(node=follower)
        if place.directory == A:  # Directory A also holds the metadata log.
            assert await scene.ask(B, node=follower) is ErrorCode.NONE
            await scene.until_in(B, node=follower)
            (place,) = await scene.places(node=follower)
        node = scene.cluster.nodes[follower]
        await scene.fail(place.directory, node=follower)
        await scene.write(50)
        await node.stop()
        node.host.disk.remove_tree(place.directory)
        await node.start()
        while set((await scene.client.topic("t")).partitions[0].isr_nodes) != {1, 2, 3}:
            await asyncio.sleep(0.1)
        (place,) = await scene.places(node=follower)
        assert place.lag is None
        for number, other in scene.cluster.nodes.items():
            if number != follower:
                await other.stop()
        await scene.cluster.nodes[leader].start()
        assert await scene.everything() == list(range(scene.written))
        await scene.cluster.nodes[6 - leader - follower].start()

    Scene(3).run(story)


def test_new_replicas_avoid_cordoned_directories() -> None:
    async def story(scene: Scene) -> None:
        (place,) = await scene.places()
        free = next(path for path in (A, B, C) if path != place.directory)
        await scene.configure("cordoned.log.dirs", ",".join(path for path in (A, B, C) if path != free))
        await scene.client.create_topic("new", 5, 1)
        answer = await scene.send(1, DescribeLogDirsRequest(topics=None))
        found = {result.log_dir: {topic.name for topic in result.topics} for result in answer.results}
        assert [path for path, topics in found.items() if "new" in topics] == [free]
        assert {result.log_dir for result in answer.results if not result.is_cordoned} == {free}
        await scene.configure("cordoned.log.dirs", "*")
        with pytest.raises(RequestFailed, match="INVALID_REPLICATION_FACTOR"):
            await scene.client.create_topic("more", 1, 1)

    Scene(1).run(story)


def test_move_is_suspended_until_restart_if_the_destination_fails() -> None:
    async def story(scene: Scene) -> None:
        await scene.configure(RATE, "20000")
        await scene.write(100, size=5_000)
        (place,) = await scene.places()
        target = next(path for path in (B, C) if path != place.directory)
        assert await scene.ask(target) is ErrorCode.NONE
        await asyncio.sleep(0.5)
        await scene.fail(target)
        await scene.write(10)
        assert await scene.places() == [place]
        await scene.cluster.nodes[1].stop()
        await scene.cluster.nodes[1].start()
        await scene.until_in(target)
        assert await scene.everything() == list(range(scene.written))

    Scene(1).run(story)
