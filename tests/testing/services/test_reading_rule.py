"""The rule of `reads` agrees with a model that looks at one partition at a time."""

from itertools import product

import pytest

from blumfeld.testing.services.reading import Reading
from tests.testing.services.fakes import PARTITIONS, fake_world

SUBSETS = [(), (0,), (1,), (0, 1)]


def watch(broker, topics=("orders",)):
    return Reading(broker, topics, lambda: (broker.ports("program"), broker.ports("test")))


def is_ready(own, others, fetched, refetched, has_settled):
    def is_covered(index):
        if index in fetched or index in own:
            return index in fetched
        return index in refetched if index in others else bool(fetched) and has_settled

    return all(map(is_covered, PARTITIONS))


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("state", ["Stable", "PreparingRebalance", None])
def test_every_assignment_and_set_of_fetches(state):
    assignments = SUBSETS if state else [()]
    for case in product(assignments, assignments, SUBSETS, SUBSETS):
        own, others, fetched, refetched = case
        with fake_world() as world:
            broker, is_stable = world.broker, state != "PreparingRebalance"
            earlier = broker.connect("other", PARTITIONS, "shop")
            broker.assign({"earlier": PARTITIONS})
            reading = watch(broker)
            world.sleep(10)
            broker.connect("program", fetched, "shop")
            if state:
                broker.assign({"earlier": others, "new": own}, state=state)
            assert reading.is_complete() == (is_stable and is_ready(own, others, fetched, (), False)), case
            earlier.fetch(refetched)
            for pause_s, has_settled in (1.75, False), (0.25, True):
                world.sleep(pause_s)
                assert reading.is_complete() == (is_stable and is_ready(*case, has_settled)), case


@pytest.mark.parametrize("rebalances_again", [False, True])
def test_a_second_instance_waits_until_the_first_has_chosen_its_positions_again(rebalances_again):
    with fake_world() as world:
        world.run("orders")
        broker, first = world.broker, world.process.connection
        halves = {first.id: [0], "second": [1]}
        world.on_launch = lambda process: (broker.connect(process, [1], "shop"), broker.assign(halves))
        if rebalances_again:
            world.after(1, lambda: (first.fetch([0]), broker.assign(halves, state="PreparingRebalance")))
            world.after(2, lambda: broker.assign(halves))
        world.after(4, lambda: first.fetch([0]))
        world.run("orders")
        assert world.now_s == 4


@pytest.mark.parametrize("holder", ["test", "other program", "container", "same port"])
def test_a_connection_counts_unless_another_known_process_holds_it(holder):
    def launch(process):
        holders = {"other program": world.processes[0], "same port": process}
        connection = world.broker.connect(holders.get(holder, holder), PARTITIONS)
        if holder == "same port":
            world.broker.connect("test").port = connection.port
        world.after(3, process.consume)

    with fake_world() as world:
        world.run()
        world.on_launch = launch
        world.run("orders")
        assert world.now_s == (3 if holder in ("test", "other program") else 0)


def test_each_topic_needs_a_fetch_and_a_broker_that_responds():
    with fake_world() as world:
        reading = watch(world.broker, ["orders", "refunds"])
        connection = world.broker.connect("program", PARTITIONS)
        for _ in range(2):
            assert not reading.is_complete()
            world.sleep(10)
        connection.fetch(PARTITIONS, "refunds")
        for responds in False, True:
            world.broker.responds = responds
            assert reading.is_complete() == responds


def test_a_timeout_describes_what_the_program_did():
    with fake_world() as world:
        reading = watch(world.broker)
        connection = world.broker.connect("program", [], "shop")
        reading.is_complete()
        assert reading.describe() == "it connected, and fetched no topic"
        connection.fetch([0])
        connection.writes, connection.errors = ["invoices"], ["FETCH: OFFSET_OUT_OF_RANGE"]
        world.broker.assign({"new": PARTITIONS})
        reading.is_complete()
        assert reading.describe() == (
            "it connected, and fetched orders; it has no valid position in orders-1; it produced to invoices; "
            "its group shop is Stable with 1 member(s); it received the errors FETCH: OFFSET_OUT_OF_RANGE"
        )
