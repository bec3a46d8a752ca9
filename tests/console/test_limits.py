"""Tests the console's default time limits in simulated time, with brokers and control ports that stall."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise
from typing import Any

import pytest

from blumfeld.client.consumer.consumer import Consumer
from blumfeld.console import overview
from blumfeld.console.control import Controls
from blumfeld.env import web
from blumfeld.testing.simulation import World, simulated
from tests.console.console_client import ConsoleClient, Page

pytestmark = pytest.mark.slow


def console_of(world: World, **options: Any) -> ConsoleClient:
    return ConsoleClient(world.bootstrap_servers, env=world.universe.host("console").env(), **options)


def now() -> float:
    return asyncio.get_running_loop().time()


def about(seconds: float) -> Any:
    """Match a duration that also includes a few simulated round trips."""
    return pytest.approx(seconds, abs=0.1)


async def timed_get(console_client: ConsoleClient, url: str) -> tuple[Page, float]:
    started = now()
    return await console_client.get(url), now() - started


def column(page: Page, title: str) -> list[str]:
    return [row[title] for row in page.rows()]


def slow_down(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, delay_s: Callable[[int], float]
) -> list[float]:
    """Delay call number n of a coroutine method by `delay_s(n)`, and return a list that collects the calls' times."""
    method: Callable[..., Awaitable[Any]] = getattr(owner, name)
    times: list[float] = []

    async def delayed(*arguments: Any, **options: Any) -> Any:
        times.append(now())
        await asyncio.sleep(delay_s(len(times) - 1))
        return await method(*arguments, **options)

    monkeypatch.setattr(owner, name, delayed)
    return times


async def keep_viewing(console_client: ConsoleClient, seconds: int) -> None:
    for _ in range(seconds):
        await console_client.console.overview.ensure_fresh()
        await asyncio.sleep(1)


@simulated(brokers=1)
async def test_first_page_of_a_new_console_lists_the_topics(world: World) -> None:
    await world.topic("orders")
    async with console_of(world) as console_client:
        assert column(await console_client.get("/topics"), "topic") == ["orders"]


@simulated(brokers=1)
async def test_first_page_does_not_wait_for_a_stalled_broker(world: World) -> None:
    await world.topic("orders")
    world.brokers[1].host.pause()
    async with console_of(world) as console_client:
        page, elapsed_s = await timed_get(console_client, "/topics")
        assert elapsed_s == about(0.3)
        assert "Loading from" in page.main
        assert page.soup.select_one("#table")["data-live"] == "1"  # the browser reloads the table after a second
        world.brokers[1].host.resume()
        await asyncio.sleep(1)
        assert column(await console_client.get("/topics"), "topic") == ["orders"]


@simulated(brokers=1)
async def test_page_after_an_idle_period_shows_fresh_data(world: World) -> None:
    async with console_of(world) as console_client:
        await console_client.get("/topics")
        await world.topic("orders")
        assert column(await console_client.get("/topics"), "topic") == []
        await asyncio.sleep(10.5)
        await world.topic("payments")
        assert column(await console_client.get("/topics"), "topic") == ["orders", "payments"]


@simulated(brokers=1)
async def test_details_are_cached_for_three_seconds(world: World) -> None:
    async def records() -> list[str]:
        return column(await console_client.get("/topics/orders"), "records")

    await world.topic("orders")
    async with console_of(world) as console_client:
        assert await records() == ["0"]
        await world.produce("orders", "two coffees")
        await asyncio.sleep(2.8)
        assert await records() == ["0"]
        await asyncio.sleep(0.3)
        assert await records() == ["1"]


@pytest.mark.parametrize("step", ["_apply_metadata", "_refresh_offsets"])
@simulated(brokers=1)
async def test_one_stall_does_not_postpone_later_refreshes(
    world: World, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    times = slow_down(monkeypatch, overview.Overview, step, lambda call: 3 if call == 2 else 0)
    async with console_of(world) as console_client:
        await keep_viewing(console_client, 22)
    assert [later - earlier for earlier, later in pairwise(times[:5])] == [about(4), about(4), about(3 + 4), about(4)]


@pytest.mark.parametrize("step", ["_apply_metadata", "_refresh_offsets"])
@simulated(brokers=1)
async def test_data_that_is_always_slow_is_cached_ten_times_as_long(
    world: World, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    times = slow_down(monkeypatch, overview.Overview, step, lambda _: 1)
    async with console_of(world) as console_client:
        await keep_viewing(console_client, 40)
    intervals = [later - earlier for earlier, later in pairwise(times[1:])]
    assert len(intervals) >= 2
    assert all(1 + 10 <= interval < 1 + 10 + 4 for interval in intervals), intervals


@simulated(brokers=1)
async def test_offsets_that_take_over_three_seconds_are_reported_as_missing(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.topic("orders")
    refresh_offsets = overview.Overview._refresh_offsets

    async def pause_and_refresh(self: overview.Overview) -> None:
        world.brokers[1].host.pause()
        await refresh_offsets(self)

    monkeypatch.setattr(overview.Overview, "_refresh_offsets", pause_and_refresh)
    async with console_of(world) as console_client:
        assert column(await console_client.get("/topics"), "topic") == ["orders"]
        await asyncio.sleep(2 * 3 - 0.5)  # one request for the start offsets and one for the end offsets
        assert not console_client.console.overview.gaps
        await asyncio.sleep(0.4)
        assert list(console_client.console.overview.gaps) == ["offsets"]


@simulated(brokers=1)
async def test_page_waits_three_seconds_for_each_connection_to_a_stalled_broker(world: World) -> None:
    await world.topic("orders")
    async with console_of(world) as console_client:
        assert (await console_client.get("/topics/orders/messages")).status == 200
        broker = world.brokers[1].host
        broker.pause()
        asyncio.get_running_loop().call_later(2.5, broker.resume)
        page, elapsed_s = await timed_get(console_client, "/topics/orders/messages")
        assert (page.status, elapsed_s) == (200, about(2.5))
        broker.pause()
        page, elapsed_s = await timed_get(console_client, "/topics/orders/messages")
        assert (page.status, elapsed_s) == (503, about(2 * 3))  # the broker's address and the bootstrap address


@simulated(brokers=1)
async def test_search_returns_its_progress_when_its_time_is_up(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    await world.topic("orders")
    for first in range(0, 5000, 500):
        await world.produce("orders", *(f"{number:05}" for number in range(first, first + 500)))
    async with console_of(world) as console_client:
        assert "1 matched. " in (await console_client.get("/topics/orders/messages?q=00042")).main
        fetches = slow_down(monkeypatch, Consumer, "fetch_raw", lambda _: 0.35)
        page = await console_client.get("/topics/orders/messages?q=00042")
        assert len(fetches) == 1
        assert "0 matched. " in page.main
        assert page.soup.select_one("a[data-follow=append]")


@simulated(brokers=1)
async def test_unresponsive_control_port_delays_pages_briefly_and_is_then_skipped(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def never_respond(url: str, *, timeout_s: float, **_: Any) -> None:
        await asyncio.sleep(timeout_s)
        raise TimeoutError

    async def time_request() -> float:
        started = now()
        assert "the control port of node 1 did not respond" in (await controls.ask_each("node")).failures[1]
        return now() - started

    monkeypatch.setattr(web, "http_request", never_respond)
    controls = Controls(lambda: {1: "http://kafka-1:9000"})
    assert await time_request() == about(2)
    await asyncio.sleep(9.9)
    assert await time_request() == about(0)
    await asyncio.sleep(0.2)
    assert await time_request() == about(2)
    await asyncio.sleep(10.1)
    async with console_of(world, controls=controls) as console_client:
        page, elapsed_s = await timed_get(console_client, "/topics")
        assert (page.status, elapsed_s) == (200, about(0.3))
