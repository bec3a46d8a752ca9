"""A new client's first request outlasts a stalled broker, but fails at once if no broker listens."""

import asyncio
from contextlib import nullcontext

import pytest

from blumfeld.client.errors import NoBroker
from blumfeld.testing.simulation import SimulatedCluster, Universe
from tests.helpers.outages import Outage
from tests.helpers.simulated_kafka import SimulatedKafka

BROKER, CLOSED_PORT = "kafka-1:9092", "kafka-1:1"


class OneBroker(Outage):
    def __init__(self, universe):
        self.universe, self.env = universe, universe.host("world").env()
        universe.run(SimulatedCluster(universe).start())

    def stall(self, seconds):
        host = self.universe.host("kafka-1")
        host.pause()
        self._later(seconds, host.resume)

    def disconnect(self, seconds):
        self.universe.network.cut("world", "kafka-1")
        self._later(seconds, self.universe.network.heal)

    def _later(self, seconds, action):
        async def schedule():
            asyncio.get_running_loop().call_later(seconds, action)

        self.universe.run(schedule())


def command_succeeds(broker, servers):
    return not broker.run("topics", servers=servers).code


def fixture_succeeds(broker, servers):
    try:
        return SimulatedKafka(broker.universe, servers).topics() == []
    except NoBroker:
        return False


each_caller = pytest.mark.parametrize("succeeds", [command_succeeds, fixture_succeeds])


@pytest.fixture
def broker():
    universe = Universe(0)
    universe.library.applied = nullcontext
    yield OneBroker(universe)
    universe.close()


@pytest.mark.quick_sample(one_in=9)
@each_caller
@pytest.mark.parametrize("servers", [BROKER, f"{BROKER},{CLOSED_PORT}", f"{CLOSED_PORT},{BROKER}"])
@pytest.mark.parametrize("fault", [OneBroker.stall, OneBroker.disconnect])
def test_timeout_is_retried(broker, succeeds, fault, servers):
    fault(broker, 8)
    assert succeeds(broker, servers)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["acls", "features", "quorum", "schemas list"])
def test_other_commands_retry_only_a_timeout(broker, command):
    healthy = broker.run(command, servers=BROKER)
    broker.stall(8)
    stalled = broker.run(command, servers=BROKER)
    assert stalled.code == healthy.code
    assert stalled.err == healthy.err
    assert broker.run(command, servers=CLOSED_PORT).seconds < 1


@each_caller
def test_retries_end(broker, succeeds):
    broker.stall(100)
    assert not succeeds(broker, BROKER)


@pytest.mark.quick_sample(one_in=4)
@each_caller
@pytest.mark.parametrize("servers", [CLOSED_PORT, "unknown-host:9092"])
def test_wrong_address_is_not_retried(broker, succeeds, servers):
    started = broker.universe.now
    assert not succeeds(broker, servers)
    assert broker.universe.now - started < 1
