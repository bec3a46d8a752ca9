"""A `Cluster`, its control port and the commands, on three simulated nodes that can stall at any request.

Only the transport is replaced. As on a busy machine, the test kit does not know that a node is paused.
"""

import asyncio
import json
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from blumfeld.client.control_port import no_response
from blumfeld.client.errors import ClientError, NoBroker, NodeConnectionError, check
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.client import Control, ControlError
from blumfeld.control.node import BadRequest
from blumfeld.control.routes import find_endpoint
from blumfeld.env.clock import AdjustableClock
from blumfeld.env.environment import Env
from blumfeld.env.watched_network import WatchedNetwork
from blumfeld.launch.cluster_control import records, snapshots
from blumfeld.launch.cluster_control.endpoints import ClusterEndpoints
from blumfeld.node.ready_file import Ready, ReadyBroker
from blumfeld.node.server import Node
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.rpc.connection import ClientConnection
from blumfeld.testing import Cluster
from blumfeld.testing.broker_handle import BrokerHandle
from blumfeld.testing.faults import request_faults, undo
from blumfeld.testing.helpers import names, notices, polling
from blumfeld.testing.kafka import connection_of
from blumfeld.testing.simulation.cluster import PORT, SimulatedCluster
from blumfeld.testing.simulation.universe import Universe
from tests.helpers.outages import Outage
from tests.testing.fresh_owners import use_fresh_owners

PROPERTIES = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
CALL_LIMIT_S = 120
MIN_POLL_S = 0.05
SESSION_LEFT_S = 7.4
APPENDS_PER_REQUEST = 2
"""After the first append, only a leader has the change. After the second, a follower has it too."""


class CommandFailed(ClientError):
    """A command has exited with an error."""


@contextmanager
def stalling_world(seed=0, brokers=3):
    """Yield a `World` whose topic `orders` has the record "tea"."""
    universe = Universe(seed)
    universe.library = SimpleNamespace(applied=nullcontext, patch_aiokafka=lambda: None)
    try:
        with pytest.MonkeyPatch.context() as patch:
            yield World(universe, brokers, patch)
            assert not universe.failures
    finally:
        universe.close()


def _controllable_node(plan, node_id, config, on_fatal_error, env):
    network = WatchedNetwork()
    network.names = env.network.names
    return Node(plan, node_id, config, on_fatal_error, replace(env, clock=AdjustableClock(env.clock), network=network))


class World:
    """A cluster in which each node begins with one role.

    Attributes:
        controller: The ID of the first active controller.
        leader: The broker that leads `orders` and is the coordinator.
        contacted: The first bootstrap server.
        nodes: Each node's components, as the control port sees them.
        notes: The notes for pytest's summary.
    """

    def __init__(self, universe, brokers, patch):
        self.universe, self.env, self.notes = universe, universe.host("world").env(), []
        self._on_moment, self._ends, self._appends, self._request = None, {}, 0, ""
        self._resumes_at = 0
        self._install(patch)
        simulated = SimulatedCluster(universe, brokers=brokers, properties=PROPERTIES)
        universe.run(simulated.start())
        self.hosts = {number: each.host for number, each in simulated.nodes.items()}
        self.nodes = {number: each.node._create_control_node() for number, each in simulated.nodes.items()}
        self.controller = self.nodes[1].raft.leader_id
        self.contacted, self.leader = sorted(self.nodes.keys() - {self.controller}) or (1, 1)
        self.cluster = Cluster(brokers)
        self.cluster.start = self.cluster.resume
        for number in (self.contacted, self.controller, self.leader):
            self.cluster.brokers[number] = self._handle(number)
        self.kafka, self.servers = self.cluster.kafka, self.cluster.bootstrap_servers
        self.client = connection_of(self.kafka).client
        self._port = ClusterEndpoints(list(self.cluster.brokers.values()), None)
        self.create("orders")
        self.kafka.produce("orders", "tea")

    def _install(self, patch):
        patch.setattr("blumfeld.testing.simulation.cluster.Node", _controllable_node)
        patch.setattr("blumfeld.testing.simulation.universe.capture_logs", lambda *_: nullcontext())  # it is slow
        patch.setattr(Env, "real", lambda: self.env)
        thread = SimpleNamespace(run=self.run, close=lambda: None)
        patch.setattr("blumfeld.testing.kafka.ClientThread", lambda *_: thread)
        patch.setattr("blumfeld.testing.kafka.wall_time", self.env.clock.time)
        patch.setattr(Control, "_sent", lambda control, verb, arguments: self._sent(control, verb, arguments))
        patch.setattr("blumfeld.cli.common.control_options._find_control_ports", lambda *_, **__: self.controls())
        for module in (polling, records, snapshots):
            patch.setattr(module, "real_time", self.env.clock)
            patch.setattr(module, "sleep", lambda seconds: self.sleep(max(seconds, MIN_POLL_S)))
        use_fresh_owners(patch, self.env.clock.time)
        patch.setattr(notices, "note_takers", [lambda text, key: self.notes.append(text)])
        patch.setattr(names, "collectors", {})
        patch.setattr(undo, "_pending", {})
        patch.setattr(request_faults, "_unchecked", [])
        write = ClientConnection.write_request

        def write_request(connection, request, version):
            if self.universe.current.host.name == "world":
                self._on_request(type(request).KEY.title)
            return write(connection, request, version)

        patch.setattr(ClientConnection, "write_request", write_request)

    def _handle(self, number):
        host = self.hosts[number]
        ready = Ready("", (ReadyBroker(number, 0, host.address, PORT),), control={str(number): str(number)})
        process = SimpleNamespace(is_running=True, suspend=host.pause, resume=host.resume)
        process.poll_ready = process.wait_ready = lambda *_: ready
        handle = BrokerHandle(number, process)
        handle._ready, handle._control = ready.brokers[0], str(number)
        return handle

    # --- Making calls ---

    def run(self, coroutine, progress=None):
        try:
            return self.universe.run(coroutine, limit_s=CALL_LIMIT_S)
        except NodeConnectionError as error:
            raise NoBroker(str(error)) from error

    def sleep(self, seconds):
        self.universe.run(asyncio.sleep(seconds))

    def controls(self):
        return {number: broker.control for number, broker in self.cluster.brokers.items()}

    def post(self, endpoint, /, **arguments):
        """Call the cluster's control port."""
        return self._port.call(endpoint, {}, arguments)

    def command(self, line):
        """Run a command or a Kafka tool, and return its output. The line can name a role, as in `{leader}`."""
        result = Outage.run(self, line.format_map(vars(self)))
        if result.code:
            raise CommandFailed(result.err or result.out)
        return result.out

    def create(self, name, *replicas):
        """Create a topic with one partition, which `leader` leads by default."""
        replicas = list(dict.fromkeys(replicas or (self.leader, self.contacted, self.controller)))
        topic = CreateTopicsRequest.Topic
        placed = [topic.Assignment(partition_index=0, broker_ids=replicas)]
        new = topic(name=name, num_partitions=-1, replication_factor=-1, assignments=placed, configs=[])
        check(self.run(self.client.any_broker(CreateTopicsRequest(topics=[new]))).topics[0].error_code, name)

    def _sent(self, control, verb, arguments):
        number = int(control.url)

        async def handle():
            try:
                return await maybe_await(find_endpoint(verb)(self.nodes[number], **arguments))
            except BadRequest as error:
                return error

        async def respond():
            async with asyncio.timeout(control.timeout_s):
                return await handling

        def read_response():
            try:
                response = self.universe.run(respond())
            except TimeoutError as error:
                raise no_response(f"broker {number}", error) from error
            if isinstance(response, BadRequest):
                raise ControlError(str(response))
            return json.loads(json.dumps(response))

        self._on_request(f"{verb} to {number}")
        if self.hosts[number].loop is None:
            raise no_response(f"broker {number}", ConnectionRefusedError())
        handling = self.hosts[number].run(handle())
        return nullcontext(read_response)

    # --- Stalls ---

    def stall(self, numbers, seconds):
        """Pause nodes now, and let them continue by themselves."""
        self._resumes_at = self.universe.now + seconds
        for number in numbers:
            self.hosts[number].pause()
            self.universe.at(self._resumes_at, self.hosts[number].resume)

    def wait_until_heartbeats_are_due(self):
        """Sleep until a stall of 8 seconds outlasts a broker's session."""
        sessions = self.nodes[self.controller].controller._term.sessions
        while sessions.next_deadline() - self.universe.now > SESSION_LEFT_S:
            self.sleep(0.1)

    def outlast_stall(self, seconds):
        """Sleep until `seconds` after the end of the stall."""
        self.sleep(max(self._resumes_at - self.universe.now, 0) + seconds)

    @contextmanager
    def at_each_moment(self, callback):
        """Call `callback` with a name before each request of the caller, and after the first appends that follow it."""
        self._on_moment, self._appends = callback, APPENDS_PER_REQUEST
        for number, host in self.hosts.items():
            host.after_turn = lambda number=number: self._after_turn(number)
        try:
            yield
        finally:
            self._on_moment = None
            for host in self.hosts.values():
                host.after_turn = None

    def _on_request(self, name):
        if self._on_moment:
            self._request, self._appends = name, 0
            self._ends = {number: self._log_ends(number) for number in self.nodes}
            self._on_moment(name)

    def _after_turn(self, number):
        if self._appends < APPENDS_PER_REQUEST and (ends := self._log_ends(number)) != self._ends[number]:
            self._ends[number] = ends
            self._appends += 1
            self._on_moment(f"append {self._appends} of {self._request}")

    def _log_ends(self, number):
        node = self.nodes[number]
        return node.raft.log_end_offset, sum(log.log_end_offset for log in node.logs.logs())

    # --- Reading the state ---

    def values(self, topic="orders", **options):
        return [record.value.decode() for record in self.kafka.consume(topic, **options)]

    def contents(self):
        return {topic: self.values(topic) for topic in self.kafka.topics()}

    def agreed(self, read):
        """Return the result of `read(node)`, which must be the same on all nodes."""
        first, *others = (read(node) for node in self.nodes.values())
        assert all(other == first for other in others), f"the nodes disagree: {[first, *others]}"
        return first
