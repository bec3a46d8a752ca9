"""Records in a browser: what comes by itself, what is searched to the end, and what must not do harm there."""

from __future__ import annotations

import pytest

from blumfeld.console import search
from blumfeld.testing import Kafka
from tests.console.browser import Browser
from tests.console.hostile import HOSTILE

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_new_records_come_on_top(browser: Browser, kafka: Kafka) -> None:
    name = kafka.topic()
    kafka.produce(name, "old")
    page = await browser.open(f"/topics/{name}/messages?from=live")
    rows = page.locator("#records tbody tr")
    for count, value in enumerate(("a tea", "two coffees"), start=2):
        kafka.produce(name, value)
        await rows.nth(count - 1).wait_for()
        assert value in await rows.first.inner_text()
    await page.get_by_role("button", name="Stop").click()
    await page.get_by_role("link", name="Load new records").wait_for()


async def test_a_page_is_filled_though_brokers_are_slow(
    browser: Browser, kafka: Kafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = kafka.topic(partitions=3)
    for partition in range(3):
        kafka.produce(name, "a tea", partition=partition)
    monkeypatch.setattr(search, "SCAN_TIME_S", 0)
    page = await browser.open(f"/topics/{name}/messages")
    await page.get_by_text("3 of 3 scanned").wait_for()
    assert await page.locator("#records tbody tr").count() == 3


async def test_a_search_goes_on_by_itself(browser: Browser, kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    name = kafka.topic()
    kafka.produce(name, "a needle", *(f"hay {number}" for number in range(3000)))
    for _ in range(5):
        kafka.produce(name, *(f"hay {number}" for number in range(3000)))
    monkeypatch.setattr(search, "SCAN_TIME_S", 0)
    page = await browser.open(f"/topics/{name}/messages")
    await page.keyboard.press("/")
    await page.keyboard.type("needle")
    await page.keyboard.press("Enter")
    await page.get_by_text("1 matched. 18,001 of 18,001 scanned").wait_for()
    assert await page.locator("#records tbody tr").count() == 1
    await page.locator("#records summary").click()
    assert await page.locator("#records pre").inner_text() == "a needle"


async def test_hostile_records_do_nothing(browser: Browser, kafka: Kafka) -> None:
    name = kafka.topic()
    kafka.produce_messages(name, list(HOSTILE.values()))
    for width, path in ((375, "messages"), (1440, "messages"), (375, "messages/0/0"), (375, "messages/0/17")):
        page = await browser.open(f"/topics/{name}/{path}", width=width)
        await page.evaluate("document.querySelectorAll('details').forEach(each => { each.open = true })")
        wide = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
        assert await page.evaluate(wide) <= 0, path
        assert await page.locator("main img, main script:not([src])").count() == 0
        page.on("dialog", lambda dialog: pytest.fail(dialog.message))
