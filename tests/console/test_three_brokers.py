"""Tests the console on a simulated three-broker cluster that loses a broker."""

from __future__ import annotations

import asyncio

import pytest

from blumfeld.testing.simulation import World, simulated
from tests.console.console_client import ConsoleClient


@pytest.mark.slow
@simulated(brokers=3)
async def test_lost_broker_is_shown_on_every_page_and_blocks_none(world: World) -> None:
    env = world.universe.host("console").env()
    async with ConsoleClient(world.bootstrap_servers, env=env) as console_client:
        form = await console_client.get("/new-topic")
        page = await console_client.send(form, "Create", name="orders", partitions="3", replicas="3")
        assert {row["in sync"] for row in page.rows()} == {"1, 2, 3"}
        assert sorted(row["leader"] for row in page.rows()) == ["1", "2", "3"]
        assert "3 brokers" in page.text

        world.brokers[2].kill()
        page = await console_client.until("/topics", lambda page: "2 of 3 brokers" in page.text)
        page = await console_client.until("/topics", lambda page: page.rows()[0]["state"] == "3 under-replicated")
        assert "3 partitions under-replicated" in page.text
        page = await console_client.until("/topics/orders", lambda page: page.rows()[0]["leader"] in "13")
        assert {row["state"] for row in page.rows()} == {"2 not in sync"}
        page = await console_client.get("/topics/orders/replicas")
        assert {row["broker 2"] for row in page.rows()} == {"✕ offline"}
        for row in page.rows():
            assert sorted((row["broker 1"], row["broker 3"])) == ["○ in sync", "● leader"]
        before = env.clock.monotonic()
        page = await console_client.get("/brokers")
        assert env.clock.monotonic() - before < 3
        assert [row["state"] for row in page.rows("brokers")] == ["online", "offline", "online"]
        assert [row["role"] for row in page.rows("quorum")] == ["leader", "voter", "voter"]

        await world.brokers[2].start()
        await asyncio.sleep(10)
        await console_client.until(
            "/topics", lambda page: page.rows()[0]["state"] == "healthy" and "3 brokers" in page.text
        )

        world.brokers[3].host.pause()  # its connections stay open but never respond
        pages = ("/topics", "/topics/orders", "/topics/orders/messages", "/topics/orders/configs", "/brokers")
        before = env.clock.monotonic()
        for page in pages:
            assert (await console_client.get(page)).status == 200
        assert env.clock.monotonic() - before < 20
        await console_client.until("/brokers", lambda page: "2 of 3 brokers" in page.text)
        before = env.clock.monotonic()
        for page in pages:
            await console_client.get(page)
        assert env.clock.monotonic() - before < 2
