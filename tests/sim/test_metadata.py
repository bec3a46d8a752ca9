"""Applies random controller decisions to brokers that receive metadata late while client requests are pending.

Topics are created, reassigned and deleted. Replay a failing seed with `python -m pytest tests/sim/test_metadata.py -k
seed17]`.

Invariants:
- Applying metadata never raises, because that would stop the node.
- Every in-sync replica has all records that the leader has committed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import Any, cast

import pytest

from blumfeld.broker.api.delete_records import delete_records
from blumfeld.broker.api.fetch import fetch
from blumfeld.broker.api.offset_commit import offset_commit
from blumfeld.broker.api.produce import produce
from blumfeld.cluster.metadata.directories import LOST_DIRECTORY
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.coordinator.group.group_coordinator import GroupCoordinator
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from blumfeld.protocol.messages.assign_replicas_to_dirs import AssignReplicasToDirsRequest
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.delete_records import DeleteRecordsRequest
from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.schema import Record
from tests.cluster.controller.harness import Controller
from tests.cluster.fake_cluster import FakeBroker, FakeCluster, batch, context

BROKERS = (1, 2, 3, 4)
TOPICS = ("a", OFFSETS_TOPIC)
PARTITIONS = 2
STEPS = 300


class PublishingController(Controller):
    """A controller that publishes its records to the simulated brokers."""

    def __init__(self, world: FakeCluster) -> None:
        super().__init__()
        self.world = world
        world.commit(*self.image.to_records())

    def append(self, records: Sequence[Record]) -> None:
        super().append(records)
        world = getattr(self, "world", None)
        if world is not None and records:
            world.commit(*records)


class Scenario:
    """One seed's brokers, controller, group coordinators and pending requests."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.world = FakeCluster(0)
        self.groups: dict[int, GroupCoordinator] = {}
        self.waiting: list[asyncio.Future[Any]] = []
        for node_id in BROKERS:
            self._add(FakeBroker(self.world, node_id, MemoryDisk()))
        self.controller = PublishingController(self.world)
        for node_id in BROKERS:
            self._register(node_id)

    def _add(self, member: FakeBroker) -> None:
        member.with_purgatory()
        config = Config([Layer("test", {"offsets.topic.num.partitions": str(PARTITIONS)})])
        groups = GroupCoordinator(member.broker.env, config, member.replicas, cast(Any, None))
        member.broker.static_config, member.broker.groups = config, groups
        apply = member.apply

        def apply_to_both(image: Any, delta: Any) -> None:
            apply(image, delta)
            groups.apply(delta, image)

        member.apply = apply_to_both  # type: ignore[method-assign]  # same order as in a real node
        self.world.members[member.node_id], self.groups[member.node_id] = member, groups

    def _register(self, node_id: int) -> None:
        self.controller.register(node_id)
        self.world[node_id].membership.broker_epoch = self.controller.epoch_of(node_id)
        self.controller.unfence(node_id)

    def _random_broker(self) -> FakeBroker:
        return self.world[self.rng.choice(BROKERS)]

    def _track(self, reply: Any) -> None:
        if isinstance(reply, Awaitable):
            self.waiting.append(asyncio.ensure_future(reply))

    # Controller decisions

    def create(self) -> None:
        topic = CreateTopicsRequest.Topic(
            name=self.rng.choice(TOPICS),
            num_partitions=PARTITIONS,
            replication_factor=self.rng.randrange(1, 4),
            assignments=[],
            configs=[],
        )
        self.controller.send(CreateTopicsRequest(topics=[topic], timeout_ms=1))

    def delete(self) -> None:
        topic = DeleteTopicsRequest.Topic(name=self.rng.choice(TOPICS), topic_id=ZERO_UUID)
        self.controller.send(DeleteTopicsRequest(topics=[topic], timeout_ms=1))

    def reassign(self) -> None:
        name = self.rng.choice(TOPICS)
        wanted = AlterPartitionReassignmentsRequest.Topic.Partition
        partitions = []
        for index in range(PARTITIONS):
            current = self.controller.image.topics.partition_by_name(name, index)
            near = [] if current is None else [*current.replicas]
            if len(near) > 1 and self.rng.random() < 0.5:
                near.remove(self.rng.choice(near))
            else:
                near.extend(self.rng.sample([broker for broker in BROKERS if broker not in near], len(near) < 4))
            anywhere = self.rng.sample(BROKERS, self.rng.randrange(1, 4))
            target = self.rng.choice([None, near, near, near, anywhere])
            partitions.append(wanted(partition_index=index, replicas=target))
        topic = AlterPartitionReassignmentsRequest.Topic(name=name, partitions=partitions)
        self.controller.send(AlterPartitionReassignmentsRequest(topics=[topic], timeout_ms=1))

    def elect(self) -> None:
        self.controller.send(ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=1))

    def fence_or_unfence(self) -> None:
        self.controller.heartbeat(self.rng.choice(BROKERS), want_fence=self.rng.random() < 0.3)

    def reregister(self) -> None:
        node_id = self.rng.choice(BROKERS)
        self.controller.send(UnregisterBrokerRequest(broker_id=node_id))
        self._register(node_id)

    def decide_isrs(self) -> None:
        member = self._random_broker()
        request = member.isr_queue.next_request()
        if request is None:
            return
        response = self.controller.send(request)
        if self.rng.random() < 0.9:
            changed = member.isr_queue.handle_response(response, self.world.clock.monotonic())
        else:
            changed = member.isr_queue.handle_failure(ErrorCode.REQUEST_TIMED_OUT)
        for partition in changed:
            member.replicas.notify_waiters(partition)

    def lose_a_directory(self) -> None:
        member = self._random_broker()
        partition = next(iter(member.replicas.all()), None)
        if partition is None:
            return
        partition.log.log_dir.fail(OSError(5, "Input/output error"), "writing")
        member.replicas.directory_failed()
        directory = AssignReplicasToDirsRequest.Directory
        lost = directory.Topic.Partition(partition_index=partition.index)
        topic = directory.Topic(topic_id=partition.topic_id, partitions=[lost])
        self.controller.send(
            AssignReplicasToDirsRequest(
                broker_id=member.node_id,
                broker_epoch=self.controller.epoch_of(member.node_id),
                directories=[directory(id=LOST_DIRECTORY, topics=[topic])],
            )
        )

    # Metadata propagation, replication and time

    def toggle_metadata_delivery(self) -> None:
        node_id = self.rng.choice(BROKERS)
        if node_id in self.world.metadata_blocked:
            self.world.metadata_blocked.remove(node_id)
            self.world.publish(node_id)
        elif len(self.world.metadata_blocked) < 2:
            self.world.metadata_blocked.add(node_id)

    def replicate(self) -> None:
        for member in self.world.members.values():
            for leader in sorted(set(member.follows.leaders.values())):
                if self.rng.random() < 0.7:
                    member.fetch(self.world[leader])

    def pass_time(self) -> None:
        self.world.clock.advance(self.rng.choice([0.1, 1, 1, 1, 40]))
        for member in self.world.members.values():
            assert member.purgatory is not None
            member.purgatory.expire()
            list(member.replicas.shrink_isrs_steps())
            self.groups[member.node_id].clock_moved()

    # Client requests

    def produce(self) -> None:
        topic = ProduceRequest.Topic
        data = [topic.Partition(index=index, records=batch("x")) for index in range(PARTITIONS)]
        request = ProduceRequest(
            acks=self.rng.choice([1, -1]),
            timeout_ms=1_000,
            transactional_id=None,
            topic_data=[topic(name=TOPICS[0], partition_data=data)],
        )
        self._track(produce(self._random_broker().broker, context(ApiKey.PRODUCE, 9), request))

    def consume(self) -> None:
        topic = FetchRequest.Topic
        partitions = [
            topic.Partition(partition=index, fetch_offset=self.rng.randrange(4), partition_max_bytes=1 << 20)
            for index in range(PARTITIONS)
        ]
        request = FetchRequest(
            max_wait_ms=1_000,
            min_bytes=1,
            session_epoch=self.rng.choice([-1, 0]),
            isolation_level=self.rng.choice([0, 1]),
            topics=[topic(topic=self.rng.choice(TOPICS), partitions=partitions)],
        )
        self._track(fetch(self._random_broker().broker, context(ApiKey.FETCH, 12), request))

    def delete_records(self) -> None:
        topic = DeleteRecordsRequest.Topic
        partitions = [topic.Partition(partition_index=index, offset=-1) for index in range(PARTITIONS)]
        request = DeleteRecordsRequest(topics=[topic(name=TOPICS[0], partitions=partitions)], timeout_ms=1_000)
        self._track(delete_records(self._random_broker().broker, context(ApiKey.DELETE_RECORDS, 2), request))

    def commit_offsets(self) -> None:
        topic = OffsetCommitRequest.Topic
        committed = topic.Partition(partition_index=0, committed_offset=5, committed_metadata=None)
        broker = self._random_broker().broker
        for group_id in "abcdef":
            request = OffsetCommitRequest(
                group_id=group_id, member_id="", topics=[topic(name="a", partitions=[committed])]
            )
            self._track(offset_commit(broker, context(ApiKey.OFFSET_COMMIT, 8), request))

    # Invariants

    def check(self) -> None:
        """Check that every in-sync replica with a healthy disk has all committed records."""
        for topic in self.controller.image.topics.by_id.values():
            for index, registration in topic.partitions.items():
                if not registration.has_leader:
                    continue
                leader = self.world[registration.leader].replicas.find(topic.id, index)
                if leader is None or leader.leader_epoch != registration.leader_epoch or leader.log.log_dir.error:
                    continue
                for replica in registration.isr:
                    follower = self.world[replica].replicas.find(topic.id, index)
                    if follower is None:
                        assert replica in self.world.metadata_blocked
                    elif follower.log.log_dir.error is None:
                        assert follower.log_end_offset >= leader.high_watermark, (leader, follower)

    async def run(self) -> None:
        """Run the random actions, and check the invariants after each."""
        actions: dict[Callable[[], None], int] = {
            self.create: 3,
            self.delete: 1,
            self.reassign: 15,
            self.elect: 1,
            self.fence_or_unfence: 2,
            self.reregister: 1,
            self.decide_isrs: 15,
            self.lose_a_directory: 1,
            self.toggle_metadata_delivery: 8,
            self.replicate: 30,
            self.pass_time: 2,
            self.produce: 6,
            self.consume: 3,
            self.delete_records: 1,
            self.commit_offsets: 3,
        }
        try:
            for _ in range(STEPS):
                self.rng.choices([*actions], [*actions.values()])[0]()
                await asyncio.sleep(0)
                self.check()
        finally:
            for future in self.waiting:
                future.cancel()
            await asyncio.gather(*self.waiting, return_exceptions=True)
            for node_id, member in self.world.members.items():
                assert member.purgatory is not None
                member.purgatory.close()
                await self.groups[node_id].stop()


SEEDS = [*range(20), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(20, 100))]


@pytest.mark.quick_sample(one_in=18)
@pytest.mark.parametrize("seed", SEEDS, ids=lambda seed: f"seed{seed}")
async def test_random_metadata_changes_never_crash_a_broker_or_lose_committed_records(seed: int) -> None:
    failures: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, failure: failures.append(failure))
    await Scenario(seed).run()
    assert failures == []
