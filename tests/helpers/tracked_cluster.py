"""A simulated cluster with control ports that track clients, and with connections that send single requests."""

import asyncio
import json
import struct
from contextlib import contextmanager, nullcontext
from types import SimpleNamespace

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.producing import Producer
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control import client_activity
from blumfeld.control.client import ControlError
from blumfeld.control.node import BadRequest
from blumfeld.control.routes import find_endpoint
from blumfeld.protocol.frame import decode_response, encode_request
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.testing.cluster_state import ClusterState
from blumfeld.testing.helpers import polling
from blumfeld.testing.simulation.cluster import PORT, SimulatedCluster
from blumfeld.testing.simulation.universe import Universe
from tests.helpers.simulated_broker import PROPERTIES, SimulatedBroker, build_struct
from tests.helpers.simulated_kafka import SimulatedKafka

SUBSCRIPTION = struct.pack(">hih6si", 0, 1, 6, b"orders", -1)
JOIN = {
    "group_id": "shop",
    "session_timeout_ms": 45_000,
    "rebalance_timeout_ms": 300_000,
    "protocol_type": "consumer",
    "protocols": [{"name": "range", "metadata": SUBSCRIPTION}],
}
"""The fields of a JoinGroup request that subscribes to `orders`."""
SETTLE_S = 0.05
"""Enough simulated time for a request to arrive, but less than a half-closed connection stays open."""


@contextmanager
def tracked_cluster(brokers=1):
    """Start a cluster with the topic `orders`. Inside the block, the waits of `Kafka` take simulated time."""
    universe = Universe(0)
    universe.library = SimpleNamespace(applied=nullcontext, patch_aiokafka=lambda: None)
    try:
        with pytest.MonkeyPatch.context() as patch:
            world = World(universe, brokers)
            patch.setattr(polling, "real_time", SimpleNamespace(monotonic=world.env.clock.monotonic))
            patch.setattr(polling, "sleep", lambda _: world.pause(0.1))
            yield world
    finally:
        universe.close()


class World:
    def __init__(self, universe, brokers):
        self.universe, self.env = universe, universe.host("world").env()
        self.cluster = SimulatedCluster(universe, brokers=brokers, properties=PROPERTIES)
        universe.run(self.cluster.start())
        self.kafka = _Kit(universe, self.cluster.bootstrap_servers)
        self.kafka.topic("orders")
        broker = SimulatedBroker(self.cluster.nodes[1])
        broker.run(broker.load_coordinators())
        self.pause(1)
        self.controls = [SimulatedControl(node) for node in self.cluster.nodes.values()]
        client_activity.start_tracking(self.controls)

    def pause(self, seconds):
        self.universe.run(asyncio.sleep(seconds))

    def restart(self):
        """Restart the first broker."""
        node = self.cluster.nodes[1]
        self.universe.run(node.stop())
        self.universe.run(maybe_await(node.start()))
        self.pause(2)
        self.controls[0] = SimulatedControl(node)
        client_activity.start_tracking(self.controls)

    def state(self):
        """Return the state that the client of a `Cluster` would have."""
        handles = [SimpleNamespace(is_running=True, is_paused=False, control=control) for control in self.controls]
        return ClusterState(dict(enumerate(handles, 1)), 60, True, False, False, logs_requests=True)

    def connect(self, client_id="shop", broker=1):
        return RawClient(self, self.cluster.nodes[broker], client_id)


class _Kit(SimulatedKafka):
    def _connect(self):
        self._env = self.universe.host("world").env()
        self._cluster = ClusterClient(self._env, self.bootstrap_servers, timeout_s=60, client_id="blumfeld-testing")
        self._producer = Producer(self._cluster)


class SimulatedControl:
    def __init__(self, simulated_node):
        self._broker, self._node = SimulatedBroker(simulated_node), simulated_node.node._create_control_node()
        self.calls = []

    def call(self, name, **arguments):
        async def handle():
            return await maybe_await(find_endpoint(name)(self._node, **arguments))

        self.calls.append(name)
        try:
            return json.loads(json.dumps(self._broker.run(handle())))
        except BadRequest as error:
            raise ControlError(str(error)) from error


class RawClient(asyncio.Protocol):
    """One connection to one broker."""

    def __init__(self, world, node, client_id):
        self._world, self._broker, self._client_id = world, SimulatedBroker(node), client_id
        self._received = b""
        world.universe.run(world.env.network.connect(node.host.address, PORT, lambda: self, 5))

    def connection_made(self, transport):
        self._transport = transport

    def data_received(self, data):
        self._received += data

    @property
    def has_response(self):
        return bool(self._received)

    def start(self, key, fields, version=3):
        """Send a request without waiting for its response."""
        request = build_struct(request_class(key), fields, version, self._broker.topic)
        self._received = b""
        self._settle(lambda: self._transport.write(b"".join(encode_request(key, version, 0, self._client_id, request))))

    def send(self, key, fields, version=3, response_version=None):
        self.start(key, fields, version)
        while not self._received:
            assert not self._transport.is_closing(), "the broker closed the connection"
            self._world.pause(SETTLE_S)
        return decode_response(self._received[4:], key, version if response_version is None else response_version)[1]

    def fetch(self, offset, **fields):
        return self.send(ApiKey.FETCH, _fetch(offset) | fields, 16)

    def start_fetch(self, offset, version=16):
        self.start(ApiKey.FETCH, _fetch(offset) | {"max_wait_ms": 30_000, "min_bytes": 1}, version)

    def close(self):
        self._settle(self._transport.close)

    def _settle(self, action):
        async def act():
            action()
            await asyncio.sleep(SETTLE_S)

        self._world.universe.run(act())


def _fetch(offset):
    partitions = [{"partition": 0, "fetch_offset": offset, "partition_max_bytes": 1000}]
    return {"topics": [] if offset is None else [{"topic": "orders", "topic_id": "orders", "partitions": partitions}]}
