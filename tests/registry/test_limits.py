"""The registry's default time limits, in simulated time and with a broker that stalls."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable
from typing import Any

import pytest

from blumfeld.testing.simulation import World, simulated
from tests.registry.api import Api

pytestmark = pytest.mark.slow


@pytest.fixture
def _current_reads() -> None:
    """Keep the default limits, by overriding the fixture that raises them."""


def registry_of(world: World, name: str = "registry") -> Api:
    return Api(world, env=world.universe.host(name).env())


def about(seconds: float) -> Any:
    """Match a duration that also includes a few simulated round trips."""
    return pytest.approx(seconds, abs=0.1)


async def timed(request: Awaitable[Any]) -> tuple[Any, float]:
    now = asyncio.get_running_loop().time
    started = now()
    return await request, now() - started


@simulated(brokers=1)
async def test_read_waits_three_seconds_for_a_stalled_broker_and_then_uses_its_memory(world: World) -> None:
    broker = world.brokers[1].host
    async with registry_of(world) as api, registry_of(world, "other") as other:
        await api.register("a", '"int"')
        await other.register("b", '"long"')
        broker.pause()
        asyncio.get_running_loop().call_later(2.5, broker.resume)
        assert await timed(api.ok("GET /subjects")) == (["a", "b"], about(2.5))
        await other.register("c", '"string"')
        broker.pause()
        assert await timed(api.ok("GET /subjects")) == (["a", "b"], about(3))
        broker.resume()
        assert await api.ok("GET /subjects") == ["a", "b", "c"]


@simulated(brokers=1)
async def test_lookup_by_id_is_cached_for_a_second_and_then_waits_briefly(world: World) -> None:
    async with registry_of(world) as api:
        await api.register("a", '"int"')
        await api.ok("GET /subjects")
        world.brokers[1].host.pause()
        await asyncio.sleep(0.9)
        schema, elapsed_s = await timed(api.ok("GET /schemas/ids/1"))
        assert (schema["schema"], elapsed_s) == ('"int"', about(0))
        await asyncio.sleep(0.2)
        schema, elapsed_s = await timed(api.ok("GET /schemas/ids/1"))
        assert (schema["schema"], elapsed_s) == ('"int"', about(0.25))
        world.brokers[1].host.resume()


@simulated(brokers=1)
async def test_schema_that_is_not_in_memory_is_never_reported_as_missing_during_a_stall(world: World) -> None:
    broker = world.brokers[1].host
    async with registry_of(world) as api, registry_of(world, "other") as other:
        await api.register("a", '"int"')
        await other.register("b", '"long"')
        broker.pause()
        asyncio.get_running_loop().call_later(8, broker.resume)
        assert await timed(api.ok("GET /subjects/b/versions")) == ([1], about(8))
        broker.pause()
        assert await timed(api.error("GET /subjects/c/versions")) == (50002, about(30))
        broker.resume()


@simulated(brokers=1)
async def test_request_body_must_arrive_within_ten_seconds(world: World) -> None:
    async def body(delay_s: float) -> AsyncIterator[bytes]:
        yield b'{"compatibility":'
        await asyncio.sleep(delay_s)
        yield b'"FULL"}'

    async with registry_of(world) as api:
        for delay_s, status in (9.9, 200), (10.1, 408):
            response = await api.http.put(
                "/config", content=body(delay_s), headers={"content-type": "application/json"}
            )
            assert response.status_code == status
