"""Tests of the console with a schema registry: decoding, searching, producing and the schema pages."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import pytest

from blumfeld.console.schemas import Schema, Schemas
from blumfeld.schemas.registry_client import RegistryClient
from blumfeld.schemas.serde import Serde
from blumfeld.testing import Kafka, unique_name
from tests.console.browser import LOOK, WINDOWS
from tests.console.console_client import ConsoleClient, site_of
from tests.console.message_pages import url, values
from tests.schemas.registry_fixture import registry_fixture  # noqa: F401
from tests.schemas.samples import ORDERS, SAMPLES

if TYPE_CHECKING:
    from playwright.async_api import Page

    from tests.console.browser import Browser

FIRST, SECOND = (json.dumps(order, ensure_ascii=False) for order in ORDERS)


def console(kafka: Kafka, registry: RegistryClient, **options: bool) -> ConsoleClient:
    return ConsoleClient(kafka.bootstrap_servers, schemas=Schemas(registry=registry), **options)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["AVRO", *(pytest.param(n, marks=pytest.mark.full) for n in ("PROTOBUF", "JSON"))])
async def test_records_are_decoded_searched_and_produced(kafka: Kafka, registry: RegistryClient, name: str) -> None:
    topic, serde = kafka.topic(), Serde(registry)
    old, new = map(serde.encoder, SAMPLES[name].register(registry, topic))
    kafka.produce(topic, old.encode(ORDERS[0]))
    data, header = new.encode_with_header(ORDERS[1])
    kafka.produce(topic, data, headers=[header])
    messages = f"/topics/{topic}/messages"
    # Each console starts without cached schemas.
    async with console(kafka, registry) as console_client:
        assert values(await console_client.get(url(topic, q=".amount > 290"))) == [SECOND]
    async with console(kafka, registry) as console_client:
        assert "could not decode" not in (await console_client.get(url(topic, q=".amount > 290"))).main
    async with console(kafka, registry) as console_client:
        assert (await console_client.get(f"{messages}/download?format=jsonl&all=1&q=.amount=7")).html.count("\n") == 1
        assert old.title in (await console_client.get(f"{messages}/0/0")).main
        assert values(await console_client.get(url(topic))) == [SECOND, FIRST]

        form = await console_client.get(f"{messages}/new")
        assert (
            "amount"
            in (await console_client.send(form, "Produce", value='{"amount": "x"}')).soup.select_one(".bad").text
        )
        await console_client.send(form, "Produce", value=SECOND)
        copy = await console_client.get(f"{messages}/new?partition=0&offset=1")
        await console_client.send(copy, "Produce")
        await console_client.send(copy, "Produce", value=SECOND.replace("300", "301"))
    sent, same, edited = kafka.consume(topic)[2:]
    assert (sent.value, same.value, list(same.headers)) == (new.encode(ORDERS[1]), data, [header])
    assert serde.decode(edited.value, "value", edited.headers).value["amount"] == 301


def marked(page) -> list[str]:
    """Return the offset and column of each `no schema` label in a list of records."""
    cells = (label.find_parent("td") for label in page.soup.find_all(class_="badge", string="no schema"))
    return [f"{cell.parent.select('td')[2].get_text()} {cell['data-title']}" for cell in cells]


async def test_plain_records_are_marked_in_a_topic_with_a_schema(kafka: Kafka, registry: RegistryClient) -> None:
    topic, other = kafka.topic(), kafka.topic()
    order = Serde(registry).encoder(SAMPLES["AVRO"].register(registry, topic, count=1)[0])
    data, header = order.encode_with_header(ORDERS[0])
    kafka.produce(topic, order.encode(ORDERS[0]), FIRST, None, key="the keys have no schema")
    kafka.produce(topic, data, headers=[header])
    kafka.produce(other, b"\6tea", key=b"tea")
    async with console(kafka, registry) as console_client:
        assert marked(await console_client.get(url(topic))) == ["1 value"]
        pages = [await console_client.get(f"/topics/{topic}/messages/0/{offset}") for offset in range(2)]
        assert ["Value no schema" in page.main for page in pages] == [False, True]
        assert marked(await console_client.get(url(other))) == []
        for part in "key", "value":
            await console_client.console.schemas.put(other, Schema(part, "avsc", '"string"'))
        assert marked(await console_client.get(url(other))) == ["0 key"]


@pytest.mark.asyncio(loop_scope="session")
async def test_a_plain_record_stands_out_in_a_browser(browser: Browser, kafka: Kafka, registry: RegistryClient) -> None:
    topic = kafka.topic()
    order = Serde(registry).encoder(SAMPLES["AVRO"].register(registry, topic, count=1)[0])
    kafka.produce(topic, order.encode(ORDERS[0]), FIRST, order.encode(ORDERS[0]), key="table 4")
    async with site_of(kafka.bootstrap_servers, schemas=Schemas(registry=registry)) as site:
        page = await browser.open(site + url(topic))
        assert await page.locator("#records tbody tr").nth(1).get_by_text("no schema").is_visible()
        await browser.close()


async def test_the_form_keeps_exact_numbers_and_union_branches(kafka: Kafka, registry: RegistryClient) -> None:
    def record(name: str, **types: object) -> dict[str, object]:
        return {"type": "record", "name": name, "fields": [{"name": n, "type": kind} for n, kind in types.items()]}

    schema = record(
        "Loan",
        total={"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2},
        at={"type": "int", "logicalType": "time-millis"},
        outcome=[record("Approved", by="string"), record("Rejected", by="string")],
    )
    topic = kafka.topic()
    registry.register(f"{topic}-value", json.dumps(schema))
    text = '{"total": 987654321098765.43, "at": "09:30:00.0019", "outcome": %s}'
    async with console(kafka, registry) as console_client:
        form = await console_client.get(f"/topics/{topic}/messages/new")
        assert (
            "Approved and Rejected" in (await console_client.send(form, "Produce", value=text % '{"by": "Ada"}')).main
        )
        assert (
            "was truncated"
            in (await console_client.send(form, "Produce", value=text % '{"Rejected": {"by": "Ada"}}')).html
        )
        copy = await console_client.get(f"/topics/{topic}/messages/new?partition=0&offset=0")
        await console_client.send(
            copy, "Produce", value=copy.soup.select_one("[name=value]").text.replace("Ada", "Bob")
        )
    assert [Serde(registry).decode(sent.value, as_json=True).value for sent in kafka.consume(topic)] == [
        {"total": "987654321098765.43", "at": "09:30:00.001000", "outcome": {"Rejected": {"by": name}}}
        for name in ("Ada", "Bob")
    ]


async def test_an_unreachable_registry_does_not_hide_records(kafka: Kafka, refusing_address: str) -> None:
    topic = kafka.topic()
    kafka.produce(topic, b'\0\0\0\0\7{"a": 1}', b"\0\0\0\0\7\2", "plain")
    async with console(kafka, RegistryClient(f"http://ada:s3cret@{refusing_address}")) as console_client:
        pages = [await console_client.get(path) for path in (url(topic), "/schemas", f"/topics/{topic}/messages/new")]
    assert values(pages[0]) == ["plain", "00 00 00 00 07 02", '{"a": 1}']
    assert "records that lack the topic's schema are not marked" in pages[0].main
    assert [page.status for page in pages] == [200, 502, 200]
    assert all("Cannot reach the schema registry" in page.main and "s3cret" not in page.html for page in pages)


async def test_a_search_says_what_it_could_not_decode(
    kafka: Kafka, registry: RegistryClient, refusing_address: str, caplog: pytest.LogCaptureFixture
) -> None:
    topic, readable = kafka.topic(), kafka.topic()
    kafka.produce(topic, b"\0\0\0\7\7\x0e")
    kafka.produce(readable, "plain", b'\0\0\0\7\7{"count": 8}', None)
    notice = "The search could not decode some records"
    stopped = RegistryClient(f"http://{refusing_address}")
    for client, reason in ((stopped, "Cannot reach"), (registry, "schema is unknown"), (None, "needs --registry")):
        async with console(kafka, client) as console_client:
            page = await console_client.get(url(topic, q=".count=7"))
            assert all(text in page.main for text in ("0 matched", notice, reason))
            assert notice not in (await console_client.get(url(topic))).main
            assert notice not in (await console_client.get(url(readable, q=".count=7"))).main
    async with console(kafka, stopped) as console_client:
        download = f"/topics/{topic}/messages/download?format=jsonl&all=1"
        assert (await console_client.get(download)).html.count("\n") == 1
        with pytest.raises(AssertionError):  # how httpx reports an ASGI response that does not end
            await console_client.get(f"{download}&q=.count=7")
    assert f"The download of {topic} is incomplete" in caplog.text


@pytest.mark.slow
async def test_a_read_only_console_checks_but_does_not_register(kafka: Kafka, registry: RegistryClient) -> None:
    subject = f"{kafka.topic()}/a b"
    async with console(kafka, registry, is_read_only=True) as console_client:
        form = await console_client.get("/schemas/new")
        assert not form.soup.select("[formaction]")
        assert "Compatible" in (await console_client.send(form, "Check", subject=subject, schema='"int"')).main
        fields = {"token": form.soup.select_one("[name=token]")["value"], "subject": subject, "schema": '"int"'}
        assert "read-only" in (await console_client.post("/schemas/new", fields)).main
        assert (await console_client.get("/schemas/subject?name=missing")).status == 404
    assert subject not in registry.subjects()


async def test_the_form_offers_an_example_or_says_that_there_is_none(kafka: Kafka, registry: RegistryClient) -> None:
    topic = kafka.topic()
    SAMPLES["AVRO"].register(registry, topic)
    registry.register(f"{topic}-key", '{"type": "integer", "minimum": 2, "maximum": 1}', "JSON")
    async with console(kafka, registry) as console_client:
        form = await console_client.get(f"/topics/{topic}/messages/new")
        assert f"No valid example could be made from version 1 of {topic}-key" in form.main
        assert f"This is an example of version 2 of {topic}-value" in form.main
        await console_client.send(form, "Produce")
    [sent] = kafka.consume(topic)
    assert (sent.key, Serde(registry).decode(sent.value).value["customer"]) == (None, {"name": "example"})


async def test_referenced_schemas_are_deleted_only_after_their_users(kafka: Kafka, registry: RegistryClient) -> None:
    topic = f"{unique_name('shop')}/a b"
    SAMPLES["AVRO"].register(registry, topic)
    order, customer = f"{topic}-value", f"{topic}-customer"
    async with console(kafka, registry) as console_client:

        async def confirmation(name: str, **query: object):
            return await console_client.get(f"/schemas/delete?{urlencode({'name': name, **query})}")

        blocked = await confirmation(customer)
        assert (f"{order}, version 2" in blocked.main, blocked.soup.select("main form")) == (True, [])
        assert (await confirmation(order, version="latest")).status == 400
        form = await confirmation(order, version=2)
        assert "Nothing was deleted" in (await console_client.send(form, "Delete", name="other")).main
        assert "Version 2 (deleted)" in (await console_client.send(form, "Delete", name=order)).main
        assert (registry.versions(order), registry.versions(order, deleted=True)) == ([1], [1, 2])
        await console_client.send(await confirmation(order, version=2), "Delete permanently", name=order)
        assert registry.versions(order, deleted=True) == [1]

        assert order not in (await console_client.send(await confirmation(order), "Delete", name=order)).soup.table.text
        listed = await console_client.get(f"/schemas?{urlencode({'deleted': 1, 'q': order})}")
        assert [row["state"] for row in listed.rows()] == ["soft-deleted"]
        refused = await console_client.send(await confirmation(customer), "Delete", name=customer, mode="permanent")
        assert f"referenced by version 1 of {order}" in refused.main
        assert registry.versions(customer) == [1]
        for name in order, customer:
            await console_client.send(await confirmation(name), "Delete", name=name, mode="permanent")
    assert {order, customer}.isdisjoint(registry.subjects(deleted=True))


async def test_compatibility_levels_can_be_changed(kafka: Kafka, registry: RegistryClient) -> None:
    subject = unique_name("subject")
    registry.register(subject, '"int"')
    registry.request("PUT", "config", subject, body={"normalize": True})
    async with console(kafka, registry) as console_client:
        own, default = [await console_client.get(f"/schemas/compatibility?name={name}") for name in (subject, "")]
        await console_client.send(own, "Save", level="NONE")
        try:
            assert "level: FULL." in (await console_client.send(default, "Save", level="FULL")).main
            assert registry.compatibility_level(subject) == "NONE"
            await console_client.send(own, "Save", level="inherit")
            assert registry.compatibility_level(subject) == "FULL"
            assert registry.request("GET", "config", subject) == {"normalize": True}
            assert (await console_client.send(default, "Save", level="inherit")).status == 400
        finally:
            registry.request("DELETE", "config")


@pytest.mark.parametrize(
    ("options", "has_token", "reason"),
    [({"is_read_only": True}, True, "read-only"), ({}, False, "expired"), ({"password": "secret"}, True, "Log in")],
)
async def test_schema_changes_are_protected(kafka: Kafka, registry: RegistryClient, options, has_token, reason) -> None:
    subject = unique_name("subject")
    registry.register(subject, '"int"')
    async with console(kafka, registry, **options) as console_client:
        token = (await console_client.get("/schemas/new")).soup.select_one("[name=token]")["value"] if has_token else ""
        for action in "delete", "compatibility":
            fields = {"token": token, "name": subject, "level": "NONE"}
            assert reason in (await console_client.post(f"/schemas/{action}?name={subject}", fields)).main
    assert (registry.versions(subject), registry.compatibility_level(subject)) == ([1], "BACKWARD")


async def test_local_protobuf_schemas_import_files_of_their_directory(tmp_path: Path) -> None:
    sample = SAMPLES["PROTOBUF"]
    (tmp_path / "shop").mkdir()
    (tmp_path / sample.reference_name).write_text(sample.reference)
    (tmp_path / "orders-value.proto").write_text(sample.versions[0])
    decoder = await Schemas(str(tmp_path)).decoder("orders")
    for prefix in (b"", b"\0\0\0\0\7\0", b"\0\0\0\0\7\2\x10"):  # the last index matches no message
        assert decoder.decode("value", prefix + b"\x12\x05\x0a\x03Ada").value == [("customer", [("name", "Ada")])]


@pytest.mark.asyncio(loop_scope="session")
async def test_schema_pages_in_a_browser(browser: Browser, kafka: Kafka, registry: RegistryClient) -> None:
    async def check_layout(page: Page) -> None:
        await page.wait_for_load_state()  # after a click, text can appear before the style sheets have loaded
        for colours, width in WINDOWS:
            await page.emulate_media(color_scheme=colours)
            await page.set_viewport_size({"width": width, "height": 900})
            await browser.keep_picture(page)
            assert await page.evaluate(LOOK) == {"titles": 1, "beyond": 0, "unnamed": []}, (page.url, width)

    topic, sample = kafka.topic(), SAMPLES["AVRO"]
    subject = f"{topic}-value"
    sample.register(registry, topic, count=1)
    async with site_of(kafka.bootstrap_servers, schemas=Schemas(registry=registry)) as site:
        page = await browser.open(f"{site}/topics")
        await page.get_by_role("link", name="Schemas", exact=True).click()
        await page.goto(f"{page.url}?q={topic}")
        await check_layout(page)
        await page.get_by_role("link", name=subject).click()
        await page.get_by_role("link", name="New version").click()

        await page.fill("[name=schema]", sample.versions[1].replace(', "default": ""', ""))
        await page.get_by_role("button", name="Check compatibility").click()
        assert "note" in await page.get_by_role("alert").inner_text()
        await check_layout(page)
        await page.fill("[name=schema]", sample.versions[1])
        await page.get_by_role("button", name="Check compatibility").click()
        await page.get_by_text("Compatible (BACKWARD).", exact=True).wait_for()
        assert registry.versions(subject) == [1]

        await page.get_by_role("button", name="Register").click()
        await page.get_by_text("Registered the schema").wait_for()
        assert registry.versions(subject) == [1, 2]
        await check_layout(page)
        assert '"note"' in "".join(await page.locator(".diff ins").all_inner_texts())
        await page.get_by_role("link", name="Version 1", exact=True).click()
        await page.get_by_role("button", name="Compare").click()
        await page.locator(".diff del", has_text='"note"').wait_for()

        await page.get_by_role("link", name="Compatibility").click()
        await page.get_by_role("radio", name="NONE").check()
        await check_layout(page)
        await page.get_by_role("button", name="Save").click()
        await page.get_by_role("link", name=topic, exact=True).click()
        await page.get_by_role("link", name="Produce a record").click()
        await page.get_by_text("This is an example").wait_for()
        await check_layout(page)
        await page.get_by_role("button", name="Produce").click()
        await page.get_by_text("Produced to partition").wait_for()
        await page.goto(f"{site}/schemas/delete?name={topic}-customer")
        await check_layout(page)
        await page.get_by_role("link", name=f"{subject}, version 2").click()
        await page.get_by_role("link", name="Delete version 2").click()
        await page.get_by_label("Type the subject name").fill(subject)
        await check_layout(page)
        await page.keyboard.press("Enter")
        await page.get_by_text("Soft-deleted version 2").wait_for()
        assert (registry.versions(subject), registry.compatibility_level(subject)) == ([1], "NONE")
        await browser.close()


async def test_subjects_are_listed_with_format_and_latest_version(kafka: Kafka, registry: RegistryClient) -> None:
    prefix = unique_name("listed")
    registry.register(f"{prefix}-a", '"int"')
    registry.register(f"{prefix}-a", '"long"')
    registry.register(f"{prefix}-b", '{"type": "string"}', "JSON")
    async with console(kafka, registry) as console_client:
        rows = (await console_client.get(f"/schemas?q={prefix}")).rows()
    assert [(row["format"], row["version"]) for row in rows] == [("Avro", "2"), ("JSON Schema", "1")]
