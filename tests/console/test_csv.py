"""Tests that a CSV download has the keys and values that the page shows."""

from __future__ import annotations

import csv
import io
from urllib.parse import urlencode

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.console.contents import DecodeResult, to_json_value
from blumfeld.console.exports import as_shown, csv_line
from blumfeld.console.schemas import MAX_UNKNOWN_IDS, Schema, Schemas
from blumfeld.schemas.registry_client import RegistryClient
from blumfeld.testing import Message
from tests.console.console_client import ConsoleClient
from tests.console.message_pages import url

TEA = b"\0\0\0\0\7\6tea"


def decoded(value):
    return DecodeResult("Avro", to_json_value(value))


@pytest.mark.parametrize(
    ("data", "result", "view", "cell"),
    [
        (TEA, decoded({"item": "thé"}), "", '"{""item"": ""thé""}"'),
        (TEA, decoded("tea"), "json", '"tea"'),
        (TEA, decoded("=1+1"), "", '"\'=1+1"'),
        (TEA, decoded("\ud800"), "", r'"\ud800"'),
        (TEA, decoded(-5), "", '"-5"'),
        (TEA, decoded(""), "", '""'),
        (TEA, decoded(None), "", '"null"'),
        (b"", decoded({}), "", '"{}"'),  # a Protobuf message of defaults, with its ID in a header
        (None, decoded(None), "", ""),  # a tombstone of an internal topic
        (TEA, decoded("tea"), "hex", '"\0\0\0\0\7\6tea"'),
        (TEA, DecodeResult("", problem="The data does not match"), "", '"\0\0\0\0\7\6tea"'),
        (b'\0\0\0\0\7{"a":1.10}', None, "", '"{""a"":1.10}"'),
        (b"\0\0\0\0\7{broken", None, "", '"\0\0\0\0\7{broken"'),
        (b"\0\0\0\x2a", None, "", '"42"'),
        (b"\xff" * 8, None, "", '"-1"'),
        (b'{ "a":1 }', None, "", '"{ ""a"":1 }"'),
    ],
)
def test_cells(data, result, view, cell):
    record = as_shown(Consumed("orders", 0, 0, 0, data, data, ()), {"key": result, "value": result}, view)
    assert b"".join(csv_line(record)).decode().endswith(f",0,0,{cell},{cell},\r\n")


async def download(console_client, topic, **query):
    """Return the `value` column of a download."""
    page = await console_client.get(f"/topics/{topic}/messages/download?{urlencode({'format': 'csv', **query})}")
    return [row["value"] for row in csv.DictReader(io.StringIO(page.html, newline=""))]


@pytest.mark.parametrize(("view", "expected"), [("", "tea"), ("text", "\6tea")])
async def test_the_form_downloads_the_view_of_its_page(kafka, console_client, view, expected):
    topic = kafka.topic()
    kafka.produce(topic, b"\6tea")
    await console_client.console.schemas.put(topic, Schema("value", "avsc", '"string"'))
    form = (await console_client.get(url(topic, **{"as": view}))).form("CSV")
    fields = {field["name"]: field["value"] for field in form.select("input[type=hidden]")}
    assert await download(console_client, topic, **fields) == [expected]


async def test_an_unfiltered_download_does_not_need_the_registry(kafka, refusing_address):
    topic, schemas = kafka.topic(), Schemas(registry=RegistryClient(f"http://{refusing_address}"))
    kafka.produce(topic, TEA)
    async with ConsoleClient(kafka.bootstrap_servers, schemas=schemas) as console_client:
        assert await download(console_client, topic, all=1) == [TEA.decode()]


@pytest.mark.parametrize("search", ["", "value=tea"])
async def test_keys_that_resemble_schema_ids_do_not_hide_the_schema_of_a_value(kafka, kafka_registry, search):
    topic, schemas = kafka.topic(), Schemas(registry=RegistryClient(kafka_registry.url, timeout_s=60))
    kafka_registry.register(f"{topic}-value", '"string"', "AVRO")
    keys = [(number << 40).to_bytes(8) for number in range(1, MAX_UNKNOWN_IDS + 2)]
    kafka.produce_messages(topic, [*(Message(None, key=key) for key in keys), Message("tea")])
    async with ConsoleClient(kafka.bootstrap_servers, schemas=schemas) as console_client:
        assert (await download(console_client, topic, all=1, q=search))[-1:] == ["tea"]
