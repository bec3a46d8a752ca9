"""Tests replaying the dead letters of share groups, Spring Kafka and Kafka Connect."""

from __future__ import annotations

import time

import pytest

from blumfeld.client.admin.purge import purge_topic
from tests.console.browser import LOOK, WINDOWS
from tests.console.console_client import ConsoleClient
from tests.helpers.dead_letter_headers import WRITERS, connect, share_group, spring

pytestmark = pytest.mark.slow

KEY, VALUE = b"\xfftable\r\n", b"\0\0\0\0\7\x80 two coffees\r\n"
HEADERS = [("trace", b"\xfe"), ("trace", None), ("", b"")]
OLD_MS = int(time.time() * 1000) - 3_600_000


class Queue:
    """A source topic with three partitions, and a dead letter queue with one."""

    def __init__(self, kafka, console_client):
        self.kafka, self.console_client = kafka, console_client
        self.source, self.name = kafka.topic(partitions=3), kafka.topic()

    def add_original(self, value=VALUE, key=KEY, timestamp=OLD_MS):
        self.kafka.produce(self.source, value, key=key, headers=HEADERS, partition=2, timestamp=timestamp)

    async def add_letter(self, write, value=VALUE, key=KEY):
        """Write a letter for offset 0 of partition 2, and return the page that its Replay link leads to."""
        headers = [*([] if write is share_group else HEADERS), *write(self.source, 2, 0)]
        self.kafka.produce(self.name, value, key=key, headers=headers, timestamp=OLD_MS)
        listed = await self.console_client.get(f"/topics/{self.name}/messages")
        return await self.console_client.get(listed.soup.find("a", string="Replay …")["href"])

    async def delete_original(self):
        await purge_topic(self.console_client.console.cluster, self.source)

    def replayed(self, topic=None):
        """Return the records that have a current timestamp."""
        records = self.kafka.consume(topic or self.source)
        return [(r.partition, r.key, r.value, list(r.headers)) for r in records if r.timestamp >= OLD_MS + 3_600_000]


@pytest.fixture
def queue(kafka, console_client):
    return Queue(kafka, console_client)


@pytest.mark.parametrize("write", WRITERS)
async def test_the_exact_record_returns_to_its_partition_with_the_current_time(queue, console_client, write):
    queue.add_original()
    done = await console_client.send(await queue.add_letter(write), "Replay")
    assert "Produced to partition 2 at offset 1." in done.main
    assert queue.replayed() == [(2, KEY, VALUE, HEADERS)]


@pytest.mark.parametrize(("write", "headers"), [(share_group, []), (spring, HEADERS)])
async def test_the_copy_is_sent_if_another_record_has_the_offset(queue, console_client, write, headers):
    queue.add_original(b"another record")
    form = await queue.add_letter(write)
    assert ("lacks the original's headers" in form.main) == (not headers)
    await console_client.send(form, "Replay")
    assert queue.replayed() == [(2, KEY, VALUE, headers)]


@pytest.mark.parametrize(("key", "value"), [(None, None), (KEY, None), (None, b"")])
async def test_a_letter_without_a_copy_sends_the_original_or_nothing(queue, console_client, key, value):
    queue.add_original()
    form = await queue.add_letter(share_group, value, key)
    assert "This is the original record." in form.main
    await console_client.send(form, "Replay")
    assert queue.replayed() == [(2, KEY, VALUE, HEADERS)]
    await queue.delete_original()
    for refused in await console_client.get(form.url), await console_client.send(form, "Replay"):
        assert (refused.status, "has no copy of the value" in refused.main) == (400, True)
    assert queue.replayed() == []


@pytest.mark.parametrize(("original", "reason"), [({"timestamp": OLD_MS + 1}, "is newer"), ({"key": b"x"}, "differs")])
async def test_a_record_of_a_recreated_topic_is_not_taken_for_the_original(queue, original, reason):
    queue.add_original(**original)
    refused = await queue.add_letter(share_group, None)
    assert (reason in refused.main, refused.soup.select("main form")) == (True, [])


async def test_a_missing_source_topic_is_not_created(queue, console_client, kafka):
    kafka.delete_topic(queue.source)
    assert (await console_client.send(await queue.add_letter(connect), "Replay")).status == 404
    assert queue.source not in kafka.topics()


async def test_a_tombstone_is_sent_only_after_a_warning(queue, console_client):
    queue.add_original(None)
    form = await queue.add_letter(connect, None)
    assert "The original is a tombstone." in form.main
    assert "Produce a copy" not in (await console_client.get(form.url.removesuffix("/replay"))).main
    await console_client.send(form, "Replay the tombstone")
    assert queue.replayed() == [(2, KEY, None, HEADERS)]


async def test_only_the_record_that_was_shown_is_sent(queue, console_client):
    queue.add_original()
    form = await queue.add_letter(share_group)
    await queue.delete_original()
    again = await console_client.send(form, "Replay")
    assert ("has changed" in again.main, queue.replayed()) == (True, [])
    await console_client.send(again, "Replay")
    assert queue.replayed() == [(2, KEY, VALUE, [])]


async def test_an_aborted_original_has_a_warning(queue, kafka):
    with kafka.transaction() as transaction:
        transaction.produce(queue.source, VALUE, key=KEY, partition=2)
        transaction.abort()
    form = await queue.add_letter(share_group)
    await queue.console_client.until(form.url, lambda page: "transaction is aborted" in page.main)


async def test_the_destination_can_be_changed(queue, console_client, kafka):
    form, other = await queue.add_letter(spring), kafka.topic()
    assert "Enter the topic" in (await console_client.send(form, "Replay", topic=" ")).main
    assert "Partition 2 does not exist" in (await console_client.send(form, "Replay", topic=other)).main
    await console_client.send(form, "Replay", topic=other, partition="")
    assert (queue.replayed(), queue.replayed(other)) == ([], [(0, KEY, VALUE, HEADERS)])


async def test_other_records_and_read_only_consoles_offer_no_replay(queue, console_client, kafka):
    kafka.produce(queue.source, "replayed with its headers", headers=spring(queue.source, 2, 0), partition=0)
    assert "Replay" not in (await console_client.get(f"/topics/{queue.source}/messages")).main
    assert "not a dead letter" in (await console_client.get(f"/topics/{queue.source}/messages/0/0/replay")).main
    form = await queue.add_letter(spring)
    async with ConsoleClient(kafka.bootstrap_servers, is_read_only=True) as reader:
        for path in "", "/0/0":
            assert "Replay" not in (await reader.get(f"/topics/{queue.name}/messages{path}")).main
        assert not (await reader.get(form.url)).soup.select("main form")


@pytest.mark.asyncio(loop_scope="session")
async def test_a_dead_letter_is_replayed_in_a_browser(browser, kafka):
    source, queue = kafka.topic(partitions=3), kafka.topic()
    kafka.produce(source, {"amount": 7}, key="table 4", headers={"trace": "a1"}, partition=2)
    kafka.produce(queue, {"amount": 9}, key="table 5", headers=spring(source, 1, 129))
    kafka.produce(queue, None, headers=share_group(source, 2, 0))
    for offset, (scheme, width) in enumerate(WINDOWS, start=1):
        page = await browser.open(f"/topics/{queue}/messages", width=width, is_dark=scheme == "dark")
        await browser.keep_picture(page)
        await page.get_by_role("link", name="Replay …").first.click()
        await page.get_by_text("This is the original record.").wait_for()
        assert await page.evaluate(LOOK) == {"titles": 1, "beyond": 0, "unnamed": []}
        await browser.keep_picture(page)
        await page.get_by_role("button", name="Replay").click()
        await page.get_by_text(f"Produced to partition 2 at offset {offset}.").wait_for()
    assert [(record.partition, record.key) for record in kafka.consume(source)] == [(2, b"table 4")] * 3


async def test_springs_numbers_and_broken_json_are_readable(console_client, kafka):
    letters = kafka.topic()
    kafka.produce(letters, '{"amount": 1', headers=spring("orders", 2, 1234567))
    page = await console_client.get(f"/topics/{letters}/messages/0/0")
    assert "kafka_dlt-original-offset 1234567" in " ".join(page.soup.get_text(" ").split())
    assert "The content is not valid JSON." in page.main
