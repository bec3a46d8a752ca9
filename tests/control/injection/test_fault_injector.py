"""Tests how long the delays and throttles of a removed fault last."""

import pytest

from blumfeld.protocol.keys import ApiKey
from tests.helpers.tracked_cluster import tracked_cluster

EFFECTS = [{"delay": 5}, {"throttle": 5}, {"delay": 5, "throttle": 5}]


@pytest.fixture
def world():
    with tracked_cluster() as world:
        yield world


def held_client(world, name, effect):
    """Return a client whose request waits because of a fault that has been removed."""
    client = world.connect(name)
    world.controls[0].call("faults/add", id=name, client_id=name, **effect)
    if "delay" not in effect:
        client.send(ApiKey.METADATA, {})
    client.start(ApiKey.METADATA, {})
    world.controls[0].call("faults/remove", id=name)
    return client


@pytest.mark.parametrize("effect", EFFECTS, ids=str)
def test_only_the_released_fault_ends_its_waits_early(world, effect):
    [control] = world.controls
    released, other = held_client(world, "released", effect), held_client(world, "other", effect)
    assert control.call("faults/release", id="released") == 1
    world.pause(0.1)
    assert released.has_response
    released.start(ApiKey.METADATA, {})
    assert released.has_response
    assert not other.has_response
    world.pause(11)
    assert other.has_response
    assert control.call("faults/release", id="other") == 0


@pytest.mark.slow
def test_a_waiting_fetch_is_not_throttled_after_the_release(world):
    [control], client = world.controls, world.connect()
    control.call("faults/add", id="slow", throttle=60)
    client.start_fetch(0)
    control.call("faults/release", id="slow")
    world.kafka.produce("orders", "tea")
    world.pause(0.1)
    assert client.has_response
    client.start(ApiKey.METADATA, {})
    assert client.has_response


@pytest.mark.slow
def test_only_the_oldest_matching_fault_fires(world):
    [control] = world.controls
    control.call("faults/add", throttle=1, times=1)
    control.call("faults/add", throttle=2)
    client = world.connect()
    assert client.send(ApiKey.METADATA, {}).throttle_time_ms == 1000
    assert client.send(ApiKey.METADATA, {}).throttle_time_ms == 2000
