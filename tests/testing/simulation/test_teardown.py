"""Tests that the clients of a killed service do not warn, and that the clients which a service forgets still do."""

import asyncio
import gc
import sys
import warnings
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from blumfeld.testing.simulation import Universe, simulated
from tests.plugins import leaked_clients


def _consumer(servers):
    return AIOKafkaConsumer("orders", bootstrap_servers=servers, auto_offset_reset="earliest")


async def nested_clients(servers):
    async with AIOKafkaProducer(bootstrap_servers=servers) as producer, _consumer(servers) as consumer:
        async for order in consumer:
            await producer.send_and_wait("served", order.value)


async def task_group(servers):
    async with asyncio.TaskGroup() as group:
        group.create_task(nested_clients(servers))


async def generators(servers):
    @asynccontextmanager
    async def lifespan():
        async with AIOKafkaProducer(bootstrap_servers=servers):
            yield

    async def orders():
        async with _consumer(servers) as consumer:
            async for order in consumer:
                yield order

    async with lifespan():
        async for _ in orders():
            await asyncio.sleep(100)


async def forgetful(servers):
    await AIOKafkaProducer(bootstrap_servers=servers).start()
    await asyncio.sleep(0.5)


async def forgetful_until_the_end(servers):
    producer = AIOKafkaProducer(bootstrap_servers=servers)
    producer.cycle = producer  # only the garbage collector frees it, after the simulation
    await producer.start()


@pytest.fixture
def complaints_of(monkeypatch):
    """Run a simulated test, and return the warnings and the finalizers' errors up to the next garbage collection."""

    def run(test):
        errors = []
        gc.collect()
        monkeypatch.setattr(sys, "unraisablehook", lambda raised: errors.append(repr(raised.exc_value)))
        with warnings.catch_warnings(action="always"):
            warnings.showwarning = lambda message, *_: errors.append(str(message))
            simulated(brokers=1)(test)()
            leaked_clients._test.aiokafka_clients.clear()
            gc.collect()
        return errors

    return run


@pytest.mark.parametrize("main", [nested_clients, task_group, generators])
def test_a_correct_service_is_quiet_whenever_it_is_killed(complaints_of, main):
    async def test(world):
        await world.topic("orders")
        await world.produce("orders", "tea")
        service = world.start("kitchen", main, world.bootstrap_servers)
        for lifetime_s in (0, 0.001, 0.003, 0.01, 0.03, 1):
            await asyncio.sleep(lifetime_s)
            service.kill()
            service.start()
        await asyncio.sleep(1)

    assert complaints_of(test) == []


@pytest.mark.parametrize("main", [forgetful, forgetful_until_the_end])
@pytest.mark.parametrize("owner", ["service", "test"])
def test_a_forgotten_client_still_warns_beside_a_killed_service(complaints_of, main, owner):
    async def test(world):
        await world.topic("orders")
        world.start("kitchen", nested_clients, world.bootstrap_servers)
        if owner == "service":
            world.start("waiter", main, world.bootstrap_servers)
        else:
            await main(world.bootstrap_servers)
        await asyncio.sleep(1)

    assert sum("Unclosed AIOKafkaProducer" in each for each in complaints_of(test)) == 1


def test_a_service_is_quiet_if_it_is_killed_before_it_starts_its_client(complaints_of):
    async def slow_start(servers):
        producer = AIOKafkaProducer(bootstrap_servers=servers)
        await asyncio.sleep(100)
        async with producer:
            pass

    async def test(world):
        world.start("kitchen", slow_start, world.bootstrap_servers)
        await asyncio.sleep(1)

    assert complaints_of(test) == []


def test_the_clients_of_a_process_that_is_no_service_are_quiet(complaints_of):
    async def test(world):
        await world.topic("orders")
        world.universe.host("kitchen").run(nested_clients(world.bootstrap_servers))
        await asyncio.sleep(1)

    assert complaints_of(test) == []


def test_the_heap_is_not_searched_without_a_service_or_an_aiokafka_client():
    async def idle():
        await asyncio.sleep(100)

    universe = Universe(0)
    universe.host("idler").run(idle())
    universe.run(asyncio.sleep(1))
    with patch.object(gc, "get_objects", return_value=[]) as search:
        universe.close()
    search.assert_not_called()
