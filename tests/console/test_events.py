"""The page Brokers names a broker's failure first, and summarizes its partitions in one line."""

from types import SimpleNamespace

import pytest

from blumfeld.console import events
from blumfeld.console.events import summarize
from blumfeld.control.endpoints import changes
from blumfeld.testing.simulation import simulated
from tests.console.console_client import ConsoleClient

OFFLINE, ONLINE = ({"at_ms": 0, "broker": 2, "lives": lives} for lives in (False, True))


def change(topic, index, before, after):
    leader, isr = after
    what = {"at_ms": 0, "topic": topic, "partition": index, "leader": leader, "epoch": 1, "isr": isr}
    return {**what, "before": {"leader": before[0], "isr": before[1]}}


MOVED = [change("__consumer_offsets", index, (1 + index % 2, [1, 2]), (1, [1])) for index in range(50)]
MOVED += [change("orders", 0, (2, [2, 1]), (1, [1])), change("single", 0, (2, [2]), (-1, [2]))]
FAILURE = [
    "Broker 2 is offline.",
    (
        "52 partitions of broker 2 (single-0, orders-0, __consumer_offsets-0, …): 52 no longer in sync, 26 with a new "
        "leader, 1 without a leader."
    ),
]


def texts(history):
    return [event.text for event in summarize(history)]


@pytest.mark.parametrize("position", [0, 20, len(MOVED)])
def test_the_failure_comes_first_whenever_the_partitions_move(position):
    assert texts([*MOVED[:position], OFFLINE, *MOVED[position:]]) == FAILURE


def test_a_return_and_a_second_failure_are_separate_incidents():
    back = [ONLINE, change("orders", 0, (1, [1]), (1, [1, 2])), change("orders", 0, (1, [1, 2]), (2, [1, 2]))]
    returned = ["Broker 2 is online.", "1 partition of broker 2 (orders-0): 1 in sync, 1 with a new leader."]
    assert texts([OFFLINE, *MOVED, *back, OFFLINE, *MOVED]) == [*FAILURE, *returned, *FAILURE]


def test_a_failure_outlasts_the_changes_of_its_partitions(monkeypatch):
    assert events.MAX_CHANGES == changes.MAX_CHANGES
    for module in (events, changes):
        monkeypatch.setattr(module, "MAX_CHANGES", 10)
    member = SimpleNamespace(image=SimpleNamespace(epoch=1), env=SimpleNamespace(clock=SimpleNamespace(time_ms=int)))
    node = SimpleNamespace(member=member, add_publisher=lambda _: None, component=lambda _: recorder)
    recorder = changes.ChangeRecorder(node)
    monkeypatch.setattr(recorder, "_changes", lambda delta, _: [delta])
    for each in (OFFLINE, *MOVED):
        recorder(each, None)
    failure, partitions = texts(changes.list_changes(node))
    assert failure == "Broker 2 is offline."
    assert partitions.startswith("At least 10 partitions")


@pytest.mark.slow
@simulated(brokers=3)
async def test_the_page_of_an_offline_broker_says_so(world):
    await world.topic("orders", partitions=3)
    world.brokers[2].kill()
    async with ConsoleClient(world.bootstrap_servers, env=world.universe.host("console").env()) as console_client:
        page = await console_client.until("/brokers/2", lambda page: "Broker 2 is offline." in page.main)
        assert page.status == 200
