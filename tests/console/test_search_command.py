"""Tests that the command under a search prints the page's records, in the page's order."""

from __future__ import annotations

import json
import random
import shutil
import subprocess
import time

import pytest

from blumfeld.console.schemas import Schema, Schemas
from blumfeld.schemas.serde import Serde
from blumfeld.testing import unique_name
from tests.cli.shell import blumfeld
from tests.console.console_client import ConsoleClient
from tests.console.message_pages import url
from tests.schemas.registry_fixture import registry_fixture  # noqa: F401
from tests.schemas.samples import SAMPLES

pytestmark = pytest.mark.slow

NAMES = ("Ada", "O'Brien $(id) `id`!", "Müller", "zero\u200bwidth")
FILTERS = (
    "",
    ".amount > 40",
    "-Ada",
    '"O\'Brien $(id) `id`!"',
    "müller OR key:table-2",
    "zero\u200bwidth",
    "value=null",
)


def shell_words(command):
    """Split a command line with a real shell."""
    script = f"blumfeld() {{ printf '%s\\0' \"$@\"; }}; {command}"
    return subprocess.run(["bash", "-c", script], capture_output=True, check=True).stdout.decode().split("\0")[:-1]


@pytest.mark.skipif(not shutil.which("bash"), reason="the command is quoted for a POSIX shell")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(1, 6))])
async def test_the_command_prints_the_records_of_the_page(kafka, registry, seed):
    rng, serde = random.Random(seed), Serde(registry)
    start_ms = int(time.time() * 1000)  # retention would delete records with a fixed, old timestamp
    topic = kafka.topic(f"{'' if seed % 2 else '-'}{unique_name('orders')}", partitions=3)
    order = serde.encoder(SAMPLES[list(SAMPLES)[seed % 3]].register(registry, topic, count=1)[0])
    optional = serde.register(f"{topic}-note", '["null", "string"]')

    def produce(producer, batches):
        for _ in range(batches):
            orders = [{"amount": rng.randrange(99), "customer": {"name": rng.choice(NAMES)}} for _ in range(5)]
            values = [*map(order.encode, orders), json.dumps(orders[0]), optional.encode(rng.choice((None, "Ada")))]
            timestamp = start_ms + rng.randrange(20)  # out of order, and often equal
            producer.produce(
                topic, *values, key=f"table-{rng.randrange(4)}", partition=rng.randrange(3), timestamp=timestamp
            )

    produce(kafka, 20)
    with kafka.transaction() as aborted:
        produce(aborted, 3)
        aborted.abort()
    compared = 0
    async with ConsoleClient(kafka.bootstrap_servers, schemas=Schemas(registry=registry)) as console_client:
        with kafka.transaction() as still_open:
            produce(still_open, 3)
            produce(kafka, 5)
            starts = [("newest", ""), ("live", ""), ("start", ""), ("offset", 9), ("time", start_ms + 10)]
            for number, words in enumerate(("", *FILTERS, "")):
                start, at = starts[(number + seed) % len(starts)]
                options = {"only": rng.choice(("", "committed")), "partition": rng.choice(("", "", 1)), "from": start}
                page = await console_client.get(url(topic, q=words, at=at, **options))
                if more := page.soup.find("a", string="Load more"):
                    page = rng.choice((page, await console_client.get(more["href"])))
                produce(kafka, 1)  # later records must not change the result
                shown = [f"{row['partition']}/{row['offset']}" for row in page.rows("records")]
                assert page.soup.select_one("#same").has_attr("hidden") == (not shown)
                if shown:
                    command, *arguments = shell_words(page.soup.select_one("#same code").get_text())
                    done = blumfeld(command, "--format", "{partition}/{offset}", *arguments)
                    assert done.stdout.split() == shown, (page.url, done.stderr)
                    compared += 1
    assert compared >= 7


async def test_a_search_that_the_command_cannot_repeat_says_why(console_client, kafka):
    topic = kafka.topic()
    kafka.produce(topic, b"\6tea")
    await console_client.console.schemas.put(topic, Schema("value", "avsc", '"string"'))
    for query, reason in ({"only": "aborted"}, "select aborted records"), ({"q": "tea"}, "use the schemas"):
        page = await console_client.get(url(topic, **query))
        assert (f"because it cannot {reason}" in page.main, page.soup.select(".command")) == (True, [])


def test_invalid_ranges_are_rejected(kafka):
    topic = kafka.topic()
    for arguments, reason in (
        (("--ranges", "0:5-1"), "PARTITION:FIRST-LAST"),
        (("--ranges", "7:0-1"), "partition 7"),
        (("--ranges", "0:0-1", "--follow"), "--ranges takes one topic"),
        (("--newest-first",), "requires --ranges"),
    ):
        done = blumfeld("consume", topic, *arguments, bootstrap=kafka.bootstrap_servers)
        assert (bool(done.returncode), reason in done.stderr, "Traceback" in done.stderr) == (True, True, False), done
