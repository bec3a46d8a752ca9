"""A simulated cluster of three nodes in each state of an outage, against which commands and console pages run.

| Topic | Replicas | Groups (lag) |
|---|---|---|
| `orders` | 1, 2, 3 | `billing-1` to `billing-3` (8), whose number is that of their coordinator |
| `notes` | 1 for partition 0, and 3 for partition 1 | `reader` (0 and 9) and the share group `worker` (10 and 11) |
| `old` | 1, 2, 3 | `archiver` (10), which also reads `orders` (8) |

The transaction `transfers` is open in `orders-0` and `notes-1`. Broker 1 coordinates it and the other groups.
`notes` is also the dead letter queue of `worker`.
The transactions `payments` (broker 2) and `refunds` (broker 3) are open in `ledger-0`.
"""

from __future__ import annotations

import asyncio
import io
import sys
from contextlib import contextmanager, nullcontext
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from blumfeld.cli.kafka_tools import TOOLS, run_tool
from blumfeld.cli.main import cli
from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import check
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message, Producer
from blumfeld.config.group_options import DEAD_LETTER_TOPIC
from blumfeld.coordinator.group.group_metadata_manager import GroupMachine
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.testing.simulation.cluster import SimulatedCluster
from blumfeld.testing.simulation.universe import Universe

HEALTHY = "healthy"
NO_LEADER = "no leader"
"""Node 3 is dead, and had the only replica of `notes-1`."""
NO_COORDINATOR = "no coordinator"
"""As NO_LEADER, but the internal topics have one replica too. `billing-3` and `refunds` have no coordinator."""
DELETED_TOPIC = "deleted topic"
"""All nodes run, and `archiver` still has an offset of the deleted topic `old`."""
NO_CONTROLLER = "no controller"
"""Nodes 3 and then 2 have died, so nothing fences broker 2."""
STATES = (NO_LEADER, NO_COORDINATOR, DELETED_TOPIC, NO_CONTROLLER)
TIERED_STATES = [pytest.param(each, marks=[pytest.mark.slow] * (each == NO_CONTROLLER)) for each in STATES]
"""The states as test parameters. Elections that cannot succeed take long to simulate."""
FAILOVER_S = 15
DAY_MS = 86_400_000
PROPERTIES = {  # The state must not change while tests share it, and idle brokers should cost little.
    "auto.leader.rebalance.enable": "false",
    "transaction.max.timeout.ms": str(DAY_MS),
    "share.coordinator.cold.partition.snapshot.interval.ms": str(DAY_MS),
    "errors.deadletterqueue.topic.name.prefix": "notes",
    "replica.fetch.wait.max.ms": "5000",
}


class Result(NamedTuple):
    code: int
    out: str
    err: str
    seconds: float

    def has_row(self, *cells):
        return any(set(cells) <= set(line.split()) for line in self.out.splitlines())


class _Stream(io.BytesIO):
    is_terminal = False

    def isatty(self):
        return self.is_terminal

    def close(self):
        pass


def _run_at_once(target, **_):
    return SimpleNamespace(start=target)


class Outage:
    def __init__(self, universe, state):
        self.universe, self.state = universe, state
        self.cluster = SimulatedCluster(universe, brokers=3, properties=PROPERTIES)
        self.servers = self.cluster.bootstrap_servers
        self.env = universe.host("world").env()
        self.client = ClusterClient(self.env, self.servers)

    async def fill(self):
        await self.cluster.start()
        copies = 1 if self.state == NO_COORDINATOR else 3
        spread = [replicas[:copies] for replicas in ([3, 1, 2], [1, 2, 3], [2, 1, 3])]
        for name in ("__consumer_offsets", "__transaction_state"):
            await self._create(name, *spread)
        for name in ("orders", "old", "ledger", "__share_group_state"):
            await self._create(name, [1, 2, 3])
        await self._create("notes", [1], [3])
        for name, index in (("orders", 0), ("old", 0), ("notes", 0), ("notes", 1)):
            await self.produce(name, index, *[b"x"] * 10)
        for name, places in (
            ("transfers", [("orders", 0), ("notes", 1)]),
            ("payments", [("ledger", 0)]),
            ("refunds", [("ledger", 0)]),
        ):
            producer = TransactionalProducer(self.client, name, timeout_ms=DAY_MS)
            for topic, index in places:
                await producer.send(topic, [Message(b"open", partition=index)], now_ms=self.env.clock.time_ms())
        for group, topic, index, offset in (
            *((f"billing-{number}", "orders", 0, 3) for number in (1, 2, 3)),
            *(("reader", "notes", 0, 10), ("reader", "notes", 1, 2)),
            *(("archiver", "old", 0, 0), ("archiver", "orders", 0, 3)),
            *(("worker", "notes", 0, 0), ("worker", "notes", 1, 0)),
        ):
            offsets = GroupOffsets(self.client, group, "share" if group == "worker" else "")
            await offsets.reset([OffsetReset(topic, index, -1, offset, 0)])
        await Configs(self.client).change(
            ConfigResourceType.TOPIC, "notes", {"errors.deadletterqueue.group.enable": "true"}
        )
        await Configs(self.client).change(ConfigResourceType.GROUP, "worker", {DEAD_LETTER_TOPIC: "notes"})

    async def produce(self, topic, index, *values):
        messages = [Message(value, partition=index) for value in values]
        await Producer(self.client).send(topic, messages, now_ms=self.env.clock.time_ms())

    async def begin(self):
        if self.state == DELETED_TOPIC:
            delete = GroupMachine.on_topics_deleted
            with pytest.MonkeyPatch.context() as patch:  # the coordinators miss the deletion, as one that hangs does
                patch.setattr(GroupMachine, "on_topics_deleted", lambda manager, _: delete(manager, []))
                await self.client.delete_topic("old")
                await asyncio.sleep(1)
        for node in {HEALTHY: (), DELETED_TOPIC: (), NO_CONTROLLER: (3, 2)}.get(self.state, (3,)):
            self.cluster.nodes[node].kill()
            await asyncio.sleep(FAILOVER_S)

    def run(self, line, *, terminal=False, servers=None):
        """Run a command or a Kafka tool in this process and in simulated time."""
        name, *arguments = line.split()
        out, err, started, servers = _Stream(), _Stream(), self.universe.now, servers or self.servers
        out.is_terminal = terminal
        with pytest.MonkeyPatch.context() as patch:
            for stream, buffer in (("stdout", out), ("stderr", err)):
                patch.setattr(sys, stream, io.TextIOWrapper(buffer, "utf-8", newline="\n", write_through=True))
            patch.setattr(asyncio, "run", lambda coroutine: self.universe.run(coroutine, limit_s=300))
            patch.setattr(Env, "real", lambda: self.env)
            patch.setenv("KAFKA_BOOTSTRAP_SERVERS", servers)
            patch.setenv("COLUMNS", "200")
            for variable in ("SCHEMA_REGISTRY_URL", "BLUMFELD_SCHEMA_REGISTRY", "BLUMFELD_COMMAND_CONFIG"):
                patch.delenv(variable, raising=False)
            patch.setattr("blumfeld.env.threads.threading", SimpleNamespace(Thread=_run_at_once))
            try:
                if name in TOOLS:
                    code = run_tool(name, [*arguments, "--bootstrap-server", servers])
                else:
                    code = cli.main([name, *arguments], "blumfeld")
            except SystemExit as end:
                code = end.code
        return Result(code, out.getvalue().decode(), err.getvalue().decode(), self.universe.now - started)

    async def _create(self, name, *replicas):
        topic = CreateTopicsRequest.Topic
        placed = [topic.Assignment(partition_index=index, broker_ids=ids) for index, ids in enumerate(replicas)]
        new = topic(name=name, num_partitions=-1, replication_factor=-1, assignments=placed, configs=[])
        check((await self.client.any_broker(CreateTopicsRequest(topics=[new]))).topics[0].error_code, name)
        await self.client.topic(name)


@contextmanager
def outage(state):
    """Yield a cluster in one of the `STATES`, or a `HEALTHY` one."""
    universe = Universe(0)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(universe.library, "applied", nullcontext)  # it is slow, and nothing here needs it
            found = Outage(universe, state)
            universe.run(found.fill())
            universe.run(found.begin())
            yield found
    finally:
        universe.close()
