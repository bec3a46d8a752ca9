"""Runs each command that a page offers, with awkward names, and compares its effect with the page's.

Bash splits the command line, and the command runs in this process. A template that gains a command fails
`test_every_command_has_a_test` until a test here is marked with `@covers(template)`.
"""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import subprocess
from collections import Counter

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.client.admin.acls import AclFilter, delete_acls, list_acls
from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.client.admin.users import list_users, set_password
from blumfeld.console.control import Controls
from blumfeld.console.templating import HERE, url
from blumfeld.node.ready_file import Ready, ReadyBroker
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.testing import Cluster
from tests.console.console_client import ConsoleClient

pytestmark = pytest.mark.skipif(not shutil.which("bash"), reason="the commands are quoted for bash")

TOPIC = "-orders"
"""A leading dash is the only awkward character that Kafka allows in a topic name."""
NAME = "-a  b'c\"d $(echo e) `echo f` !g \\ * Müller 咖啡"
NAMES = (NAME, "--help", "line\nbreak\ttab zero\u200bwidth 'é'")
USER = "-a b'c\"d $(echo e) `echo f`"
"""SCRAM allows only ASCII."""

COVERED = Counter(
    {
        "clients_parts.html": 1,  # `blumfeld up --console` starts a cluster, as in test_processes.py
        "new_token.html": 1,  # JAAS options, with which test_access.py authenticates
        "topic.html": 1,  # lowers min.insync.replicas, as in cluster_e2e/test_min_isr_advice.py
    }
)
"""The number of commands of each template that a test runs."""


def full(*values):
    return pytest.param(*values, marks=pytest.mark.full)


def covers(*templates):
    """Declare that a test runs one command of each template. Repeat a template for each further command."""
    COVERED.update(templates)
    return lambda test: test


def test_every_command_has_a_test():
    offered = Counter()
    for template in (HERE / "templates").iterdir():
        text = template.read_text()
        if template.name != "parts.html":  # it defines the macro
            macros = "|".join({"command", *re.findall(r"\bcommand as (\w+)", text)})
            offered[template.name] = len(re.findall(rf"""\b(?:{macros})\(|class=["'][^"']*\bcommand\b""", text))
    assert +offered == COVERED


@pytest.fixture(scope="module")
def secured():
    seed = {"users": {"alice": "secret"}, "acls": ["alice --topic x"]}
    with Cluster(seed=seed) as cluster:
        cluster.snapshot("empty")
        yield cluster


@pytest.fixture
def kafka(secured):
    """A client of the module's cluster, which is empty except for a topic with two partitions of three records."""
    secured.restore("empty")
    secured.kafka.topic(TOPIC, partitions=2)
    for partition in range(2):
        secured.kafka.produce(TOPIC, "tea", NAME, b"\xff", key=NAME, partition=partition)
    return secured.kafka


@pytest.fixture
async def console_client(secured, kafka, tmp_path):
    """A console whose commands need a properties file and a ready file, which have awkward names too."""
    properties, ready_file, broker = tmp_path / "-a $(b) 'é'.properties", tmp_path / "-a $(b) 'é'.json", secured.broker
    properties.write_text("".join(f"{name}={value}\n" for name, value in secured._security().items()))
    control = {broker.id: str(broker.control.url)}
    brokers = (ReadyBroker(broker.id, broker.pid, broker.host, broker.port),)
    Ready("cluster", brokers, control={str(node): address for node, address in control.items()}).write(str(ready_file))
    controls = Controls(lambda: control, [str(ready_file)])
    async with ConsoleClient(
        secured.bootstrap_servers, security=secured._security(), command_config=str(properties), controls=controls
    ) as console_client:
        yield console_client


async def load(console_client, *path, **query):
    """Load a page without the console's caches."""
    console_client.console.cache.invalidate()
    console_client.console.overview.invalidate()
    page = await console_client.get(url(*path, **query))
    assert page.status == 200, page.main
    return page


def words_of(page, containing=""):
    """Split the page's only command that contains a text, as bash does, and return the words after the program."""
    [code] = (code for code in page.soup.select(".command code") if containing in code.get_text())
    form = code.parent.find_previous_sibling()
    if form is not None and form.name == "form":
        editable = form.select("input:not([type=hidden]), select, textarea")
        assert all("to confirm" in field.parent.get_text() for field in editable), "the command ignores the form"
    script = f"blumfeld() {{ printf '%s\\0' \"$@\"; }}; {code.get_text()}"
    return subprocess.run(["bash", "-c", script], capture_output=True, check=True).stdout.decode().split("\0")[:-1]


async def run(words, *options):
    """Run a command with further options, and return its output."""
    end = words.index("--") if "--" in words else len(words)
    arguments = [*words[:end], *options, *words[end:]]
    result = await asyncio.to_thread(CliRunner().invoke, cli, arguments, catch_exceptions=False)
    assert result.exit_code == 0, (arguments, result.output)
    return result.stdout


async def printed(page):
    return json.loads(await run(words_of(page), "--json"))


async def assert_same_effect(console_client, prepare, button, state, containing="", **fields):
    """Check that a page's button and its command change `state()` alike. `prepare` sets up and returns the page."""
    effects = []
    for uses_command in False, True:
        page = await prepare()
        before = await state()
        if uses_command:
            await run(words_of(page, containing))
        else:
            done = await console_client.send(page, button, **fields)
            assert done.status == 200, done.main
        effects.append((before, await state()))
        assert effects[-1][0] != effects[-1][1]
    assert effects[0] == effects[1]


def in_thread(function, *arguments):
    return lambda: asyncio.to_thread(function, *arguments)


def column(page, title, table="table"):
    return sorted(row[title] for row in page.rows(table))


def as_shown(names):
    return sorted(name.replace("\u200b", "\\u200b") for name in names)


async def commit(console_client, group):
    offsets = GroupOffsets(console_client.console.cluster, group, "classic")
    await offsets.reset([OffsetReset(TOPIC, partition, -1, 1 + partition, 3) for partition in range(2)])


# --- Topics and records ---


@covers("topic.html")
async def test_describe_a_topic(console_client):
    page = await load(console_client, "topics", TOPIC)
    shown = [(row["partition"], row["leader"], row["end offset"]) for row in page.rows("partitions") or page.rows()]
    found = [(row["partition"], row["leader"], row["end"]) for row in (await printed(page))["partitions"]]
    assert shown == [tuple(map(str, row)) for row in found] != []


@covers("delete_topic.html")
async def test_delete_a_topic(console_client, kafka):
    async def prepare():
        kafka.topic("--help")
        return await load(console_client, "topics", "--help", "delete")

    await assert_same_effect(console_client, prepare, "Delete", in_thread(kafka.topics), name="--help")


@covers("messages.html")
@pytest.mark.parametrize("search", [full(""), "-tea", '"$(echo e) `echo f` !g"', full("咖啡 --")])
async def test_search_records(console_client, kafka, search):
    kafka.produce(TOPIC, "咖啡", "coffee", partition=0)
    page = await load(console_client, "topics", TOPIC, "messages", q=search)
    found = await run(words_of(page), "--format", "{partition}/{offset}")
    assert found.split() == [f"{row['partition']}/{row['offset']}" for row in page.rows("records")] != []


@covers("message.html")
async def test_show_a_record(console_client):
    page = await load(console_client, "topics", TOPIC, "messages", 1, 1)
    found = await printed(page)
    shown = [text.get_text().removeprefix("\n") for text in page.soup.select("pre")]
    assert (found["partition"], found["offset"], [found["key"], found["value"]]) == (1, 1, shown)


@covers("topics.html")
async def test_the_hint_for_a_cluster_without_topics_creates_one(console_client, kafka):
    kafka.delete_topic(TOPIC)
    await run(words_of(await load(console_client, "topics")))
    assert [record.value for record in kafka.consume("greetings")] == [b"hello"]


async def test_forms_with_editable_fields_offer_no_command(console_client):
    for path in (
        ("topics", TOPIC, "messages", "new"),
        ("new-topic",),
        ("access", "quotas", "quota"),
        ("access", "users", "user"),
    ):
        assert not (await load(console_client, *path)).soup.select(".command"), path


# --- Groups and transactions ---


@covers("groups.html", "topic_groups.html")
@pytest.mark.parametrize("path", [("groups",), ("topics", TOPIC, "groups")])
async def test_the_hint_for_a_list_without_groups_starts_one(console_client, kafka, path):
    kafka.topic("TOPIC")  # the placeholder in the hint
    kafka.produce("TOPIC", "tea")
    await run(words_of(await load(console_client, *path)), "--from-start", "-n", "1")
    assert column(await load(console_client, *path), "group") == ["kitchen"]


@covers("group.html")
async def test_describe_a_group(console_client):
    await commit(console_client, NAME)
    page = await load(console_client, "groups", "group", id=NAME)
    shown = [(row["topic"], row["partition"], row["lag"]) for row in page.rows("partitions")]
    assert (
        sorted(shown) == [(row["topic"], str(row["partition"]), str(row["lag"])) for row in await printed(page)] != []
    )


@covers("group_preview.html")
@pytest.mark.parametrize(
    ("to", "value", "places"),
    [
        full("earliest", "", ""),
        ("latest", "ignored", f"{TOPIC}:1"),
        ("offset", " 003 ", TOPIC),
        ("shift", "-1,000", ""),
        full("datetime", "2020-01-31 18:00", ""),
        full("duration", "90m", f"{TOPIC}:0,1"),
    ],
)
async def test_reset_offsets(console_client, kafka, to, value, places):
    async def prepare():
        await commit(console_client, NAME)
        form = await load(console_client, "groups", "reset", id=NAME)
        return await console_client.send(form, "Preview", to=to, value=value, places=places)

    await assert_same_effect(console_client, prepare, "Apply", in_thread(kafka.committed, NAME))


async def test_the_preview_of_a_reset_shows_whole_offsets(console_client):
    await GroupOffsets(console_client.console.cluster, NAME, "classic").reset([OffsetReset(TOPIC, 0, -1, 1_234_567, 3)])
    preview = await console_client.send(await load(console_client, "groups", "reset", id=NAME), "Preview")
    assert preview.soup.select_one("[data-title='current offset']").get_text() == "1,234,567"


async def test_a_reset_that_the_command_would_refuse_is_refused(console_client):
    await commit(console_client, NAME)
    form = await load(console_client, "groups", "reset", id=NAME)
    assert "listed twice" in (await console_client.send(form, "Preview", places=f"{TOPIC}:0 {TOPIC}:1")).main


@covers("group_delete.html")
@pytest.mark.parametrize("group", NAMES)
async def test_delete_a_group(console_client, kafka, group):
    async def prepare():
        await commit(console_client, group)
        return await load(console_client, "groups", "delete", id=group)

    await commit(console_client, "other")
    groups = in_thread(lambda: sorted(found.group_id for found in kafka.groups()))
    await assert_same_effect(console_client, prepare, "Delete the group", groups)


async def test_no_command_is_shown_for_a_name_that_a_shell_would_cut(console_client):
    await commit(console_client, "billing\0old")
    for path in "group", "delete":
        assert not (await load(console_client, "groups", path, id="billing\0old")).soup.select(".command")


@covers("group_member.html")
@pytest.mark.parametrize("instance", [None, "-instance"])
async def test_remove_a_member(console_client, kafka, instance):
    async def prepare():
        join = ConsumerGroupHeartbeatRequest(
            group_id=NAME,
            member_id="-member",
            member_epoch=0,
            instance_id=instance,
            rebalance_timeout_ms=60_000,
            subscribed_topic_names=[TOPIC],
            topic_partitions=[],
        )
        assert not (await console_client.console.cluster.any_broker(join)).error_code
        return await load(console_client, "groups", "member", id=NAME, member="-member")

    await commit(console_client, NAME)
    await assert_same_effect(console_client, prepare, "Remove member", in_thread(kafka.members, NAME))


@covers("transactions.html", "transaction.html")
@pytest.mark.parametrize("name", [NAME, *map(full, NAMES[1:])])
async def test_list_and_abort_transactions(console_client, kafka, name):
    async def prepare():
        kafka.transaction(name).__enter__().produce(TOPIC, "open", partition=0)
        listed = await load(console_client, "transactions")
        assert column(listed, "transaction") == as_shown(row["transaction"] for row in await printed(listed)) != []
        return await load(console_client, "transactions", "transaction", id=name)

    def state():
        kafka.wait_until(lambda: all("Prepare" not in found.state for found in kafka.transactions()))
        return [found.state for found in kafka.transactions()]

    await assert_same_effect(console_client, prepare, "Abort", in_thread(state))


# --- Access ---


@covers("acl_preview.html", "acls.html", "remove_acl.html")
@pytest.mark.parametrize(
    "fields",
    [
        {"what": "consume", "name": TOPIC, "group": NAME},
        full({"what": "produce", "name": "*", "host": "127.0.0.1"}),
        full({"what": "transactional_id.all", "name": NAME, "pattern": "prefixed", "permission": "deny"}),
        full({"what": "cluster.alter_configs", "pattern": "prefixed"}),
    ],
    ids=lambda fields: fields["what"],
)
async def test_add_list_and_remove_acls(console_client, fields):
    cluster, of_user = console_client.console.cluster, AclFilter(principal=f"User:{NAME}")

    async def rules():
        return sorted(rule.display_fields for rule in await list_acls(cluster, AclFilter()))

    async def preview():
        await delete_acls(cluster, [of_user])
        return await console_client.send(
            await load(console_client, "access", "acls", "new"), "Preview", who=NAME, **fields
        )

    async def confirm_removal():
        await console_client.send(await preview(), "Add")
        listed = await load(console_client, "access", "acls")
        assert column(listed, "principal") == sorted(row["principal"] for row in await printed(listed))
        return await console_client.get(listed.soup.find("a", string=f"User:{NAME}")["href"])

    await assert_same_effect(console_client, preview, "Add", rules)
    await assert_same_effect(console_client, confirm_removal, "Remove", rules)


@covers("users.html", "user.html")
async def test_list_and_remove_users(console_client):
    async def prepare():
        await set_password(console_client.console.cluster, USER, "secret", "SCRAM-SHA-256")
        listed = await load(console_client, "access", "users")
        assert column(listed, "user") == sorted({row["user"] for row in await printed(listed)})
        return await load(console_client, "access", "users", "user", name=USER)

    await assert_same_effect(console_client, prepare, "Remove", lambda: list_users(console_client.console.cluster))


@covers("quotas.html")
async def test_list_quotas(console_client):
    page = await console_client.send(
        await load(console_client, "access", "quotas", "quota"), "Save", user=NAME, request_percentage="7"
    )
    [shown], [found] = page.rows(), await printed(page)
    assert (shown["entity"], float(shown[found["quota"].replace("_", " ")])) == (
        f"user {found['user']}",
        found["value"],
    )


# --- Control ports ---


@covers("faults.html")
@pytest.mark.parametrize(
    "settings",
    [
        {"api": "produce,fetch", "error": "NOT_LEADER_OR_FOLLOWER", "topic": TOPIC, "partition": 1, "nth": 3},
        {"api": "offsetcommit", "error": "UNKNOWN_SERVER_ERROR", "applied": True, "group": NAME},
        {"delay": 0.25, "drop": "reply", "probability": 0.125},
    ],
)
async def test_add_a_fault(console_client, secured, settings):
    secured.control().ask("faults/add", client_id=NAME, **settings)
    try:
        await run(words_of(await load(console_client, "faults"), "fault add"))
        first, second = ({**fault, "id": None} for fault in secured.faults())
        assert first == second
    finally:
        await console_client.console.active_faults.undo()


@covers("faults.html", "faults.html")
@pytest.mark.parametrize(
    ("before", "button", "verb"), [("resume", "Freeze clock", "freeze"), ("freeze", "Reset to real time", "resume")]
)
async def test_freeze_and_resume_the_clock(console_client, secured, before, button, verb):
    async def prepare():
        secured.control().ask(f"clock/{before}")
        return await load(console_client, "faults")

    try:
        await assert_same_effect(
            console_client,
            prepare,
            button,
            in_thread(lambda: secured.control().ask("clock")["frozen"]),
            f"clock {verb}",
        )
    finally:
        secured.control().ask("clock/resume")


@covers("restore.html")
async def test_restore_a_snapshot(console_client, secured, kafka):
    async def prepare():
        kafka.produce(TOPIC, "later", partition=0)
        return await load(console_client, "faults", "restore", name=NAME)

    secured.snapshot(NAME)
    await assert_same_effect(console_client, prepare, "Restore", in_thread(kafka.offsets, TOPIC))
