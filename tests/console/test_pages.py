"""Tests the pages without JavaScript, on a broker shared with other tests."""

from __future__ import annotations

import asyncio

import pytest
from starlette.datastructures import URL
from starlette.requests import Request

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.console import forms
from blumfeld.console.page import READ_ONLY
from blumfeld.console.templating import STATIC
from blumfeld.testing import Cluster, Kafka, unique_name
from tests.cli.shell import commit
from tests.console.console_client import ORIGIN, ConsoleClient


async def test_topic_is_created_expanded_and_deleted(console_client: ConsoleClient, kafka: Kafka) -> None:
    name = unique_name("console")
    form = await console_client.get("/new-topic")
    made = await console_client.send(form, "Create", name=name, partitions="2", configs="retention.ms=3600000\n\n")
    assert (made.status, made.url) == (200, f"/topics/{name}")
    assert f"Created topic {name}." in made.main
    assert [row["partition"] for row in made.rows()] == ["0", "1"]

    kafka.produce(name, "two coffees", "a tea", partition=1)
    found = await console_client.until(f"/topics?q={name}", lambda page: page.rows()[0]["records"] == "2")
    assert [(row["topic"], row["partitions"], row["replicas"], row["state"]) for row in found.rows()] == [
        (name, "2", "1", "healthy")
    ]
    assert f"Created topic {name}." not in found.main  # the notice is shown only once

    grown = await console_client.send(await console_client.get(f"/topics/{name}"), "Add partitions", partitions="5")
    assert len(grown.rows()) == 5
    refused = await console_client.send(grown, "Add partitions", partitions="4")
    assert refused.status >= 400
    assert "INVALID_PARTITIONS" in refused.main
    assert refused.form("Add partitions").select_one("[name=partitions]")["value"] == "4"

    farewell = await console_client.get(f"/topics/{name}/delete")
    assert "2 records will be deleted" in farewell.main
    assert "The topic was not deleted" in (await console_client.send(farewell, f"Delete {name}", name="another")).main
    gone = await console_client.send(farewell, f"Delete {name}", name=name)
    assert (gone.status, gone.url, gone.rows()) == (
        200,
        "/topics",
        [row for row in gone.rows() if row["topic"] != name],
    )
    assert f"Deleted topic {name}." in gone.main
    assert (await console_client.get(f"/topics/{name}")).status == 404


@pytest.mark.parametrize(
    ("fields", "complaint"),
    [
        ({"name": ""}, "Enter a topic name"),
        ({"name": "a b"}, "INVALID_TOPIC_EXCEPTION"),
        ({"name": "x", "partitions": "none"}, "partitions: expected an integer of at least 1, got 'none'"),
        ({"name": "x", "partitions": "0"}, "partitions: expected an integer of at least 1"),
        ({"name": "x", "replicas": "9" * 30}, "replicas: expected an integer"),
        ({"name": "x", "replicas": "7"}, "INVALID_REPLICATION_FACTOR"),
        ({"name": "x", "configs": "retention.ms"}, "expected name=value"),
        ({"name": "x", "configs": "<b>colour</b>=red"}, "INVALID_CONFIG"),
    ],
)
async def test_invalid_form_shows_the_error_and_keeps_the_input(
    console_client: ConsoleClient, fields: dict[str, str], complaint: str
) -> None:
    page = await console_client.send(await console_client.get("/new-topic"), "Create", **fields)
    assert page.status >= 400
    assert complaint in page.main
    assert not page.soup.select("main b")
    typed = page.form("Create")
    assert typed.select_one("[name=name]")["value"] == fields["name"]
    assert typed.select_one("textarea").get_text().strip() == fields.get("configs", "")


async def test_topic_config_is_set_and_reset(console_client: ConsoleClient, kafka: Kafka) -> None:
    name = kafka.topic()
    listed = await console_client.get(f"/topics/{name}/configs?q=retention.ms")
    row = next(row for row in listed.rows() if row["config"] == "retention.ms")
    assert row["value"].endswith("= 7 days")
    config = await console_client.get(f"/config?of=topic&id={name}&name=retention.ms")
    changed = await console_client.send(config, "Set", value="3600000")
    assert changed.url == f"/topics/{name}/configs"
    assert changed.rows()[0] == {"config": "retention.ms", "value": "3600000  = 1 h", "set by": "this topic"}
    again = await console_client.get(f"/config?of=topic&id={name}&name=retention.ms")
    assert "INVALID_CONFIG" in (await console_client.send(again, "Set", value="soon")).main
    back = await console_client.send(again, "Reset to default")
    assert "this topic" not in [row["set by"] for row in back.rows()]


async def test_cluster_default_config_is_set_and_reset(console_client: ConsoleClient, kafka: Kafka) -> None:
    url = "/config?of=broker&id=1&name=log.index.interval.bytes"
    changed = await console_client.send(await console_client.get(url), "Set", value="8192", for_all="1")
    assert changed.url == "/brokers/1"
    assert changed.rows()[0] == {"config": "log.index.interval.bytes", "value": "8192", "set by": "cluster default"}
    inherited = await console_client.get(f"/config?of=topic&id={kafka.topic()}&name=index.interval.bytes")
    assert "8192 (source: cluster default)" in inherited.main
    assert "Reset to default" not in inherited.main  # the topic has no override to remove
    back = await console_client.send(await console_client.get(url), "Reset to default")
    assert "log.index.interval.bytes" not in [
        row["config"] for row in back.rows() if row["set by"] == "cluster default"
    ]


async def test_throttle_rate_can_be_set_although_the_broker_does_not_list_it(console_client: ConsoleClient) -> None:
    name = "leader.replication.throttled.rate"
    url = f"/config?of=broker&id=1&name={name}"
    changed = await console_client.send(await console_client.get(url), "Set", value="500")
    assert changed.rows()[0] == {"config": name, "value": "500", "set by": "this broker"}
    await console_client.send(await console_client.get(url), "Reset to default")
    assert (await console_client.get(f"/brokers/1?q={name}")).rows() == [
        {"config": name, "value": "", "set by": "default"}
    ]


async def test_sensitive_config_values_are_never_shown(console_client: ConsoleClient) -> None:
    name = "listener.name.plaintext.ssl.key.password"
    url = "/config?of=broker&id=1&name="
    refused = await console_client.send(await console_client.get(f"{url}ssl.key.password"), "Set", value="open sesame")
    assert "only per-listener" in refused.main
    configs = Configs(console_client.console.cluster)
    await configs.change(ConfigResourceType.BROKER, "1", {name: "another"})
    token = console_client.console.auth.token("")
    changed = await console_client.post(f"{url}{name}", {"token": token, "value": "open sesame"}, origin=ORIGIN)
    await configs.change(ConfigResourceType.BROKER, "1", {name: None})
    assert f"{name} was updated." in changed.main
    assert "open sesame" not in refused.html + changed.html


async def test_url_cannot_inject_shell_code_into_a_displayed_command(console_client: ConsoleClient) -> None:
    page = await console_client.get("/topics/x;reboot%20$(id)/groups")
    assert page.command[:3] == ["blumfeld", "consume", "x;reboot $(id)"]


async def test_missing_static_files_are_not_cached(console_client: ConsoleClient) -> None:
    style = (await console_client.get("/topics")).soup.select_one("link[rel=stylesheet]")["href"]
    assert "immutable" in (await console_client.get(style)).headers["cache-control"]
    assert (await console_client.get("/static/console.cs?x")).headers["cache-control"] == "no-store"


async def test_static_files_are_served_whole_and_only_by_name(console_client: ConsoleClient) -> None:
    media_types = {".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
    for file in STATIC.iterdir():
        page = await console_client.get(f"/static/{file.name}", range="bytes=0-1,5-6")
        assert (page.status, page.html) == (200, file.read_bytes().decode())
        assert page.headers["content-type"].partition(";")[0] == media_types[file.suffix]
    for name in ("%2e%2e/app.py", "%2e%2e/static/console.css", str(STATIC / "console.css")):
        assert (await console_client.get(f"/static/{name}")).status == 404


async def test_broker_pages_show_brokers_quorum_and_configs(console_client: ConsoleClient) -> None:
    page = await console_client.get("/brokers")
    broker, *others = page.rows("brokers")
    assert (others, broker["broker"], broker["state"]) == ([], "1", "online")
    assert broker["address"] == console_client.console.cluster.bootstrap_servers
    assert [(row["role"], row["lag"]) for row in page.rows("quorum")] == [("leader", "0")]
    configs = await console_client.get("/brokers/1?q=log.retention")
    assert {row["config"] for row in configs.rows()} >= {"log.retention.ms", "log.retention.hours"}
    assert (await console_client.get("/brokers/77")).status >= 400
    assert (await console_client.get("/brokers/x")).status == 404


async def test_topic_list_shows_consumer_lag(console_client: ConsoleClient, kafka: Kafka, kafka_group: str) -> None:
    name = kafka.topic()
    kafka.produce(name, *map(str, range(10)))
    commit(kafka.bootstrap_servers, kafka_group, name, 3)
    page = await console_client.until(f"/topics?q={name}", lambda page: page.rows()[0]["lag"] == "7")
    assert page.rows()[0]["records"] == "10"
    assert kafka_group in (await console_client.get(f"/topics/{name}/delete")).main


@pytest.mark.slow
async def test_read_only_mode_and_csrf_checks_reject_changes(kafka_broker: Cluster, kafka: Kafka) -> None:
    name = kafka.topic()
    url = f"/topics/{name}/delete"
    async with ConsoleClient(kafka_broker.bootstrap_servers, is_read_only=True) as reader:
        page = await reader.get(url)
        assert "read-only" in page.text
        assert not page.soup.select("form[method=post]")
        token = reader.console.auth.token("")
        refused = await reader.post(url, {"token": token, "name": name}, origin=ORIGIN)
        assert (refused.status, READ_ONLY in refused.main) == (403, True)
        for table in (
            "/topics",
            "/new-topic",
            "/brokers",
            f"/topics/{name}",
            f"/config?of=topic&id={name}&name=retention.ms",
        ):
            assert not (await reader.get(table)).soup.select("form[method=post]")
    async with ConsoleClient(kafka_broker.bootstrap_servers) as other:
        token = other.console.auth.token("")
        for data, headers in (
            ({"name": name}, {"origin": ORIGIN}),
            ({"name": name, "token": "0" * 64}, {"origin": ORIGIN}),
            ({"name": name, "token": token}, {"origin": "http://127.0.0.1:3000"}),
            ({"name": name, "token": token}, {"sec-fetch-site": "cross-site"}),
        ):
            assert (await other.post(url, data, **headers)).status == 403
        assert (await other.get(url)).status == 200
        gone = await other.post(url, {"name": name, "token": token}, origin=ORIGIN)
        assert f"Deleted topic {name}." in gone.main


async def test_pages_require_login_if_a_password_is_set(kafka_broker: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blumfeld.console.auth.FAILED_LOGIN_DELAY_S", 0.001)
    async with ConsoleClient(kafka_broker.bootstrap_servers, password="secret") as console_client:
        login = await console_client.get("/topics?q=a")
        assert login.url == "/login?to=%2Ftopics%3Fq%3Da"
        assert kafka_broker.bootstrap_servers not in login.html
        assert (await console_client.get("/login/x")).html.count(kafka_broker.bootstrap_servers) == 0
        assert "Incorrect password." in (await console_client.send(login, "Log in", password="Secret")).main
        large = await console_client.send(login, "Log in", password="x" * forms.MAX_UNAUTHENTICATED_BYTES)
        assert "the form exceeds the limit" in large.main
        page = await console_client.send(login, "Log in", password="secret")
        assert page.url == "/topics?q=a"
        assert (await console_client.send(page, "Log out")).url == "/login"
        assert (await console_client.get("/topics")).url.startswith("/login")
        login = await console_client.get("/login?to=//evil.example/")
        assert (await console_client.send(login, "Log in", password="secret")).url == "/topics"


async def test_host_header_cannot_bypass_authentication(monkeypatch: pytest.MonkeyPatch, refusing_address: str) -> None:
    """Some supported Starlette versions, such as 0.46, build `request.url` from the unvalidated Host header."""
    url = property(lambda request: URL(f"http://{request.headers['host']}{request.scope['path']}"))
    monkeypatch.setattr(Request, "url", url)
    async with ConsoleClient(refusing_address, password="secret") as console_client:
        for host in ("kafka.test", "x/static/?", "x/login?"):
            assert "Log in" in (await console_client.get("/new-topic", host=host)).main


@pytest.mark.slow
async def test_unreachable_cluster_shows_its_last_known_state(refusing_address: str) -> None:
    async with ConsoleClient(refusing_address) as console_client:
        page = await console_client.get("/topics")
        assert (page.status, "No broker is responding" in page.main) == (503, True)
    with Cluster() as cluster:
        name = cluster.kafka.topic()
        async with ConsoleClient(cluster.bootstrap_servers) as console_client:
            await console_client.until("/topics", lambda page: [row["topic"] for row in page.rows()] == [name])
            cluster.broker.kill()
            console_client.console.overview.invalidate()
            page = await console_client.until("/topics", lambda page: "No broker is responding." in page.text)
            assert [row["topic"] for row in page.rows()] == [name]
            assert (await console_client.get(f"/topics/{name}")).status == 503


async def test_concurrent_page_loads_share_broker_requests(
    console_client: ConsoleClient, kafka_broker: Cluster, kafka: Kafka
) -> None:
    name = kafka.topic()
    kafka_broker.requests()  # start recording requests
    pages = await asyncio.gather(*(console_client.get(f"/topics/{name}") for _ in range(10)))
    assert {page.status for page in pages} == {200}
    asked = kafka_broker.requests(client_id=console_client.of_pages, api="list_offsets")
    assert [request.topics for request in asked] == [{name: [0]}] * 2


async def test_deleting_or_emptying_an_essential_topic_shows_what_depends_on_it(
    console_client: ConsoleClient, kafka: Kafka, kafka_group: str
) -> None:
    name = kafka.topic()
    commit(kafka.bootstrap_servers, kafka_group, name, 0)
    for action in "delete", "purge":
        assert (
            "offsets of all consumer groups" in (await console_client.get(f"/topics/__consumer_offsets/{action}")).main
        )
        assert " holds " not in (await console_client.get(f"/topics/{name}/{action}")).main


async def test_config_forms_accept_units(console_client: ConsoleClient) -> None:
    name = unique_name("units")
    await console_client.send(await console_client.get("/new-topic"), "Create", name=name, configs="retention.ms=1.5h")
    form = await console_client.get(f"/config?of=topic&id={name}&name=retention.ms")
    assert "5400000" in form.main
    assert "months or minutes" in (await console_client.send(form, "Set", value="6M")).main
    changed = await console_client.send(form, "Set", value="2 days")
    assert changed.rows()[0]["value"] == "172800000  = 2 days"
