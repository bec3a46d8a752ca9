"""Tests how the console reports stuck partitions and backlogs, and skipping the record that blocks a group."""

from __future__ import annotations

import asyncio
import time

import pytest
from playwright.async_api import expect

from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.groups import Groups
from blumfeld.console import progress
from blumfeld.console.templating import url
from blumfeld.env.environment import Env
from blumfeld.testing import unique_name
from blumfeld.testing.simulation import simulated
from tests.console.browser import LOOK, WINDOWS
from tests.console.console_client import ConsoleClient
from tests.console.readers import reading

pytestmark = pytest.mark.slow

HOME = "/groups/group?id=billing"


async def commit(env, servers, group, topic, offsets):
    cluster = ClusterClient(env, servers)
    await GroupOffsets(cluster, group, "").reset([OffsetReset(topic, p, -1, at, at) for p, at in offsets.items()])
    await cluster.close()


def states(page):
    return [row["state"] for row in page.rows("partitions")]


def notices(page):
    return [" ".join(notice.get_text().split()) for notice in page.soup.select("#why .notice")]


@simulated(brokers=1)
async def test_only_the_observed_time_without_progress_is_reported(world):
    env, servers = world.universe.host("console").env(), world.bootstrap_servers
    await world.topic("orders", partitions=3)
    for key in "gad":  # one key for each partition
        await world.produce("orders", "0", "1", "2", "3", key=key)
    await commit(env, servers, "billing", "orders", {0: 1, 1: 1, 2: 4})
    await asyncio.sleep(91)  # the trouble begins before anybody opens the console
    async with ConsoleClient(servers, env=env) as console_client:
        page = await console_client.get(HOME)
        assert states(page) == ["behind", "behind", "caught up"]
        [notice] = notices(page)
        assert notice.startswith("The group has no active members")
        assert notice.endswith("in orders-0 is 1 min old. Show the record")  # without members, nobody is stuck
        assert "no progress" not in page.main

        await asyncio.sleep(65)  # Kafka Connect's commit interval has only just passed
        assert "no progress" not in (await console_client.get(HOME)).main

        await asyncio.sleep(26)
        await commit(env, servers, "billing", "orders", {0: 2, 1: 1})
        await world.produce("orders", "new", key="d")  # partition 2 was idle until now, which is no stall
        page = await console_client.get(HOME)
        assert states(page) == ["behind", "no progress for 1 min", "behind"]
        [notice] = page.soup.select("#why .notice")
        assert notice["class"] == ["notice", "warn"]
        assert (await console_client.get(notice.a["href"])).url == "/topics/orders/messages/0/2"
        for path in ("/groups", "/topics", "/topics/orders/groups"):
            assert [row["progress"] for row in (await console_client.get(path)).rows()] == ["no progress for 1 min"]
        link = page.soup.select("td[data-title='committed offset'] a")[1]["href"]
        assert (await console_client.get(link)).url == "/topics/orders/messages/1/1"

        await commit(env, servers, "billing", "orders", {0: 4, 1: 2})
        await asyncio.sleep(11)
        page = await console_client.get(HOME)
        assert "no progress" not in page.main


async def test_a_group_with_members_is_offered_to_skip_its_blocking_record(
    console_client, kafka, kafka_group, monkeypatch
):
    topic, home = kafka.topic(), url("groups", "group", id=kafka_group)
    kafka.produce(topic, "good", "poison", timestamp=int(time.time() - 700) * 1000)
    await commit(Env.real(), kafka.bootstrap_servers, kafka_group, topic, {0: 1})
    with reading(kafka.bootstrap_servers, kafka_group, topic, **{"group.protocol": "consumer"}):
        await console_client.until(home, lambda page: "a consumer may be stuck" in page.main)
        monkeypatch.setattr(progress.Progress, "has_moved", lambda *_: True)
        assert notices(await console_client.get(home)) == []
        monkeypatch.setattr(progress.Progress, "stalled_s", lambda *_: 660)
        [banner] = (await console_client.get(home)).soup.select("#why .notice.bad")
    assert banner.get_text().startswith(f"{topic}-0 has made no progress for at least 11 min")
    assert "skip=1" in (await console_client.get(banner.select("a")[-1]["href"])).url


async def test_transaction_marker_is_no_stall_and_is_not_skipped_in_place_of_a_record(
    console_client, kafka, kafka_group, monkeypatch
):
    monkeypatch.setattr(progress, "STALL_S", 1e-9)
    topic, home = kafka.topic(), url("groups", "group", id=kafka_group)
    with kafka.transaction() as transaction:
        transaction.produce(topic, "read")
    await commit(Env.real(), kafka.bootstrap_servers, kafka_group, topic, {0: 1})
    await console_client.until(home, lambda page: states(page) == ["only transaction markers"])
    for _ in range(3):
        console_client.console.overview.invalidate()
        page = await console_client.get(home)
    assert "no progress" not in page.main
    link = url("groups", "record", id=kafka_group, topic=topic, partition=0, offset=1)
    assert f"There is no record in {topic}-0 from offset 1 on" in (await console_client.get(link)).main

    kafka.produce(topic, "poison", "good")
    page = await console_client.until(home, lambda page: states(page)[0].startswith("no progress"))
    assert (
        "poison" in (await console_client.get(page.soup.select_one("td[data-title='committed offset'] a")["href"])).main
    )
    skip = page.soup.select_one("td[data-title=action] a")["href"]
    form = await console_client.get(skip)
    refused = await console_client.send(form, "Preview", value="x")
    for each in (form, refused):
        assert "poison" in (await console_client.get(each.soup.select_one("p.text a")["href"])).main
    further = (await console_client.send(form, "Preview", value="9")).main
    for text in ("its end offset 4 is used", "skips 3 offsets, 1 to 3", "value poison", "value good", "later record"):
        assert text in further
    preview = await console_client.send(form, "Preview")
    assert "first uncommitted record is at offset 2" in preview.main
    assert "value good" not in preview.main
    await console_client.send(preview, "Apply")
    assert kafka.committed(kafka_group) == {(topic, 0): 3}


async def test_records_in_a_partition_without_a_commit_are_reported(console_client, kafka, kafka_group):
    topic, other = kafka.topic(partitions=3), kafka.topic()
    kafka.produce(topic, "a", "b", "c", partition=1)
    kafka.produce(other, "d")
    await commit(Env.real(), kafka.bootstrap_servers, kafka_group, topic, {0: 0})
    page = await console_client.get(url("groups", "group", id=kafka_group))
    assert states(page) == ["caught up", "3 never committed", "–"]
    assert notices(page) == ["The lag omits 1 partition without a committed offset (backlog: 3)."]
    assert (await console_client.get(page.soup.select_one("td[data-title=state] a")["href"])).url.endswith(
        "/messages/1/0"
    )
    for path in (f"/groups?q={kafka_group}", f"/topics?q={topic}", f"/topics/{topic}/groups"):
        assert [(row["lag"], row["progress"]) for row in (await console_client.get(path)).rows()] == [
            ("0", "3 never committed")
        ]
    with reading(kafka.bootstrap_servers, unique_name("new"), other, **{"group.protocol": "consumer"}):
        page = await console_client.until(f"/topics/{other}/groups", lambda page: page.rows())
    assert page.rows()[0]["progress"] == "1 never committed"


@pytest.mark.asyncio(loop_scope="session")
async def test_blocking_record_is_found_and_skipped_in_a_browser(browser, kafka, kafka_group, monkeypatch):
    topic = kafka.topic(partitions=3)
    for partition in range(3):
        kafka.produce(topic, "good", "poison", "next", partition=partition, timestamp=int(time.time() - 700) * 1000)
    await commit(Env.real(), kafka.bootstrap_servers, kafka_group, topic, {0: 3, 1: 1})
    monkeypatch.setattr(progress.Progress, "stalled_s", lambda _, group, partition, offset: 660 * (offset == 1))
    page = await browser.open(url("groups", "group", id=kafka_group))
    badges = page.locator("#partitions .badge")
    await expect(badges).to_have_text(["caught up", "no progress for 11 min", "3 never committed"])
    for colours, width in (*WINDOWS, ("dark", 1440)):
        await page.emulate_media(color_scheme=colours)
        await page.set_viewport_size({"width": width, "height": 900})
        await browser.keep_picture(page)
        assert len(set(await badges.evaluate_all("all => all.map((each) => getComputedStyle(each).color)"))) == 3
        assert await page.evaluate(LOOK) == {"titles": 1, "beyond": 0, "unnamed": []}
    await page.get_by_role("link", name="Show the record").click()
    await page.get_by_text("poison", exact=True).wait_for()
    await page.go_back()
    await expect(page.locator("#why .notice")).to_have_count(1)
    await page.get_by_role("link", name="Skip record").first.click()
    await browser.keep_picture(page)
    await page.get_by_role("button", name="Preview").click()
    await page.get_by_role("button", name="Apply").click()
    await page.get_by_text("were reset").wait_for()
    assert kafka.committed(kafka_group) == {(topic, 0): 3, (topic, 1): 2}


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
async def test_a_refresh_of_the_groups_needs_no_request_for_a_single_group(
    console_client, kafka, monkeypatch, protocol
):
    topic, name, overview = kafka.topic(), unique_name("new"), console_client.console.overview
    with reading(kafka.bootstrap_servers, name, topic, **{"group.protocol": protocol}):
        await console_client.until(f"/topics/{topic}/groups", lambda page: page.rows())
        monkeypatch.setattr(overview._batch_client, "coordinator", None)
        monkeypatch.setattr(Groups, "all_committed", None)
        await overview._refresh_groups()
    assert overview.groups[name].topics == {topic}
