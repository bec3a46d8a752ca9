"""A registry whose log is deleted, replaced or truncated, and that needs long to read the new one."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from blumfeld.registry.service import CATCH_UP_WAIT_S
from blumfeld.registry.store import Store, topic_configs
from blumfeld.testing.simulation import World, simulated
from tests.registry.api import Api

pytestmark = pytest.mark.slow

SLOW_S = CATCH_UP_WAIT_S + 2


@pytest.fixture
def _current_reads() -> None:
    """Keep the default limits, by overriding the fixture that raises them."""


def slow_down(monkeypatch: pytest.MonkeyPatch, store: Store) -> None:
    for name in "_create_topic", "_rebuild":

        async def late(*arguments: Any, step: Any = getattr(store, name)) -> None:  # noqa: B008
            await asyncio.sleep(SLOW_S)
            await step(*arguments)

        monkeypatch.setattr(store, name, late)


async def register_and_lose_log(world: World, api: Api, event: str) -> None:
    if event == "truncated":  # as after a restore, the store has read a record that the log lacks
        async with Api(world, "longer", env=api.client.env) as other:
            await other.register("a", '"int"')
        api.store.state, api.store._position = other.store.state, other.store._position
        return
    await api.register("a", '"int"')
    await api.client.delete_topic("_schemas")
    if event == "replaced":
        await api.client.create_topic("_schemas", 1, 1, topic_configs(1))


@pytest.mark.parametrize("event", ["deleted", "replaced", "truncated"])
@pytest.mark.parametrize("first", ["register", "POST /subjects/a", "GET /subjects/a/versions/1", "GET /schemas/ids/1"])
@simulated(brokers=1)
async def test_no_answer_comes_from_a_log_that_is_gone(
    world: World, monkeypatch: pytest.MonkeyPatch, event: str, first: str
) -> None:
    async with Api(world, env=world.universe.host("registry").env()) as api:
        await api.ok("GET /subjects")
        await register_and_lose_log(world, api, event)
        await asyncio.sleep(2)
        slow_down(monkeypatch, api.store)
        if first == "register":
            schema_id, _ = await api.register("a", '"int"')
            await asyncio.sleep(2 * SLOW_S)
            assert (await api.ok(f"GET /schemas/ids/{schema_id}"))["schema"] == '"int"'
        else:
            assert await api.error(first, schema='"int"') // 100 == 404


@simulated(brokers=1)
async def test_a_restart_with_the_same_log_does_not_delay_answers(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Api(world, env=world.universe.host("registry").env()) as api:
        await api.register("a", '"int"')
        slow_down(monkeypatch, api.store)
        world.brokers[1].kill()
        assert await api.register("a", '"int"') == (1, 1)
        await world.brokers[1].start()
        async with asyncio.timeout(CATCH_UP_WAIT_S + 0.5):
            assert await api.register("a", '"int"') == (1, 1)
