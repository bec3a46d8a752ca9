"""A whole broker in the simulation, whose listeners take requests from any principal without a connection."""

import asyncio
from contextlib import contextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import patch

from blumfeld.broker.request_types import Peer, PendingResponse
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import decode_response, encode_request
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.security.principal import Principal
from blumfeld.testing.simulation import loop, threads
from blumfeld.testing.simulation.cluster import PORT, SimulatedCluster
from blumfeld.testing.simulation.universe import Universe

ADMIN = "admin"
SETTLE_S = 0.01
"""Simulated time that is enough for all work that waits for no timer."""
PROPERTIES = {
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    **{
        f"group.{kind}.{timeout}": "1800000"  # Members stay in their groups without heartbeats.
        for kind in ("consumer", "share", "streams")
        for timeout in ("session.timeout.ms", "max.session.timeout.ms")
    },
}


@contextmanager
def simulated_broker(properties, *, brokers=1, controllers=0):
    """Start a cluster with its three coordinators, and yield broker 1. Without `controllers`, the brokers vote."""
    universe = Universe(0)
    # A broker takes time and randomness from its `Env`. Patching them in all modules would dominate each short run.
    universe.library = SimpleNamespace(applied=nullcontext, patch_aiokafka=lambda: None)
    try:
        cluster = SimulatedCluster(
            universe, brokers=brokers, controllers=controllers, properties=PROPERTIES | properties
        )
        universe.run(cluster.start())
        broker = SimulatedBroker(cluster.nodes[1])
        broker.run(broker.load_coordinators())
        yield broker
    finally:
        universe.close()


class SimulatedBroker:
    def __init__(self, simulated_node):
        self._host = simulated_node.host
        self._node = simulated_node.node
        self.components = self._node.broker.broker

    def run(self, coroutine):
        """Run a coroutine in the broker's process. The other methods work only there."""
        # The simulation's rare stalls of a process or thread exceed SETTLE_S.
        with (
            patch.object(loop, "STALL_S", loop.ITERATION_DELAY_S),
            patch.object(threads, "TAIL_DELAY_S", threads.USUAL_DELAY_S),
        ):
            result = self._host.universe.run(coroutine, on=self._host.name)
        assert not self._host.universe.failures
        return result

    async def send(self, key, fields, *, version=None, user=ADMIN, listener="PLAINTEXT", software=("", "")):
        """Send a request, by default in its latest version, and return the response if there is one."""
        dispatcher = self._dispatcher(listener)
        version = dispatcher._table[key].last_version if version is None else version
        request = build_struct(request_class(key), fields, version, self.topic)
        frame = bytearray(b"".join(encode_request(key, version, 0, "test", request))[4:])
        peer = Peer(0, listener, "127.0.0.1", self._host.address, PORT, Principal("User", user))
        peer.client_information.software, peer.client_information.version = software
        reply = dispatcher.start(peer, frame)
        if isinstance(reply, PendingResponse):
            done = asyncio.Event()
            reply.when_done(done.set)
            await done.wait()
            reply = reply.take()
        return decode_response(b"".join(reply)[4:], key, version)[1] if reply else None

    async def require(self, key, fields, **options):
        """Send a request that must succeed."""
        response = await self.send(key, fields, **options)
        assert not errors_in(response), response
        return response

    async def create_topics(self, *names, partitions=1):
        """Create those of the topics that do not exist."""
        layout = {"num_partitions": partitions, "replication_factor": 1}
        topics = [{"name": name} | layout for name in names if not self.topic(name)]
        if topics:
            await self.require(ApiKey.CREATE_TOPICS, {"topics": topics})

    async def load_coordinators(self):
        for key_type, key in enumerate(("group", "transaction", "group:AAAAAAAAAAAAAAAAAAAAAA:0")):
            await self.require(ApiKey.FIND_COORDINATOR, {"key_type": key_type, "coordinator_keys": [key]})
        await asyncio.sleep(SETTLE_S)

    def topic(self, name):
        return self.components.image.topics.get(name)

    def partition(self, topic):
        return self.components.replicas.find(self.topic(topic).id, 0)

    def _dispatcher(self, listener):
        [server] = self._node._controller_listeners if listener == "CONTROLLER" else self._node.broker._serving
        return server.dispatcher


def build_struct(struct_type, values, version, find_topic=None):
    """Build a struct from nested dictionaries, without the fields of other versions. A topic ID may be a name."""
    struct, fields = struct_type(), {field.name: field for field in struct_type.fields}
    defaults = {"timeout_ms": 30_000} if "timeout_ms" in fields else {}
    for name, value in (defaults | values).items():
        field = fields[name]
        if version not in field.versions:
            continue
        if name == "topic_id" and isinstance(value, str):
            value = find_topic(value).id
        elif isinstance(value, dict):
            value = build_struct(field.type, value, version, find_topic)
        elif value and isinstance(field.type, type):
            value = [build_struct(field.type, item, version, find_topic) for item in value]
        setattr(struct, name, value)
    return struct


def structs_in(struct):
    """Yield a struct and all structs inside it."""
    yield struct
    for field in struct.fields:
        if isinstance(field.type, type) and (value := getattr(struct, field.name)):
            for item in value if field.is_array else [value]:
                yield from structs_in(item)


def errors_in(struct):
    """Return the errors at all levels of a response, or of a part of it."""
    names = ("error_code", "partition_error_code", "acknowledge_error_code")
    return {ErrorCode(code) for part in structs_in(struct) for name in names if (code := getattr(part, name, 0))}
