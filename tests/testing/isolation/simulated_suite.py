"""Run the steps of `Isolation` around tests on a simulated cluster, in the order of the pytest plugin."""

import struct
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.producing import Producer
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.client import ControlError
from blumfeld.control.node import BadRequest
from blumfeld.control.routes import find_endpoint
from blumfeld.env.clock import AdjustableClock
from blumfeld.launch.cluster_control import snapshots
from blumfeld.node.server import Node
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.testing import Kafka
from blumfeld.testing.helpers import names, notices
from blumfeld.testing.helpers.owners import Kind, Owner, owners
from blumfeld.testing.isolation import MODES, RECORDS
from blumfeld.testing.isolation.cluster_isolation import Isolation
from blumfeld.testing.isolation.mode import Circumstances
from blumfeld.testing.kafka import attach
from blumfeld.testing.restarts import RecordLoss
from tests.helpers.simulated_broker import SimulatedBroker
from tests.helpers.simulated_kafka import SimulatedKafka
from tests.helpers.tracked_cluster import JOIN, SimulatedControl, tracked_cluster
from tests.testing.fresh_owners import use_fresh_owners

STEP_S = 0.01
"""The simulated time between two steps, so that no two of them share a millisecond."""
NOTIFICATION_WAIT_S = 0.5
"""How long a broker expects the heartbeat of an evicted member. The real time would only add polls."""


@contextmanager
def simulated_suite(brokers=1):
    """Yield a `Suite` whose cluster has the empty topic `orders`. The tests' periods are in simulated time."""
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setattr("blumfeld.testing.simulation.cluster.Node", _node_with_adjustable_clock)
        # Nothing here reads the event log, and changing the log levels at every request is slow.
        patch.setattr("blumfeld.testing.simulation.universe.capture_logs", lambda *_: nullcontext())
        suite = Suite(stack.enter_context(tracked_cluster(brokers)))
        patch.setattr("blumfeld.testing.kafka.wall_time", lambda: suite.now_ms() / 1000)
        use_fresh_owners(patch, lambda: suite.now_ms() / 1000)
        patch.setattr(notices, "note_takers", [lambda text, key: suite.notes.append((key, text))])
        patch.setattr("blumfeld.control.endpoints.evictions.CLASSIC_WAIT_S", NOTIFICATION_WAIT_S)
        patch.setattr(names, "collectors", {})
        yield suite


def _node_with_adjustable_clock(plan, node_id, config, on_fatal_error, env):
    return Node(plan, node_id, config, on_fatal_error, replace(env, clock=AdjustableClock(env.clock)))


class _Client(SimulatedKafka):
    _now_ms = Kafka._now_ms

    def _connect(self):
        self._env = self.universe.host("world").env()
        self._cluster = ClusterClient(self._env, self.bootstrap_servers, timeout_s=60, client_id="blumfeld-testing")
        self._producer = Producer(self._cluster)

    def with_timeout(self, *, timeout_s):
        return nullcontext(self)


class _Control(SimulatedControl):
    def call(self, verb, /, **arguments):
        async def handle():
            return await maybe_await(find_endpoint(verb)(self._node, **arguments))

        try:
            return self._broker.run(handle())
        except BadRequest as error:
            raise ControlError(str(error)) from error

    send = call


class Suite:
    """The `Cluster` of a test suite.

    Attributes:
        kafka: The client of the tests.
        raw: A client that does not know about the isolation.
        notes: The key and text of each note for the summary.
    """

    def __init__(self, world):
        self.world, self.bootstrap_servers, self.notes = world, world.cluster.bootstrap_servers, []
        self.brokers = {
            number: SimpleNamespace(id=number, is_running=True, is_paused=False, control=_Control(node))
            for number, node in world.cluster.nodes.items()
        }
        self.state = world.state()
        self.state.brokers, self.state.logs_requests = self.brokers, False
        self.kafka, self.raw = (_Client(world.universe, self.bootstrap_servers) for _ in range(2))
        attach(self.kafka, self, self.state)
        self._loss = RecordLoss(lambda: None, is_in_memory=False, is_enabled=True)
        self.recreate = lambda: pytest.fail("the reset failed")
        self.isolation = Isolation(self, self.state, self._loss, lambda: self.recreate())
        self._has_tests = False

    def stop(self):
        """Make the brokers count as stopped until `start`. They keep their data, but `start` warns of its loss."""
        for broker in self.brokers.values():
            broker.is_running = False

    def start(self):
        if not self.state.is_serving:
            self._loss.warn(reseeds=False)
        for broker in self.brokers.values():
            broker.is_running = True

    def snapshot(self, name="snapshot"):
        snapshots.save(self.state.controls(), name)

    def restore(self, name="snapshot"):
        snapshots.restore(self.state.controls(), name)
        self.isolation.on_restored()

    def restart(self, number):
        node = self.world.cluster.nodes[number]
        self.world.universe.run(node.stop())
        self.world.universe.run(maybe_await(node.start()))
        self.brokers[number].control = _Control(node)
        self.isolation.on_restarted(self.brokers[number])
        self.world.pause(2)

    def now_ms(self):
        return self.world.env.clock.time_ms()

    @contextmanager
    def test(self, mode=RECORDS, *, wider_fixture=None, fixture=None, keeps_existing=False, is_open_to_all=False):
        """Run the block as one test.

        `wider_fixture` is called as the setup of a fixture that outlives the test, and `fixture` as that of a
        function-scoped fixture that comes before `kafka`.
        """
        steps = self.isolation.modes[mode]
        if self._has_tests:
            steps.prepare(Circumstances(follows_test=True))
        else:
            self.isolation.share(MODES)
        self._has_tests = True
        if wider_fixture:
            with self.wider_fixture():
                wider_fixture()
        self.world.pause(STEP_S)
        steps.begin_test()
        if fixture:
            fixture()
        steps.use(self.kafka, keeps_existing=keeps_existing)
        self.world.pause(STEP_S)
        yield self.kafka
        self.world.pause(STEP_S)
        steps.clean_up()
        steps.end_test(is_open_to_all=is_open_to_all)
        self.world.pause(STEP_S)

    @contextmanager
    def wider_fixture(self):
        """Run the block as the setup of a fixture that outlives the tests, and yield the owner of its topics."""
        with owners.running(Owner(Kind.FIXTURE)) as owner:
            self.isolation.begin_lasting()
            self.world.pause(STEP_S)
            yield owner
            self.world.pause(STEP_S)
            self.isolation.end_lasting()

    @contextmanager
    def period(self):
        """Yield a list that holds the period of the block afterwards, as `Circumstances` needs it."""
        periods_ms, start_ms = [], self.now_ms()
        self.world.pause(STEP_S)
        yield periods_ms
        self.world.pause(STEP_S)
        periods_ms.append((start_ms, self.now_ms()))
        self.world.pause(STEP_S)

    def report(self, mode=RECORDS):
        """Return the lines that a mode adds to the report of a failed test."""
        return [line for _, text in self.isolation.modes[mode].explain_failure() for line in text.splitlines()]

    def subscribe(self, topic="orders", group="shop"):
        """Join a group as its only member, and return a function that tells whether the member is still in it."""
        self.raw.committed(group)  # loads the coordinator
        client, name = self.world.connect(group), struct.pack(">h", len(topic)) + topic.encode()
        protocols = [{"name": "range", "metadata": struct.pack(">hi", 0, 1) + name + struct.pack(">i", -1)}]
        joined = client.send(ApiKey.JOIN_GROUP, JOIN | {"group_id": group, "protocols": protocols}, 2)
        member = {"group_id": group, "member_id": joined.member_id, "generation_id": joined.generation_id}
        assignment = struct.pack(">hi", 0, 1) + name + struct.pack(">iii", 1, 0, -1)
        assignments = [{"member_id": joined.member_id, "assignment": assignment}]
        client.send(ApiKey.SYNC_GROUP, member | {"assignments": assignments}, 2)
        return lambda: client.send(ApiKey.HEARTBEAT, member, 2).error_code != ErrorCode.UNKNOWN_MEMBER_ID

    def send(self, key, fields, *, broker=1, **options):
        """Send a request that must succeed."""
        target = SimulatedBroker(self.world.cluster.nodes[broker])
        return target.run(target.require(key, fields, **options))

    def commit(self, group, topic, partition, offset):
        self.kafka.committed(group)  # loads the coordinator
        topics = [{"name": topic, "partitions": [{"partition_index": partition, "committed_offset": offset}]}]
        self.send(ApiKey.OFFSET_COMMIT, {"group_id": group, "topics": topics}, version=8)

    def delete_records(self, topic, partition, offset):
        topics = [{"name": topic, "partitions": [{"partition_index": partition, "offset": offset}]}]
        self.send(ApiKey.DELETE_RECORDS, {"topics": topics}, broker=self.raw.leaders(topic)[partition])

    def partition(self, topic, broker=1):
        """Return a broker's replica of partition 0."""
        return SimulatedBroker(self.world.cluster.nodes[broker]).partition(topic)


def values(records):
    return [record.value.decode() for record in records]
