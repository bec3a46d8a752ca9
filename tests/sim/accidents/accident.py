"""Run one accident: write records, stop and damage nodes, start them, and follow the operations guide.

The accident passes if every record acknowledged with acks=all is served at its offset, new records are accepted, and
all replicas return to the ISR. A repair command is used only in the situation for which it is documented.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from random import Random
from typing import TYPE_CHECKING

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import Consumer
from blumfeld.client.errors import ClientError
from blumfeld.client.producing import Message, Producer
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.rpc.node_client import NodeConnectionError
from tests.sim.accidents import cases
from tests.sim.accidents.bit_flips import flip_bit
from tests.sim.accidents.deployment import NODES, Deployment

if TYPE_CHECKING:
    from blumfeld.protocol.messages.metadata import MetadataResponse

TOPIC, PARTITIONS = "orders", (0, 1, 2)
METADATA = "__cluster_metadata-0"
HEAD_START_S = 7.0
"""How long nodes run before the next ones start. Blank voters wait 5 s before they form a quorum of their own."""
REPAIR_AFTER_S = 10.0
"""How long a problem lasts before the operator runs a command."""
POLL_S = 0.2
CLIENT_ERRORS = (ClientError, NodeConnectionError, ProtocolError, TimeoutError, OSError)


class AccidentFailed(AssertionError):
    """Acknowledged records were not served again."""


class Accident:
    """One case with one seed. After `run`, `repairs` lists the commands that were needed."""

    def __init__(self, deployment: Deployment, case: cases.Case, seed: int) -> None:
        self.repairs: list[str] = []
        self._deployment = deployment
        self._case = case
        self._random = Random(f"{case.name} {seed}")
        self._client = ClusterClient(
            deployment.env, deployment.bootstrap_servers, timeout_s=deployment.timeout_s, request_timeout_ms=10_000
        )
        self._acknowledged: dict[int, dict[int, bytes]] = {partition: {} for partition in PARTITIONS}
        self._stopped = self._random.sample(NODES, case.stopped)
        self._damaged = self._random.sample(self._stopped, case.damaged)
        self._problem = ""

    async def run(self) -> None:
        """Run the accident, and raise AccidentFailed if the cluster does not recover."""
        try:
            await self._prepare()
            await self._stop_nodes()
            self._damage_nodes()
            await self._start_nodes()
            await self._wait_for("the records to be served again", self._are_served, repair=True)
            await self._wait_for("all replicas to be in sync", self._are_in_sync, repair=True)
            await self._write(1)
            await self._wait_for("the old and the new records to be served", self._are_served, repair=True)
        finally:
            await self._client.close()

    # Accident

    async def _prepare(self) -> None:
        for node in NODES:
            self._deployment.start(node)
        await self._wait_for("the first start", self._are_ready)
        segments = self._random.choice(({}, {"internal.segment.bytes": "1024"}))
        await self._client.create_topic(TOPIC, len(PARTITIONS), len(NODES), segments)
        await self._wait_for("the new topic to be in sync", self._are_in_sync)
        await self._write(8)

    async def _write(self, batches: int) -> None:
        producer = Producer(self._client)
        for partition in PARTITIONS * batches:
            values = [self._random.randbytes(12).hex().encode() for _ in range(5)]
            messages = [Message(value, partition=partition) for value in values]
            placed = await producer.send(TOPIC, messages, now_ms=self._deployment.env.clock.time_ms())
            self._acknowledged[partition].update(zip((offset for _, offset in placed), values, strict=True))

    async def _stop_nodes(self) -> None:
        """Stop the nodes together or one by one. In the second case, the remaining two may get more records."""
        first, *others = self._stopped
        if not others or self._random.random() < 0.6:
            await self._end(first)
            if any(node != first and node not in self._damaged for node in NODES) and self._random.random() < 0.7:
                await self._write(2)
        else:
            others.insert(0, first)
        await asyncio.gather(*map(self._end, others))

    async def _end(self, node: int) -> None:
        self._deployment.tell(f"{self._case.ending} node {node}")
        if self._case.ending == "kill":
            self._deployment.kill(node)
        else:
            await self._deployment.stop(node)

    def _damage_nodes(self) -> None:
        deployment, damage = self._deployment, self._case.damage
        for position, node in enumerate(self._damaged):
            deployment.tell(f"damage node {node}: {damage}")
            if damage == cases.WIPE:
                deployment.wipe(node)
            elif damage == cases.FLIP_METADATA:
                self._flip_bit(node, METADATA)
            else:
                for partition in (position,) if len(self._damaged) == len(NODES) else PARTITIONS:
                    self._damage_partition(node, partition)

    def _damage_partition(self, node: int, partition: int) -> None:
        if self._case.damage == cases.DELETE:
            self._deployment.disk(node).remove_tree(f"{self._deployment.log_directory(node)}/{TOPIC}-{partition}")
        else:
            self._flip_bit(node, f"{TOPIC}-{partition}")

    def _flip_bit(self, node: int, name: str) -> None:
        directory = f"{self._deployment.log_directory(node)}/{name}"
        self._deployment.tell(flip_bit(self._deployment.disk(node), directory, self._random))

    async def _start_nodes(self) -> None:
        intact = [node for node in self._stopped if node not in self._damaged]
        groups = {
            cases.TOGETHER: [self._stopped],
            cases.DAMAGED_FIRST: [self._damaged, intact],
            cases.DAMAGED_LAST: [intact, self._damaged],
            cases.ONE_BY_ONE: [[node] for node in self._damaged],
        }[self._case.order]
        for group in groups:
            self._deployment.tell(f"start nodes {group}")
            for node in group:
                self._deployment.start(node)
            deadline = self._now() + HEAD_START_S
            while group is not groups[-1] and self._now() < deadline and not all(map(self._deployment.is_ready, group)):
                await asyncio.sleep(POLL_S)

    # Checks

    def _now(self) -> float:
        return self._deployment.env.clock.monotonic()

    async def _wait_for(self, what: str, condition: Callable[[], Awaitable[bool]], *, repair: bool = False) -> None:
        began = last_repair = self._now()
        while True:
            try:
                if await condition():
                    return
            except CLIENT_ERRORS as error:
                self._problem = f"{type(error).__name__}: {error}"
            if self._now() - began > self._deployment.timeout_s:
                raise AccidentFailed(f"Timed out waiting for {what}: {self._problem} (repairs: {self.repairs})")
            if repair and self._now() - last_repair > REPAIR_AFTER_S:
                with suppress(*CLIENT_ERRORS):
                    await self._repair()
                last_repair = self._now()
            await asyncio.sleep(POLL_S)

    async def _are_ready(self) -> bool:
        waiting = [node for node in NODES if not self._deployment.is_ready(node)]
        self._problem = f"nodes {waiting} are not ready"
        return not waiting

    async def _topic(self) -> MetadataResponse.Topic:
        return await self._client.topic_now(TOPIC, leading=())

    async def _are_in_sync(self) -> bool:
        isrs = {partition.partition_index: partition.isr_nodes for partition in (await self._topic()).partitions}
        is_ready = await self._are_ready()
        if is_ready:
            self._problem = f"the ISRs are {isrs}"
        return is_ready and all(len(isr) == len(NODES) for isr in isrs.values())

    async def _are_served(self) -> bool:
        if not await self._are_ready():
            return False
        topic = await self._topic()
        return all([await self._is_served(topic, partition) for partition in topic.partitions])

    async def _is_served(self, topic: MetadataResponse.Topic, partition: MetadataResponse.Topic.Partition) -> bool:
        index, leader = partition.partition_index, partition.leader_id
        expected, position = self._acknowledged[index], 0
        found: dict[int, bytes | None] = {}
        while leader >= 0 and position <= max(expected):
            (fetched,) = await Consumer(self._client).fetch(leader, {TOPIC: topic.topic_id}, {(TOPIC, index): position})
            found.update((record.offset, record.value) for record in fetched.records)
            if fetched.code is not ErrorCode.NONE or fetched.next_offset <= position:
                break
            position = fetched.next_offset
        missing = [offset for offset, value in expected.items() if found.get(offset) != value]
        if missing:
            self._problem = f"leader {leader} of {TOPIC}-{index} lacks {len(missing)} records from offset {missing[0]}"
        return not missing

    # Repairs

    async def _repair(self) -> None:
        if self._case.loses_quorum and not await self._has_metadata():
            if "recover quorum" not in self.repairs:
                await self._recover_quorum()
        elif await self._are_ready():
            for partition in (await self._topic()).partitions:
                if partition.leader_id < 0:
                    self._note_repair("elect-leaders --unclean")
                    await self._deployment.elect_unclean(TOPIC, partition.partition_index)

    def _note_repair(self, command: str) -> None:
        self._deployment.tell(f"repair: {command}, because {self._problem}")
        if command not in self.repairs:
            self.repairs.append(command)

    async def _has_metadata(self) -> bool:
        """Return whether all nodes are ready and know the topic."""
        if not await self._are_ready():
            return False
        return (await self._client.metadata([TOPIC])).topics[0].error_code == ErrorCode.NONE

    async def _recover_quorum(self) -> None:
        deployment = self._deployment
        self._note_repair("recover quorum")
        await asyncio.gather(*map(deployment.stop, NODES))
        (survivor,) = (node for node in NODES if node not in self._damaged)
        disk, backups = deployment.disk(survivor), f"{deployment.log_directory(survivor)}/{METADATA}/backups"
        diverged = sorted(name for name in disk.list(backups) if "diverged" in name) if disk.exists(backups) else []
        deployment.recover_quorum(survivor, f"{backups}/{diverged[0]}" if diverged else None)
        for node in self._damaged:
            deployment.recover_rejoin(node)
        deployment.start(survivor)

        async def is_ready() -> bool:
            return deployment.is_ready(survivor)

        await self._wait_for("the recovered node to be ready", is_ready)
        for node in self._damaged:
            deployment.start(node)
