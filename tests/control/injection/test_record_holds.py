"""A broker holds back the first records of a starting program, and of no other client."""

import pytest

from blumfeld.control import client_activity
from blumfeld.control.client import ControlError
from blumfeld.control.injection.record_holds import LEASE_S
from tests.helpers.tracked_cluster import tracked_cluster


def hold(world, name="first", mark=None, exempt=(), topic="orders"):
    mark = mark or client_activity.start_tracking(world.controls)
    client_activity.hold_first_records(world.controls, name, [topic], mark, exempt)
    return mark


def fetching(world, client=None, offset=0):
    client = client or world.connect()
    client.start_fetch(offset)
    world.pause(1)
    return client


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("is_waiting", [False, True])
def test_records_are_held_until_every_hold_is_released(is_waiting):
    with tracked_cluster() as world:
        world.kafka.produce("orders", "tea")
        hold(world, "first")
        hold(world, "second")
        client = fetching(world, offset=0 if is_waiting else 1)
        world.kafka.produce("orders", "coffee")
        world.pause(1)
        assert ["orders" in each.receiving_s for each in client_activity.connections(world.controls)] == [True]
        for name in "first", "second":
            assert not client.has_response
            client_activity.release_first_records(world.controls, name)
            world.pause(1)
        assert client.has_response


@pytest.mark.slow
def test_other_clients_and_topics_are_not_held():
    with tracked_cluster() as world:
        world.kafka.produce("orders", "tea")
        world.kafka.topic("other")
        earlier = world.connect()
        mark = hold(world)
        assert fetching(world, earlier).has_response
        assert [record.value for record in world.kafka.consume("orders")] == [b"tea"]
        program, later = fetching(world), fetching(world, world.connect("later"))
        exempt = [each.id for each in client_activity.connections(world.controls) if each.client_id == "later"]
        hold(world, mark=mark, exempt=exempt)
        world.pause(1)
        assert (program.has_response, later.has_response) == (False, True)
        hold(world, mark=mark, topic="other")
        world.pause(1)
        assert program.has_response


@pytest.mark.slow
def test_a_hold_expires_unless_it_is_renewed():
    with tracked_cluster() as world:
        world.kafka.produce("orders", "tea")
        mark, client = hold(world), fetching(world)
        for _ in range(3):
            hold(world, mark=mark)
            world.pause(LEASE_S - 1)
            assert not client.has_response
        world.pause(2)
        assert client.has_response


@pytest.mark.slow
def test_a_hold_does_not_delay_or_survive_a_restart():
    with tracked_cluster() as world:
        world.kafka.produce("orders", "tea")
        hold(world)
        fetching(world)
        began_s = world.env.clock.monotonic()
        world.restart()
        assert fetching(world).has_response
        assert world.env.clock.monotonic() - began_s < LEASE_S - 2


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments", [{"topics": [1]}, {"topics": ["orders"]}, {"topics": ["orders"], "after": {"a": "b"}}, {"exempt": [1]}]
)
def test_wrong_arguments_are_rejected(arguments):
    with tracked_cluster() as world, pytest.raises(ControlError, match="clients/"):
        world.controls[0].call("clients/hold", hold_id="first", **arguments)
