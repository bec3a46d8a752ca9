"""Provides the cluster of one run, and the roles that the seed gives to its nodes."""

from __future__ import annotations

import logging
from collections import defaultdict
from contextlib import nullcontext
from random import Random
from types import SimpleNamespace

from blumfeld.cluster.metadata.directories import UNASSIGNED_DIRECTORY
from blumfeld.rpc.node_client import NodeClient
from blumfeld.testing.simulation import SimulatedCluster, Universe
from blumfeld.testing.simulation.cluster import PORT

OFFSETS, TRANSACTIONS, SHARE_STATE = "__consumer_offsets", "__transaction_state", "__share_group_state"
DIRECTORIES = ("/data/a", "/data/b")
SESSION_MS = 3_000
"""The session timeout of brokers and group members, and the longest lag of an in-sync follower."""
DETECTION_S = 5.0
"""The time in which the cluster detects any fault, and elects new leaders."""
NEVER_MS = 600_000
"""A timeout that does not expire during a run."""
REQUEST_TIMEOUT_MS = 5_000
PROPERTIES = {
    "log.dirs": ",".join(DIRECTORIES),
    "metadata.log.dir": "/data/metadata",
    "auto.create.topics.enable": False,
    "min.insync.replicas": 2,
    "broker.heartbeat.interval.ms": 1_000,
    "broker.session.timeout.ms": SESSION_MS,
    "request.timeout.ms": 2_000,
    "controller.quorum.election.timeout.ms": 500,
    "controller.quorum.fetch.timeout.ms": 1_500,
    "metadata.max.idle.interval.ms": 5_000,
    "leader.imbalance.check.interval.seconds": 4,
    "replica.lag.time.max.ms": SESSION_MS,
    "replica.fetch.wait.max.ms": 1_500,
    "replica.fetch.max.bytes": 1_000,
    "replica.socket.timeout.ms": SESSION_MS,
    "log.retention.check.interval.ms": 3_000,
    "log.cleaner.backoff.ms": 3_000,
    "offsets.topic.num.partitions": 1,
    "offsets.commit.timeout.ms": 2_000,
    "offsets.retention.check.interval.ms": 2_000,
    "transaction.state.log.num.partitions": 1,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1_000,
    "transaction.remove.expired.transaction.cleanup.interval.ms": 2_000,
    "transactional.id.expiration.ms": 6_000,
    "producer.id.expiration.ms": 6_000,
    "producer.id.expiration.check.interval.ms": 2_000,
    "share.coordinator.state.topic.num.partitions": 1,
    "share.coordinator.write.timeout.ms": 2_000,
    "group.share.delivery.count.limit": 3,
    "group.share.min.record.lock.duration.ms": 2_000,
    "group.share.record.lock.duration.ms": 2_000,
    **{f"group.{kind}.session.timeout.ms": SESSION_MS for kind in ("consumer", "share", "streams")},
}


class World:
    """Four brokers, and one controller or a quorum of three voters and an observer.

    Attributes:
        victim: The broker that a fault may affect.
        first: A healthy broker. Clients get their metadata from it.
        second: Another healthy broker.
        spare: A healthy broker that has no replica unless an operation gives it one.
        replicas: The assignment of the internal topics, and the default for the other topics.
        remote_replicas: An assignment whose leader is healthy, and is not a coordinator.
        observer: The controller that is not a voter.
        faulty_controller: The controller that the fault affects, if any.
    """

    def __init__(self, fault, seed):
        self.fault = fault
        self.random = Random(f"progress {fault.name} {seed}")
        self.universe = Universe(seed, log_level=logging.INFO)
        # Nodes take time and randomness from their `Env`, so the standard library needs no patches.
        self.universe.library = SimpleNamespace(applied=nullcontext, patch_aiokafka=lambda: None)
        properties = {name: str(value) for name, value in PROPERTIES.items()}
        self.controllers = [5, 6, 7, 8] if fault.has_quorum else [5]
        self.cluster = SimulatedCluster(
            self.universe, brokers=4, controllers=len(self.controllers), properties=properties
        )
        self.nodes = self.cluster.nodes
        self.victim, *self.healthy = self.random.sample(range(1, 5), 4)
        self.first, self.second, self.spare = self.healthy
        leader, follower = (self.victim, self.first) if fault.hits_leader else (self.first, self.victim)
        self.replicas = [leader, follower, self.second]
        self.remote_replicas = [self.second, self.victim, self.first]
        self.observer = self.faulty_controller = None
        self.fault_began_s = 0.0
        self.delay_s = self.random.uniform(0.0, DETECTION_S)
        """The time after the fault's beginning at which the delayed operations continue."""
        self.topics_to_create = []
        self._idle_connections = defaultdict(list)
        self._env = self.universe.host("world").env()

    def broker(self, node_id):
        """Return the components of a running broker."""
        return self.nodes[node_id].node.broker.broker

    @property
    def image(self):
        """The metadata of a healthy broker. Reading it directly is much cheaper than polling with requests."""
        return self.broker(self.first).image

    def partition(self, topic, index=0):
        return self.image.topics.get(topic).partitions[index]

    def has_assigned_directories(self):
        partitions = (
            partition for topic in self.image.topics.by_id.values() for partition in topic.partitions.values()
        )
        return not any(UNASSIGNED_DIRECTORY in partition.directories for partition in partitions)

    def active_controller(self):
        """Return the ID of the running controller that leads the highest epoch, or None."""
        rafts = {node_id: node._raft for node_id in self.controllers if (node := self.nodes[node_id].node)}
        leaders = [node_id for node_id, raft in rafts.items() if raft and raft.state == "leader"]
        return max(leaders, key=lambda node_id: rafts[node_id].leader_and_epoch.epoch, default=None)

    def standby_controllers(self):
        """Return the healthy voters that are not the active controller."""
        others = (self.active_controller(), self.observer, self.faulty_controller)
        return [node_id for node_id in self.controllers if node_id not in others]

    def cut(self, sources, targets, **options):
        """Drop the traffic from some nodes to others, in that direction only."""
        for source in sources:
            for target in targets:
                names = self.nodes[source].host.name, self.nodes[target].host.name
                self.universe.network.cut(*names, one_way=True, **options)

    async def send(self, node_id, request, max_version):
        """Send a request on a connection that has no other request in flight, so that none delays another."""
        idle = self._idle_connections[node_id]
        connection = idle.pop() if idle else self._new_connection(node_id)
        response = await connection.send(request, max_version=max_version)
        idle.append(connection)
        return response

    def _new_connection(self, node_id):
        timeouts = {"request_timeout_ms": REQUEST_TIMEOUT_MS, "connect_timeout_ms": 2_000}
        return NodeClient(self._env, self.nodes[node_id].host.address, PORT, client_id="progress", **timeouts)
