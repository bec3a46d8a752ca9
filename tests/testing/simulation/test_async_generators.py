"""Tests that the simulation closes an abandoned asynchronous generator as asyncio does."""

import asyncio
import sys
from contextlib import closing

import pytest

from blumfeld.testing.simulation import Universe
from blumfeld.testing.simulation.service import GENERATOR_CLEANUP_S, Service


async def orders(steps, depth):
    try:
        if depth > 1:
            async for order in orders(steps, depth - 1):
                yield order
        yield "tea"
    finally:
        steps.append("closing")
        await asyncio.sleep(1)
        steps.append("closed")


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize("way", ["break", "return", "raise", "stop", "kill"])
def test_the_cleanup_finishes_unless_the_service_is_killed(way, depth):
    steps = []

    async def kitchen():
        async for _ in orders(steps, depth):
            if way == "break":
                break
            if way == "return":
                return
            if way == "raise":
                raise ValueError
            await asyncio.sleep(100)
        await asyncio.sleep(100)

    async def test():
        service = Service(universe.host("kitchen"), kitchen, None, lambda _: None)
        service.start()
        await asyncio.sleep(1)
        if way == "stop":
            await service.stop()
        if way == "kill":
            service.kill()
        await asyncio.sleep(5)
        assert service.is_up == (way == "break")

    with closing(Universe(0)) as universe:
        universe.run(test())
        assert steps == ([] if way == "kill" else ["closing"] * depth + ["closed"] * depth)
        assert universe.failures == []


def test_a_service_exits_although_another_task_keeps_abandoning_generators():
    async def poll():
        while True:
            await anext(orders([], 1))
            await asyncio.sleep(0.5)

    async def kitchen():
        await asyncio.wait([asyncio.create_task(poll())], timeout=1)

    with closing(Universe(0)) as universe:
        service = Service(universe.host("kitchen"), kitchen, None, pytest.fail)
        service.start()
        universe.run(asyncio.sleep(GENERATOR_CLEANUP_S + 2))
        assert not service.is_up


def test_a_generator_that_the_last_statement_abandons_is_closed_and_the_callers_hooks_return():
    steps, hooks = [], sys.get_asyncgen_hooks()

    async def test():
        await anext(orders(steps, 1))

    with closing(Universe(0)) as universe:
        universe.run(test())
        assert sys.get_asyncgen_hooks() == hooks
    assert steps == ["closing"]
    assert sys.get_asyncgen_hooks() == hooks


@pytest.mark.parametrize("depth", [1, 2])
async def test_a_generator_that_outlives_the_simulation_is_closed_when_it_is_dropped(depth):
    steps, hooks, caller = [], sys.get_asyncgen_hooks(), asyncio.current_task()
    fixture = [orders(steps, depth)]

    async def test():
        await anext(fixture[0])

    with closing(Universe(0)) as universe:
        universe.run(test())
    assert steps == []

    fixture.clear()
    assert steps == ["closing"] * depth
    assert sys.get_asyncgen_hooks() == hooks
    assert asyncio.current_task() is caller
