"""Leader and follower replication throttles limit the rate of out-of-sync replicas."""

from __future__ import annotations

import pytest

from blumfeld.cluster.replica.replication_throttle import build_throttles
from blumfeld.config.kafka_config import Config
from blumfeld.protocol.messages.metadata_log import ConfigRecord
from tests.cluster.fake_cluster import TOPIC, FakeCluster

TOPICS, BROKERS = 2, 4


@pytest.fixture(params=["leader", "follower"])
def world(request: pytest.FixtureRequest) -> FakeCluster:
    """Broker 2 is an out-of-sync follower of broker 1. One of them is throttled to 1,000 bytes per second."""
    world = FakeCluster(2)
    world.create_topic([1, 2])
    world.change(isr=[1])
    slow = 1 if request.param == "leader" else 2
    configs = {(TOPICS, TOPIC, "replicas"): f"7:1, 0:{slow}", (BROKERS, str(slow), "rate"): "1000"}
    for (kind, name, what), value in configs.items():
        config = f"{request.param}.replication.throttled.{what}"
        world.commit(ConfigRecord(resource_type=kind, resource_name=name, name=config, value=value))
    sending, fetching = build_throttles(slow, Config(), world.image)
    assert (sending is None, fetching is None) == (slow == 2, slow == 1)
    world[1].replicas.throttle = sending
    replication = world[2].replication(1)
    replication._options.throttle = fetching
    replication._session._max_bytes = 1  # one batch per fetch
    return world


def produce(world: FakeCluster, count: int) -> None:
    for _ in range(count):
        world[1].produce("x" * 2000)


def test_out_of_sync_replica_is_throttled(world: FakeCluster) -> None:
    produce(world, 3)
    ends = []
    for _ in range(12):
        world.replicate()
        ends.append(world[2].partition().log_end_offset)
        world.clock.advance(0.5)
    assert ends[:2] == [1, 1]
    assert ends == sorted(ends)
    assert ends[-1] == 3


def test_in_sync_replica_is_never_throttled(world: FakeCluster) -> None:
    world.replicate()
    world.change(isr=[1, 2])
    for end in range(1, 6):
        produce(world, 1)
        world.replicate()
        assert world[2].partition().log_end_offset == end


@pytest.mark.parametrize("world", ["follower"], indirect=True)
def test_removed_throttle_stops_delaying_the_follower_within_a_second(world: FakeCluster) -> None:
    for _ in range(2):
        world[1].produce("x" * 10_000)
    world.replicate()
    assert world[2].partition().log_end_offset == 1
    world[2].replication(1)._options.throttle = None
    world.clock.advance(1)
    world.replicate()
    assert world[2].partition().log_end_offset == 2
