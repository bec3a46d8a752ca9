"""Simulates the basic clients of a cluster: producers, group consumers, transactional copiers and an auditor.

Each client is a process on its own host that may be killed and restarted. It records its observations in the history
and retries after any error that a fault can cause.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine
from typing import TYPE_CHECKING, Any

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.classic_membership import ClassicMembership
from blumfeld.client.consumer.consumer import EARLIEST, Consumed, Consumer
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.consumer.membership import Membership
from blumfeld.client.errors import ClientError, check
from blumfeld.client.producer.idempotence import DeliveryStatus
from blumfeld.client.producer.sender import Outcome
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import IdempotentProducer, Message
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.rpc.node_client import NodeConnectionError
from tests.sim.universe.history import Partition, Sent, Violation
from tests.sim.universe.memberships import ConsumerMembership, StreamsMembership

if TYPE_CHECKING:
    from tests.sim.universe.world import World

ORDERS, COPIES = "orders", "copies"
EVENTS, PAYMENTS = "events", "payments"
PAYMENT_PARTITIONS = 2
READERS, COPIERS = "readers", "copiers"
TRANSIENT_ERRORS = (ClientError, NodeConnectionError, TimeoutError, OSError)
TIMEOUT_S = 8.0
REQUEST_TIMEOUT_MS = 10_000
"""A short timeout, because a broker without power never responds and would stall the whole run."""
SESSION_MS = 3_000
HEARTBEAT_MS = 1_000
BURST_PACE_S = 0.3


async def positions_of(cluster: ClusterClient, group: str, partitions: int) -> dict[Partition, int]:
    """Return a group's stable committed offsets for the orders topic."""
    asked = OffsetFetchRequest.Group.Topic(name=ORDERS, partition_indexes=list(range(partitions)))
    request = OffsetFetchRequest(groups=[OffsetFetchRequest.Group(group_id=group, topics=[asked])], require_stable=True)
    response = (await cluster.broker(await cluster.coordinator(group), request, max_version=9)).groups[0]
    check(response.error_code, f"positions of {group}")
    for partition in response.topics[0].partitions:
        check(partition.error_code, f"the position of {group} in {partition.partition_index}")
    return {(ORDERS, p.partition_index): p.committed_offset for p in response.topics[0].partitions}


class Client:
    """The base class of simulated clients, which persist across process restarts."""

    joins_bursts = False
    """Whether the client speeds up around the start of a fault."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.host = world.universe.host(name)
        self.lives = 0
        self.is_done = False

    @property
    def kind(self) -> str:
        """The client's type in the run's statistics."""
        return type(self).__name__.lower()

    def start(self) -> None:
        """Start a new client process."""
        self.lives += 1
        self.is_done = False
        self.host.run(self._live())

    @property
    def is_alive(self) -> bool:
        """Whether the client has a process that has not finished."""
        return self.host.loop is not None and not self.is_done

    def revive(self) -> None:
        """Start a process if the client has none."""
        if self.host.loop is None:
            self.start()

    def kill(self) -> None:
        """Kill the client's process."""
        self.world.tell(f"{self.name} is killed")
        self.host.kill()

    async def _live(self) -> None:
        env = self.host.env()
        servers = self.world.cluster.bootstrap_servers
        self.cluster = ClusterClient(env, servers, timeout_s=TIMEOUT_S, request_timeout_ms=REQUEST_TIMEOUT_MS)
        try:
            await self.live()
            await self.cluster.close()
            self.is_done = True
        except Exception as error:
            self.world.report_failure(error)

    async def live(self) -> None:
        """Run the client's workload until the simulation ends."""
        raise NotImplementedError

    async def rest(self) -> None:
        """Sleep for a random time, which keeps a seed cheap. A burst or the end of the faults shortens the sleep."""
        world, random = self.world, self.world.random.random
        duration_s = min(random() * world.pace_s, world.left_s + random() * 0.5)
        if self.joins_bursts:
            ends_s = world.universe.elapsed_s + duration_s
            duration_s = min(duration_s, random() * BURST_PACE_S + world.time_to_burst_s(ends_s))
        await asyncio.sleep(duration_s)

    @property
    def timeout_s(self) -> float:
        """The poll timeout."""
        return 0.5 if self.world.is_ending else 2.0

    async def attempt_once(self, attempt: Callable[[], Coroutine[Any, Any, None]]) -> bool:
        """Run an operation, and return False if it fails with an error that a fault can cause."""
        try:
            await attempt()
        except TRANSIENT_ERRORS as error:
            self.world.count("a client error")
            self.world.tell(f"{type(error).__name__}: {error}")
            await asyncio.sleep(0.2)
            return False
        return True


class OrderProducer(Client):
    """An idempotent producer of numbered records."""

    joins_bursts = True

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._number = 0

    async def live(self) -> None:
        producer = IdempotentProducer(self.cluster, delivery_timeout_s=2 * TIMEOUT_S)
        while not self.world.is_ending:
            await self.attempt_once(lambda: self._send(producer))
            await self.rest()
        await producer.flush()
        await producer.close()

    async def _send(self, producer: IdempotentProducer) -> None:
        for _ in range(self.world.random.choice((1, 5, 10) if self.world.is_bursting else (1, 1, 1, 5))):
            self._number += 1
            # Records of a killed process may still arrive.
            value = bytes(Sent(f"{self.name}.{self.lives}", self._number))
            partition = self.world.random.randrange(self.world.partitions)
            future = await producer.post(ORDERS, Message(value, partition=partition))
            future.add_done_callback(lambda done, value=value: self._learn(value, done.result()))

    def _learn(self, value: bytes, outcome: Outcome) -> None:
        history = self.world.history
        self.world.count(f"a record {outcome.status.name.lower()}")
        with self.world.watching():
            if outcome.status is DeliveryStatus.ACKNOWLEDGED:
                history.acknowledged += 1
                if outcome.offset >= 0:
                    history.is_at((ORDERS, outcome.partition), outcome.offset, value, self.name)
            elif outcome.status is DeliveryStatus.REJECTED:
                history.was_refused(value, str(outcome.error))


class _Member(Client):
    """The base class of the group members that consume the orders topic."""

    group: str

    def membership(self) -> Membership:
        """Return the group protocol implementation of this member."""
        return ClassicMembership(
            self.cluster,
            self.group,
            [ORDERS],
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=2 * SESSION_MS,
            heartbeat_interval_ms=HEARTBEAT_MS,
        )

    def consumer(self) -> GroupConsumer:
        """Create a new group consumer."""
        consumer = GroupConsumer(
            self.cluster, self.group, [ORDERS], membership=self.membership(), reset=EARLIEST, on_assigned=self._assigned
        )
        self._consumer = consumer
        self._begins: dict[Partition, int] = {}
        return consumer

    async def _assigned(self, partitions: Collection[Partition]) -> None:
        member = self._consumer.member
        for topic_partition in partitions:
            self._begins[topic_partition] = self.world.history.committed.get((self.group, topic_partition), 0)
            self.world.history.is_assigned(self.group, member.generation, topic_partition, member.member_id)

    def _saw(self, records: list[Consumed]) -> None:
        for record in records:
            assert record.value is not None
            topic_partition = ORDERS, record.partition
            self.world.history.is_at(topic_partition, record.offset, record.value, self.name)
            if record.offset < self._begins[topic_partition]:
                raise Violation(
                    f"{self.name} consumed offset {record.offset}, below the committed offset "
                    f"{self._begins[topic_partition]}"
                )


class ReadingMember(_Member):
    """A member that consumes and commits, with the group protocol that the seed chose."""

    group = READERS

    @property
    def kind(self) -> str:
        return f"reader in a {self.world.protocol} group"

    def membership(self) -> Membership:
        if self.world.protocol == "classic":
            return super().membership()
        kind = ConsumerMembership if self.world.protocol == "consumer" else StreamsMembership
        return kind(self.cluster, self.group, ORDERS, rebalance_timeout_ms=2 * SESSION_MS)

    async def live(self) -> None:
        while not self.world.is_over:
            await self.attempt_once(self._consume)

    async def _consume(self) -> None:
        committed: dict[Partition, int] = {}
        async with self.consumer() as consumer:
            while not self.world.is_over:
                self._saw(await consumer.poll(self.timeout_s))
                await self.rest()
                positions = dict(consumer.positions)
                if positions != committed and await self._commit(consumer, positions):
                    committed = positions
                    for topic_partition, offset in positions.items():
                        self.world.history.has_committed(self.group, topic_partition, offset)

    async def _commit(self, consumer: GroupConsumer, positions: dict[Partition, int]) -> bool:
        return await self.attempt_once(lambda: consumer.commit(positions))


class Copier(_Member):
    """An exactly-once processor that copies records and commits its offsets in the same transaction."""

    group = COPIERS

    async def live(self) -> None:
        while not self.world.is_over:
            await self.attempt_once(self._copy)

    async def _copy(self) -> None:
        old = self.world.random.random() < 0.2
        self.world.count(f"client: copier, transactions of the {'old' if old else 'new'} protocol")
        producer = TransactionalProducer(self.cluster, self.name, timeout_ms=10_000, old_protocol=old)
        await producer.begin()
        async with self.consumer() as consumer:
            while not self.world.is_over:
                records = await consumer.poll(self.timeout_s, 200)
                self._saw(records)
                if records:
                    await self._transact(producer, consumer, records)
                    await self.rest()  # Sleep twice, because a transaction creates more work than other requests.
                await self.rest()

    async def _transact(
        self, producer: TransactionalProducer, consumer: GroupConsumer, records: list[Consumed]
    ) -> None:
        """Copy records in one transaction. After a failure, the next `begin` aborts it."""
        positions, member = dict(consumer.positions), consumer.member  # The membership may change or end later.
        now_ms = self.host.clock.time_ms()
        copies = [Message(f"{r.partition} {r.offset}".encode(), partition=r.partition) for r in records]
        await producer.send(COPIES, copies, now_ms=now_ms)
        await producer.commit_offsets(self.group, positions, member)
        if self.world.random.random() < 0.1:
            await producer.end(committed=False)
            self.world.count("a transaction aborted")
            raise ClientError("deliberate abort")
        await producer.end(committed=True)
        self.world.count("a transaction committed")
        for topic_partition, offset in positions.items():
            self.world.history.has_committed(self.group, topic_partition, offset)


class Auditor(Client):
    """A read_committed consumer of the copies that also checks the groups' committed offsets."""

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self.positions = dict.fromkeys(range(world.partitions), 0)

    async def live(self) -> None:
        looking = asyncio.create_task(self._look())
        while not self.world.is_over:
            await self.attempt_once(self._read)
            await self.rest()
        looking.cancel()
        await asyncio.gather(looking, return_exceptions=True)

    async def _read(self) -> None:
        consumer = Consumer(self.cluster, read_committed=True)
        ends = await consumer.offsets(COPIES, None, -1)
        async for record in consumer.records(COPIES, self.positions, stop_at=ends):
            assert record.value is not None
            partition, offset = map(int, record.value.split())
            self.world.history.is_copied((ORDERS, partition), offset, record.offset, self.name)

    async def _look(self) -> None:
        while True:
            await asyncio.sleep(2 + 4 * self.world.random.random())
            for group in (READERS, COPIERS):
                await self.attempt_once(lambda group=group: self._compare(group))

    async def _compare(self, group: str) -> None:
        """Check a group's committed offsets. An isolated former coordinator may return stale ones."""
        history = self.world.history
        since = history.committed_by(group) if self.world.coordinators == 1 else {}
        found = await positions_of(self.cluster, group, self.world.partitions)
        with self.world.watching():
            history.check_committed(group, since, found)
