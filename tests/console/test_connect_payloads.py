"""Tests how the console shows Kafka Connect's JSON."""

from __future__ import annotations

import json

from blumfeld.testing import Kafka
from tests.client.connect_records import KEY, PRICE, VALUE, envelope
from tests.console.console_client import ConsoleClient
from tests.console.message_pages import url, values


async def test_pages_show_the_payload_and_downloads_the_stored_form(
    console_client: ConsoleClient, kafka: Kafka
) -> None:
    name, malformed = kafka.topic(), envelope(PRICE, "n/a")
    kafka.produce(name, VALUE, key=KEY)
    kafka.produce(name, malformed)
    other, change = values(await console_client.get(url(name)))
    assert other == malformed.decode()
    assert change.startswith('payload {"before": null, "after": {"id": 1.50, "day": "2026-03-01"')

    found = await console_client.get(url(name, q=".payload.after.price=-12.99", columns=".payload.after.zero"))
    assert [row[".payload.after.zero"] for row in found.rows("records")] == ["0.00000000"]

    found = await console_client.get(url(name, q="key.id=1.5 .op=r", columns=".after.day key.id"))
    assert [(row[".after.day"], row["key.id"]) for row in found.rows("records")] == [("2026-03-01", "1.50")]
    assert "orders 'noon' as text" in (await console_client.get(url(name, q=".after.at>noon"))).main
    warned = (await console_client.get(url(name, q=".after.at=noon OR .after.day>2026-03-01 08:30"))).main
    assert (warned.count("compares 'noon' as text"), warned.count("'08:30' as separate text")) == (1, 1)

    path = f"/topics/{name}/messages"
    shown, stored = await console_client.get(f"{path}/0/0"), await console_client.get(f"{path}/0/0?as=json")
    assert "shown without its schema" in shown.main
    assert ("-12.99" in shown.main, "struct" in shown.main, "struct" in stored.main) == (True, False, True)
    download = await console_client.get(f"{path}/download?format=jsonl&all=1")
    assert json.loads(download.html.splitlines()[0])["value"] == VALUE.decode()
