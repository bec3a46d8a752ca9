"""The readers that follow a topic: `consume`, `consume --group` and the console's live tail."""

from __future__ import annotations

import asyncio
import io
import re
from collections.abc import Sequence
from dataclasses import fields

from blumfeld.cli.records import record_reading
from blumfeld.cli.records.consume_options import ConsumeOptions
from blumfeld.cli.records.output_sinks import Sink
from blumfeld.cli.records.record_writer import RecordWriter
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.testing.simulation import World
from tests.console.console_client import ConsoleClient
from tests.console.message_pages import url, values
from tests.sim.readers.model import TOPIC, Notice, Read

NEW_PARTITIONS_WITHIN_S = 10


def notices_in(text: str) -> list[Notice]:
    """Parse a warning or the notice of a page."""
    if "was recreated" in text:
        return [Notice(None)]
    if gone := re.search(rf"{TOPIC}-(\d+) no longer exists", text):
        return [Notice(int(gone[1]))]
    found = re.findall(rf"(?:{TOPIC}-|partition )(\d+)\b.*?at offset (\d+)", text)
    assert found, f"an unknown notice: {text}"
    return [Notice(int(partition), int(offset)) for partition, offset in found]


def consume_options(**given: object) -> ConsumeOptions:
    unset = {field.name: False if field.type == "bool" else None for field in fields(ConsumeOptions)}
    return ConsumeOptions(**unset | {"topics": (TOPIC,), "partition": ()} | given)


class Consume:
    """`blumfeld consume` on a host of its own. This object is also its printer."""

    def __init__(self, world: World, monkeypatch, **options: object) -> None:
        self.output: list[Read | Notice] = []
        self.printed = 0
        self.writer = RecordWriter(Sink(io.BytesIO()))
        self.host = world.universe.host(f"reader-{len(world.universe.hosts)}")
        self._options = consume_options(**options)
        self._servers = world.bootstrap_servers
        monkeypatch.setattr(record_reading.click, "echo", lambda text, err: self.output.extend(notices_in(text)))
        self.run = self.host.run(self._run())

    def _connect(self) -> ClusterClient:
        return ClusterClient(self.host.env(), self._servers, unknown_topic_s=1)

    async def _run(self) -> None:
        cluster, options = self._connect(), self._options
        if options.group is None:
            await record_reading.print_from_positions(cluster, options, self)
        else:
            await record_reading.print_in_group(cluster, options, options.group, self)

    async def show_all(self, records: Sequence[Consumed]) -> None:
        self.output += [Read(record.partition, record.offset, record.value.decode()) for record in records]
        self.printed += len(records)

    async def pause(self) -> None:
        self.host.pause()
        await asyncio.sleep(1)  # the pending fetch expires

    async def catch_up(self) -> None:
        self.host.resume()
        await asyncio.sleep(NEW_PARTITIONS_WITHIN_S)
        if self.run.task.done():
            self.run.task.result()

    async def close(self) -> None:
        self.host.kill()


class LiveTail:
    """A browser that follows the link of the live tail."""

    def __init__(self, world: World) -> None:
        self.output: list[Read | Notice] = []
        self._console_client = ConsoleClient(world.bootstrap_servers, env=world.universe.host("console").env())
        self._link = url(TOPIC, **{"from": "live"})

    async def pause(self) -> None:
        """Do nothing, because pages are loaded only by `catch_up`."""

    async def catch_up(self) -> None:
        page = await self._console_client.get(self._link)
        self._link = f"{page.soup.select_one('a[data-follow=prepend]')['href']}&wait=1"
        for notice in page.soup.select("#reading .notice"):
            self.output += notices_in(notice.get_text())
        rows = [row.select("td") for row in page.soup.select("#records tbody > tr")]
        places = [(int(cells[1].get_text()), int(cells[2].get_text())) for cells in rows]
        self.output += [Read(*place, value) for place, value in zip(places, values(page), strict=True)][::-1]

    async def close(self) -> None:
        await self._console_client.__aexit__(None, None, None)
