"""A simulated cluster of two brokers whose users have rights on half of the topics, groups and transactional IDs.

Every name that starts with `hr` is forbidden. The topic `shared` and the group `shared-app` may only be described.

| Group | Topics, with a lag of 7 in each | Open transaction | Topic |
|---|---|---|---|
| `pay-app`, `hr-app`, `shared-app` | `pay` | `pay-tx` | `ledger` |
| `pay-mixed`, and the share group `pay-share` | `pay`, `shared` | `hr-tx` | `ledger` |
| `pay-blind`, and the share group `hr-share` | `hr` | `pay-blind-tx` | `hr` |

The ACLs select a user by host, so that no connection has to authenticate. All replicas are on broker 2.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from unittest.mock import AsyncMock

import pytest

from blumfeld.client.admin.acls import AclBinding, Operation, PatternType, Permission, ResourceType, create_acls
from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.client.admin.transactions import Transactions
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.classic_membership import ClassicMembership
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message
from blumfeld.testing.simulation.cluster import SimulatedCluster
from blumfeld.testing.simulation.universe import Universe
from tests.helpers.outages import DAY_MS, PROPERTIES, Outage

ADMIN = "admin"
"""A user with all rights."""
OPERATOR = "operator"
"""A limited user with all rights on the cluster resource."""
DEVELOPER = "developer"
"""A limited user with no rights on the cluster resource."""
_AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
_GROUPS = {
    **dict.fromkeys(("pay-app", "hr-app", "shared-app"), ("pay",)),
    **dict.fromkeys(("pay-mixed", "pay-share"), ("pay", "shared")),
    **dict.fromkeys(("pay-blind", "hr-share"), ("hr",)),
}
_KINDS = (ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID)
_BEYOND_DESCRIBE = (Operation.READ, Operation.DELETE, Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS)


class LimitedRights(Outage):
    """The cluster. `client` has all rights, and `hidden_producer` is the producer ID of `hr-tx`."""

    def __init__(self, universe):
        self.universe = universe
        self.cluster = SimulatedCluster(universe, brokers=2, controllers=1, properties=PROPERTIES | _AUTHORIZER)
        self.servers = self.cluster.bootstrap_servers
        self._hosts = {user: universe.host(user) for user in (ADMIN, OPERATOR, DEVELOPER)}
        self.envs = {user: host.env() for user, host in self._hosts.items()}
        self.env = universe.host("world").env()
        self.client = ClusterClient(self.env, self.servers)

    def run_as(self, user, line, **options):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(self, "env", self.envs[user])
            patch.setattr(self.universe, "run", partial(self.universe.run, on=user))
            return self.run(
                line.replace("$producer", self.hidden_producer).replace("$servers", self.servers), **options
            )

    async def fill(self, age_ms):
        await self.cluster.start()
        for name in ("__consumer_offsets", "__transaction_state", "__share_group_state", "ledger"):
            await self._create(name, [2])
        for name in ("pay", "shared", "hr"):
            await self._create(name, [2])
            await self.produce(name, 0, *[b"confidential" if name == "hr" else b"x"] * 10)
        for group, topics in _GROUPS.items():
            offsets = GroupOffsets(self.client, group, "share" if group.endswith("share") else "")
            await offsets.reset([OffsetReset(topic, 0, -1, 3, 0) for topic in topics])
        for name, topic in ("hr-tx", "ledger"), ("pay-tx", "ledger"), ("pay-blind-tx", "hr"):
            producer = TransactionalProducer(self.client, name, timeout_ms=DAY_MS)
            await producer.send(topic, [Message(b"open", partition=0)], now_ms=self.env.clock.time_ms() - age_ms)
        self.hidden_producer = str((await Transactions(self.client).find("hr-tx")).producer_id)
        await create_acls(self.client, self._rules())
        await asyncio.sleep(1)

    def join(self, group, *topics):
        """Add a member to a classic group. It stays until its session expires."""

        async def join():
            with suppress(TimeoutError):
                member = ClassicMembership(self.client, group, topics)
                await asyncio.wait_for(member.run(AsyncMock(owned=frozenset())), 5)

        self.universe.run(join())

    def deny(self, user, kind, prefix, operation=Operation.ALL):
        self.universe.run(create_acls(self.client, [self._denial(user, kind, prefix, operation)]))
        self.universe.run(asyncio.sleep(1))

    def _denial(self, user, kind, prefix, operation=Operation.ALL):
        pattern = PatternType.LITERAL if kind == ResourceType.CLUSTER else PatternType.PREFIXED
        return AclBinding(kind, prefix, pattern, "User:*", self._hosts[user].address, operation, Permission.DENY)

    def _rules(self):
        everything = [(ResourceType.CLUSTER, "kafka-cluster"), *((kind, "*") for kind in _KINDS)]
        rules = [
            AclBinding(*each, PatternType.LITERAL, "User:*", "*", Operation.ALL, Permission.ALLOW)
            for each in everything
        ]
        for user in (OPERATOR, DEVELOPER):
            rules += [self._denial(user, kind, "hr") for kind in _KINDS]
            rules += [self._denial(user, ResourceType.GROUP, "shared", each) for each in _BEYOND_DESCRIBE]
            for each in (*_BEYOND_DESCRIBE, Operation.WRITE, Operation.ALTER):
                rules.append(self._denial(user, ResourceType.TOPIC, "shared", each))
        return [*rules, self._denial(DEVELOPER, ResourceType.CLUSTER, "kafka-cluster")]


@contextmanager
def limited_rights(age_ms=0):
    """Yield the cluster. The records of its open transactions are `age_ms` old."""
    universe = Universe(0)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(universe.library, "applied", nullcontext)  # it is slow, and nothing here needs it
            found = LimitedRights(universe)
            universe.run(found.fill(age_ms))
            yield found
    finally:
        universe.close()
