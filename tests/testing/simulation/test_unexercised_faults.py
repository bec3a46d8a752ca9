"""Tests the notes about simulated faults that tested nothing, and their absence after a real fault."""

import asyncio

import pytest

from blumfeld.testing.helpers import notices
from blumfeld.testing.simulation import Universe, simulated
from blumfeld.testing.simulation.world import FAULT_KINDS

OFTEN = {"every_s": 1, "for_s": 0.5}


@pytest.fixture
def notes(monkeypatch):
    taken = []
    monkeypatch.setattr(notices, "test_note_takers", [taken.append])
    return taken


@simulated(brokers=1)
async def simulate(inject, world):
    inject(world, world.start("anna", asyncio.sleep, 100))
    await asyncio.sleep(2)
    world.stop_faults()


def pause_a_dead_service(world, anna):
    anna.kill()
    world.inject_faults(anna, how=["pause"], **OFTEN)


def kill_a_broker_that_is_starting(world, anna):
    world.inject_faults(every_s=0.0002, for_s=0.0001, how=["kill"])


MISTAKES = {
    "name": (lambda world, anna: world.inject_faults("anna", **OFTEN), "has the type str"),
    "list": (lambda world, anna: world.inject_faults([anna], **OFTEN), "has the type list"),
    "no-kinds": (lambda world, anna: world.inject_faults(anna, how=[], **OFTEN), "`how` is empty"),
    "set-of-kinds": (lambda world, anna: world.inject_faults(anna, how={"kill"}, **OFTEN), "is not a list"),
    "short-test": (lambda world, anna: world.inject_faults(anna), "before the first fault"),
    "dead-target": (pause_a_dead_service, "was down each time"),
    "dies-later": (kill_a_broker_that_is_starting, "died after 1 fault(s), because it raised AssertionError"),
    "cut-by-id": (lambda world, anna: world.universe.network.cut("anna", 1), "the host 1 was cut"),
    "cut-by-object": (lambda world, anna: world.universe.network.cut(anna, "kafka-1"), "the host <Service>"),
    "slow-misspelled": (lambda world, anna: world.universe.network.slow("ana", "kafka-1", 1), "the host 'ana'"),
}


@pytest.mark.slow
@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_fault_that_tested_nothing_is_noted(notes, mistake):
    inject, cause = MISTAKES[mistake]
    simulate(inject)
    (note,) = notes
    assert note.startswith("not exercised")
    assert cause in note


@pytest.mark.slow
@pytest.mark.parametrize("kind", FAULT_KINDS)
def test_an_injected_fault_is_not_noted(notes, kind):
    simulate(lambda world, anna: world.inject_faults(*world.services.values(), how=[kind], **OFTEN))
    assert notes == []


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize(
    ("steps", "note_count"),
    [
        ("", 0),
        ("cut", 1),
        ("run cut", 0),
        ("cut run", 0),
        ("run cut kill cut", 0),
        ("run kill cut", 1),
        ("cut heal run", 1),
        ("run kill cut heal run", 1),
        ("cut heal run cut", 0),
        ("run cut heal kill cut", 0),
    ],
)
def test_a_cut_needs_a_process_on_its_host(notes, steps, note_count):
    universe = Universe(0)
    host = universe.host("anna")
    actions = {
        "run": host.ensure_process,
        "kill": host.kill,
        "heal": universe.network.heal,
        "cut": lambda: universe.network.cut("world", "anna"),
    }
    for step in steps.split():
        actions[step]()
        universe.run(asyncio.sleep(1))
    universe.close()
    universe.close()
    assert len(notes) == note_count
