"""Tests the pages that need control ports in a browser: layout, page errors and keyboard use."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from blumfeld.console.control import Controls
from blumfeld.testing import Cluster, Kafka
from tests.console.console_client import site_of

if TYPE_CHECKING:
    from tests.console.browser import Browser

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_fault_can_be_added_and_removed_by_keyboard(
    browser: Browser, kafka_broker: Cluster, kafka: Kafka
) -> None:
    topic = kafka.topic()
    controls = Controls(lambda: {1: str(kafka_broker.control().url)})
    async with site_of(kafka.bootstrap_servers, controls=controls) as url:
        page = await browser.open(f"{url}/faults", width=375, is_dark=True)
        await page.get_by_label("Topic", exact=True).fill(topic)
        await page.keyboard.press("Enter")
        await page.get_by_text("Fault added on broker 1.").wait_for()
        for path in "/faults", "/clients", f"/topics/{topic}/clients", "/faults/restore?name=morning":
            for width in 375, 1440:
                await page.set_viewport_size({"width": width, "height": 900})
                await page.goto(url + path)
                await browser.keep_picture(page)
                wide = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
                assert await page.evaluate(wide) <= 0, path
        await page.get_by_role("button", name="Remove fault").focus()
        await page.keyboard.press("Enter")
        await page.get_by_text("Fault removed.").wait_for()
        assert kafka_broker.faults() == []
        await browser.close()
