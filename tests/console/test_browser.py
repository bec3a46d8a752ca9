"""Tests the pages in a browser: both widths and color schemes, keyboard use, and no page errors.

New menu pages are covered automatically. Behavior that needs JavaScript requires its own test.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from playwright.async_api import expect

from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.client.cluster import ClusterClient
from blumfeld.console import visit
from blumfeld.console.history import LagHistory
from blumfeld.env.environment import Env
from blumfeld.testing import Cluster, Kafka, unique_name
from tests.console.browser import LOOK, WINDOWS
from tests.console.conftest import WAIT_S
from tests.console.console_client import site_of
from tests.console.page_paths import page_paths
from tests.interop.java import require_java
from tests.interop.kafka import ApacheKafka

if TYPE_CHECKING:
    from tests.console.browser import Browser

pytestmark = [pytest.mark.slow, pytest.mark.asyncio(loop_scope="session")]


async def addresses(servers: str, topic: str) -> list[str]:
    """Return the paths of all pages. Group pages use a new group with a committed offset for the topic."""
    cluster, group = ClusterClient(Env.real(), servers), unique_name("group")
    await GroupOffsets(cluster, group, "").reset([OffsetReset(topic, 0, -1, 0, 0)])
    await cluster.close()
    return page_paths(topic, group)


async def look_at_every_page(browser: Browser, kafka: Kafka, url: str = "") -> None:
    topic = kafka.topic(unique_name("a-name-that-is-long-enough-to-need-more-than-one-line-on-a-phone"), partitions=3)
    kafka.produce(topic, *map(str, range(100)))
    page = await browser.open(f"{url}/")
    for path in await addresses(kafka.bootstrap_servers, topic):
        await page.goto(url + path)
        for colours, width in WINDOWS:
            await page.emulate_media(color_scheme=colours)
            await page.set_viewport_size({"width": width, "height": 900})
            await browser.keep_picture(page)
            assert await page.evaluate(LOOK) == {"titles": 1, "beyond": 0, "unnamed": []}, (path, width)
    await browser.close()  # An open page would refresh itself after its console has stopped.


async def test_every_page_fits_the_window_and_logs_no_errors(browser: Browser, kafka: Kafka) -> None:
    await look_at_every_page(browser, kafka)


@pytest.mark.full
@pytest.mark.java
async def test_every_page_works_against_apache_kafka(browser: Browser, tmp_path: Path) -> None:
    with ApacheKafka(tmp_path, require_java()) as apache, Kafka(apache.bootstrap_servers, timeout_s=60) as kafka:
        async with site_of(apache.bootstrap_servers) as url:
            await look_at_every_page(browser, kafka, url)


async def test_killed_broker_is_reported_and_blocks_no_page(browser: Browser, monkeypatch) -> None:
    # Metadata lists a fenced broker for 2 s, so the default of 3 s would require a failover within one second.
    monkeypatch.setattr(visit, "READ_RETRY_S", WAIT_S)
    with Cluster(brokers=3) as cluster:
        topic = cluster.kafka.topic(partitions=6)
        async with site_of(cluster.bootstrap_servers) as url:
            page = await browser.open(f"{url}/topics/{topic}")
            await page.get_by_text("3 brokers", exact=True).wait_for()
            paths = await addresses(cluster.bootstrap_servers, topic)
            cluster.brokers[3].kill()
            for path in paths:
                await page.goto(url + path)
            await page.get_by_text("2 of 3 brokers").wait_for()
            cluster.brokers[3].restart()
            await page.get_by_text("3 brokers", exact=True).wait_for()
            await browser.close()


async def test_topic_can_be_created_and_changed_by_keyboard(browser: Browser, kafka: Kafka) -> None:
    name = unique_name("by-keyboard")
    page = await browser.open("/new-topic")
    await page.keyboard.type(name)  # the first field has the focus
    await page.keyboard.press("Tab")
    await page.keyboard.type("2")
    await page.keyboard.press("Enter")
    await page.wait_for_url(f"**/topics/{name}")
    assert await page.locator("tbody tr").count() == 2
    await page.locator("summary", has_text="Add partitions").focus()
    await page.keyboard.press("Enter")
    await page.keyboard.press("Tab")
    await page.keyboard.type("3")
    await page.keyboard.press("Enter")
    await page.get_by_text(f"{name} now has 3 partitions.").wait_for()
    assert len(kafka.offsets(name)) == 3


async def test_search_filters_topics_and_the_page_refreshes_itself(browser: Browser, kafka: Kafka) -> None:
    names = [kafka.topic(unique_name(f"search-{number}")) for number in range(12)]
    page = await browser.open("/topics")
    await page.get_by_role("searchbox").wait_for()
    await page.keyboard.press("/")
    await page.keyboard.type(names[7])
    row = page.locator("tbody tr")
    # A pause in the typing searches for a prefix, and the table may not list the newest topics yet.
    await page.wait_for_url(f"**/topics?q={names[7]}")
    await expect(row).to_contain_text([names[7]], timeout=20_000)
    await expect(row).to_have_count(1, timeout=20_000)
    kafka.produce(names[7], "a", "b", "c")
    await row.locator("[data-title=records]", has_text="3").wait_for()
    assert await page.locator("input[type=search]").input_value() == names[7]


async def test_lag_chart_has_axes(browser: Browser, kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    topic, group = kafka.topic(), unique_name("group")
    kafka.produce(topic, "a")
    cluster = ClusterClient(Env.real(), kafka.bootstrap_servers)
    await GroupOffsets(cluster, group, "").reset([OffsetReset(topic, 0, -1, 0, 0)])
    await cluster.close()
    monkeypatch.setattr(LagHistory, "samples", lambda *_: [(15.0 * step, 600 * step) for step in range(41)])
    for width in (1440, 375):
        page = await browser.open(f"/groups/group?id={group}", width=width)
        assert await page.locator(".chart .lag").all_text_contents() == ["0", "10,000", "20,000", "30,000"]
        assert await page.locator(".chart .age").all_text_contents() == ["now", "-5 min", "-10 min"]
        assert await page.locator("#partitions td[data-title=state]").all_text_contents() == ["behind"]
        assert (await page.evaluate(LOOK))["beyond"] == 0


async def test_topic_can_be_deleted_without_javascript(browser: Browser, kafka: Kafka) -> None:
    name = kafka.topic()
    page = await browser.open(f"/topics/{name}/delete", has_script=False)
    await page.get_by_label("Type the topic name").fill(name)
    await page.get_by_role("button", name=f"Delete {name}").click()
    await page.get_by_text(f"Deleted topic {name}.").wait_for()
