"""Preferred read replica selection, following Apache Kafka's RackAwareReplicaSelector."""

from __future__ import annotations

import pytest

from blumfeld.cluster.replica.replica_selector import NO_PREFERRED_REPLICA, select_replica_in_rack
from tests.cluster.fake_cluster import FakeCluster

RACKS = {1: "north", 2: "south", 3: "south", 4: "west"}


@pytest.fixture
def world() -> FakeCluster:
    """A partition with ten records, led by broker 1 and followed by the others; all are in sync."""
    world = FakeCluster(4)
    for node_id, rack in RACKS.items():
        world.register(node_id, rack=rack)
    world.create_topic([1, 2, 3, 4])
    for number in range(10):
        world[1].produce(str(number))
    world.replicate()
    return world


def chosen(world: FakeCluster, rack: str, offset: int = 5, *, listener: str = "PLAINTEXT", at: int = 1) -> int:
    return select_replica_in_rack(world[at].partition(), offset, rack, listener)


def test_replica_in_the_clients_rack_is_selected(world: FakeCluster) -> None:
    assert chosen(world, "west") == 4
    assert chosen(world, "south") == 3, "the higher ID wins a tie, as in Apache Kafka"
    assert [chosen(world, rack) for rack in ("north", "", "elsewhere")] == [NO_PREFERRED_REPLICA] * 3
    assert chosen(world, "west", listener="INTERNAL") == NO_PREFERRED_REPLICA, "the replica has no such listener"
    assert chosen(world, "west", at=2) == NO_PREFERRED_REPLICA, "followers do not redirect"


def test_only_in_sync_replicas_that_have_the_offset_are_selected(world: FakeCluster) -> None:
    world[1].produce("new")
    world[2].fetch(world[1], times=2)
    assert chosen(world, "south", 11) == 2, "broker 3 has not fetched this offset"
    assert chosen(world, "west", 11) == NO_PREFERRED_REPLICA
    assert chosen(world, "west", 10) == 4
    world.elect(1, [1, 2])
    world.replicate()
    world.change(isr=[1, 2])
    assert (chosen(world, "south"), chosen(world, "west")) == (2, NO_PREFERRED_REPLICA), "out of sync"
    world.fence(2)
    assert chosen(world, "south") == NO_PREFERRED_REPLICA


def test_leader_serves_its_own_rack_although_a_follower_shares_it(world: FakeCluster) -> None:
    world.elect(2, [1, 2, 3, 4])
    world.replicate()
    assert chosen(world, "west", at=2) == 4
    assert chosen(world, "south", at=2) == NO_PREFERRED_REPLICA
