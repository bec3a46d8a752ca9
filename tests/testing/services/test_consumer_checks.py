"""A consumer that ends before its process fails the test, and one that outlives it gets a note."""

from functools import partial
from itertools import product

import pytest

from blumfeld.testing.helpers.owners import owners
from tests.testing.services.fakes import Process, failure_of, fake_world

ACTIONS = {
    "pause": lambda process, group: process.connection.fetch([]),
    "leave": lambda process, group: process.world.broker.assign({}, state="Empty"),
    "disconnect": lambda process, group: process.disconnect(),
    "idle": lambda process, group: process.world.broker.connect(process),
    "test reads": lambda process, group: process.consume("audit", "test"),
    "return": Process.consume,
    "read briefly": lambda process, group: (process.consume(None), process.disconnect()),
    "quit": lambda process, group: process.exit(0),
    "crash": lambda process, group: process.exit(3),
}


def verdict_after(world, body, quiet_s=1):
    return failure_of(world.test(quiet_s)(body))


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize("then", ["idle", "test reads", "return", "read briefly", "quit", "crash"])
def test_a_program_without_a_consumer_has_five_seconds_to_read_or_exit(then):
    for case in product(["shop", None], ["pause", "leave", "disconnect"], [1, 5, 5.25]):
        group, first, delay_s = case
        with fake_world() as world:
            world.on_launch = partial(Process.consume, group=group)
            world.run("orders")
            world.after(1 + delay_s, partial(ACTIONS[then], world.process, group))
            failure = verdict_after(world, partial(ACTIONS[first], world.process, group))
            if first == "pause" or (first == "leave" and not group):
                assert (failure, world.now_s) == ("", 1), case
            elif then in ("idle", "test reads") or delay_s > 5:
                assert failure.startswith("`shop` kept running, but stopped reading orders"), case
                assert (world.now_s, world.process.exit_code) == (6, 7), case
            else:
                assert failure == "`shop` exited with code 3. It printed nothing" * (then == "crash"), case
                assert world.now_s == 1 + delay_s, case
            assert not world.notes


@pytest.mark.parametrize("group", ["shop", "renamed", None])
def test_a_consumer_may_be_replaced(group):
    with fake_world() as world:
        world.on_launch = partial(Process.consume, group=group and "shop")
        world.run("orders")
        assert not verdict_after(world, lambda: (world.process.disconnect(), world.process.consume(group)))
        assert (world.now_s, world.notes) == (1, [])


def test_the_loss_of_one_of_two_groups_gets_a_note():
    with fake_world() as world:
        world.on_launch = lambda process: (process.consume(), process.consume("audit"))
        world.run("orders")
        assert not verdict_after(world, world.process.connection.close)
        assert world.notes == ["`shop` has left its group audit, so one of its consumers may be dead."]


def test_a_disruption_excuses_a_consumer_until_a_test_begins_with_it():
    with fake_world() as world:
        world.run("orders")
        with world.test(1):
            owners.disruptions += 1
            world.process.disconnect()
        assert not world.notes
        assert not verdict_after(world, lambda: None)
        assert "has no consumer after an earlier fault" in world.notes.pop()
        assert (verdict_after(world, world.process.consume), world.notes) == ("", [])
        world.broker.is_faulty = True
        assert not verdict_after(world, world.process.disconnect)
        world.broker.is_faulty = False
        assert "quiet=0" in verdict_after(world, lambda: None)


def test_without_the_option_a_test_makes_no_control_request():
    with fake_world() as world:
        world.run("orders")
        world.broker.calls.clear()
        owners.disruptions += 1
        assert not verdict_after(world, world.process.disconnect, None)
        assert not world.broker.calls


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize("then", ["start", "__exit__"])
@pytest.mark.parametrize("role", ["fetcher", "member", "producer"])
def test_a_consumer_outside_the_processes_has_five_seconds_to_disconnect(then, role):
    def launch(reader, holder, process):
        process.consume(holder=reader)
        process.world.broker.connect(holder, [0] * (role == "fetcher"), role == "member" and "shop")

    for case in product(["container", None], ["container", "test"], [0, 2, 5, 9]):
        reader, holder, delay_s = case
        with fake_world() as world, world.test():
            world.on_launch = partial(launch, reader, holder)
            service = world.run("orders")
            world.after(delay_s, world.broker.connections[-1].close)
            service.stop()
            world.process.connection.close()
            assert world.now_s == 0
            getattr(service, then)()
            late_s = delay_s if reader == holder == "container" and role != "producer" else 0
            assert world.now_s == min(late_s, 5), case
            assert ["docker kill" in each for each in world.notes] == [True] * (late_s > 5), case
            assert world.broker.removals == 1 + (0 < late_s <= 5) + (then == "start"), case
