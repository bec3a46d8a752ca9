"""Tests that a killed service ends quietly with the simulation, and that the clients which one forgets still warn."""

import asyncio
import gc
import sys
import warnings
from contextlib import AsyncExitStack, asynccontextmanager
from contextvars import ContextVar
from unittest.mock import patch

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from blumfeld.testing.simulation import Universe, simulated
from blumfeld.testing.simulation.service import Service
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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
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
    with patch.object(gc, "get_referrers", return_value=[]) as search:
        universe.close()
    search.assert_not_called()


MAX_RETRIES = 500
"""Ends a retry loop that would otherwise hang the test."""
TABLE = ContextVar("table")


async def in_finally(cleanup):
    try:
        await asyncio.sleep(100)
    finally:
        await cleanup()


@asynccontextmanager
async def _rolling_back(cleanup):
    try:
        yield
    except BaseException:
        await cleanup()
        raise


async def in_context_manager(cleanup):
    async with _rolling_back(cleanup):
        await asyncio.sleep(100)


async def in_exit_stack(cleanup):
    async with AsyncExitStack() as stack:
        stack.push_async_callback(cleanup)
        stack.push_async_callback(cleanup)
        await asyncio.sleep(100)


async def in_task_group(cleanup):
    async with asyncio.TaskGroup() as group:
        group.create_task(in_finally(cleanup))
        await in_finally(cleanup)


async def in_timeout(cleanup):
    async with asyncio.timeout(1000):
        await in_finally(cleanup)


async def in_new_task(cleanup):
    await in_finally(lambda: asyncio.shield(cleanup()))


async def in_running_generator(cleanup):
    async def orders():
        yield await in_finally(cleanup)

    async for _ in orders():
        pass


async def in_suspended_generator(cleanup):
    async def orders():
        async with _rolling_back(cleanup):
            yield

    async for _ in orders():
        await asyncio.sleep(100)


SHAPES = [
    in_finally,
    in_context_manager,
    in_exit_stack,
    in_task_group,
    in_timeout,
    in_new_task,
    in_running_generator,
    in_suspended_generator,
]


@pytest.mark.slow
@pytest.mark.parametrize("caught", [Exception, BaseException])  # a bare `except` catches BaseException
def test_a_retry_loop_ends_with_the_simulation_whatever_its_cleanup_awaits(complaints_of, caught):
    retries = {}

    async def retry(consumer, shape, name, cleanup):
        key = shape.__name__, name
        retries[key] = 0
        while retries[key] < MAX_RETRIES:
            try:
                TABLE.get()  # fails at once in another context
                await consumer.getmany(timeout_ms=10)  # fails at once if the consumer has stopped
                await shape(cleanup)
            except caught:
                retries[key] += 1

    async def kitchen(servers):
        TABLE.set(1)
        consumer = AIOKafkaConsumer("orders", bootstrap_servers=servers, group_id="kitchen")
        cleanups = {
            "commit": consumer.commit,
            "sleep": lambda: asyncio.sleep(1),
            "yield": lambda: asyncio.sleep(0),
            "thread": lambda: asyncio.to_thread(int),
            "connect": lambda: asyncio.open_connection("world", 80),
        }
        async with consumer, asyncio.TaskGroup() as group:
            for shape in SHAPES:
                for name, cleanup in cleanups.items():
                    group.create_task(retry(consumer, shape, name, cleanup))

    async def test(world):
        await world.topic("orders")
        service = world.start("kitchen", kitchen, world.bootstrap_servers)
        await asyncio.sleep(10)
        service.kill()
        assert set(retries.values()) == {0}

    assert complaints_of(test) == []
    allowed = 0 if caught is Exception else MAX_RETRIES - 1
    assert {key: count for key, count in retries.items() if count > allowed} == {}


def _interrupt(main):
    """Run a coroutine as a service would, and end the simulation while it waits."""
    universe = Universe(0)
    Service(universe.host("kitchen"), main, None, pytest.fail).start()
    universe.run(asyncio.sleep(1))
    universe.close()


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize("shape", [shape for shape in SHAPES if shape is not in_new_task])
def test_cleanup_code_runs_up_to_its_first_await(shape):
    steps = set()

    async def cleanup():
        steps.add("before")
        await asyncio.sleep(0)
        steps.add("after")

    _interrupt(lambda: shape(cleanup))
    assert steps == {"before"}


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("cleanup_s", [0, 1])
def test_a_supervisor_sees_generator_exit(shape, cleanup_s):
    seen = []

    async def supervisor():
        try:
            await shape(lambda: asyncio.sleep(cleanup_s))
        except GeneratorExit:
            seen.append("closed")
            raise

    _interrupt(supervisor)
    assert seen == ["closed"]


@pytest.mark.parametrize("is_in_generator", [False, True])
def test_a_service_does_not_continue_after_a_handler_that_swallows_the_interruption(is_in_generator):
    steps = []

    async def handle():
        try:
            await in_finally(lambda: asyncio.sleep(1))
        except GeneratorExit:
            steps.append("swallowed")

    async def results():
        yield await handle()

    async def kitchen():
        await (anext(results()) if is_in_generator else handle())
        steps.append("continued")

    _interrupt(kitchen)
    assert steps == ["swallowed"]


def test_a_service_with_many_clients_unwinds_completely():
    released = []

    async def kitchen():
        async with AsyncExitStack() as stack:
            stack.callback(released.append, "lock")
            for _ in range(99):
                stack.push_async_callback(asyncio.sleep, 1)
            await asyncio.sleep(100)

    _interrupt(kitchen)
    assert released == ["lock"]


def test_only_an_object_that_nothing_else_uses_is_finalized():
    finalized = []

    class Ledger:
        def __init__(self, name):
            self.name, self.cycle = name, self

        async def serve(self):
            self._loop = asyncio.get_running_loop()
            await asyncio.sleep(100)

        def __del__(self):
            finalized.append(self.name)

    fixture = Ledger("fixture")
    _interrupt(lambda: asyncio.gather(fixture.serve(), Ledger("local").serve()))
    assert finalized == ["local"]


def test_the_search_for_clients_runs_no_metaclass():
    looked_up = []

    class Recording(type):
        def __getattr__(cls, name):
            looked_up.append(name)
            raise AttributeError(name)

    class Settings(metaclass=Recording):
        async def serve(self):
            self._loop = asyncio.get_running_loop()
            await asyncio.sleep(100)

    _interrupt(Settings().serve)
    assert looked_up == []
