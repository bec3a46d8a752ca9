"""Tests of what every console route does for a user with limited rights, in simulated time."""

from __future__ import annotations

import asyncio

import pytest

from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.client.admin.transactions import HANGING_AFTER_MS
from blumfeld.client.errors import check
from blumfeld.console.pages import pages
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tests.console.console_client import ORIGIN, ConsoleClient
from tests.helpers.limited_rights import DEVELOPER, OPERATOR, limited_rights
from tests.helpers.outages import HEALTHY, outage

TOPIC, GROUP = ((403, f"{kind}_AUTHORIZATION_FAILED") for kind in ("TOPIC", "GROUP"))
CLUSTER = 403, "CLUSTER_AUTHORIZATION_FAILED"
NAMES_GROUPS = 200, "hr-app, hr-share: not authorized"
UNLISTED = "/transactions/transaction?id=$producer&topic=ledger&partition=0"
ACLS = 'acls=[["User:ann","allow","read","topic","pay","literal","*"]]'
TABLE = {
    OPERATOR: {
        "GET /topics": NAMES_GROUPS,
        "GET /groups": NAMES_GROUPS,
        "GET /topics/pay/groups": NAMES_GROUPS,
        "GET /topics/pay/delete": (200, "Groups that could not be read"),
        "GET /topics/shared/producers": (200, "shared-0: not authorized"),
        "GET /topics/shared/configs": TOPIC,
        "GET /topics/shared/messages": TOPIC,
        **{f"GET /topics/hr{tab}": TOPIC for tab in ("", "/purge", "/delete", "/replicas", "/groups")},
        **{
            f"GET /topics/hr/messages/{part}": TOPIC
            for part in ("new", "0/0", "0/0/value", "0/0/replay", "download?format=jsonl")
        },
        "GET /config?of=topic&id=hr&name=flush.ms": TOPIC,
        "POST /config?of=topic&id=hr&name=flush.ms value=5": TOPIC,
        "POST /new-topic name=hr-new": TOPIC,
        "POST /topics/shared/partitions partitions=2": TOPIC,
        "POST /topics/shared/purge name=shared": TOPIC,
        "POST /topics/shared/delete name=shared": TOPIC,
        "POST /topics/shared/messages/new value=x value_as=text key_as=text": TOPIC,
        "POST /topics/hr/messages/0/0/replay topic=pay": TOPIC,
        **{f"GET /groups/{tab}?id=hr-app": GROUP for tab in ("group", "configs", "reset", "delete", "member")},
        "GET /groups/group?id=pay-blind": (200, "offsets are unknown"),
        "GET /groups/record?id=pay-mixed&topic=shared&partition=0&offset=3": TOPIC,
        "POST /groups/reset?id=pay-blind to=latest places=hr": TOPIC,
        'POST /groups/move?id=pay-mixed moves=[["shared",0,3],["pay",0,3]]': (403, "pay-mixed: offset of pay-0."),
        "POST /groups/delete?id=shared-app": GROUP,
        "POST /groups/delete?id=pay-blind topic=hr": TOPIC,
        "POST /groups/member?id=hr-app": GROUP,
        "GET /transactions": (200, "pay-tx"),
        "GET /transactions/transaction?id=pay-tx": NAMES_GROUPS,
        "GET /transactions/transaction?id=pay-blind-tx": (200, "not authorized to describe their topics"),
        "POST /transactions/transaction?id=hr-tx": (403, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED"),
        "POST /transactions/hanging": (200, "may be live"),
        f"POST {UNLISTED}": (400, "does not abort"),
    },
    DEVELOPER: {
        "GET /groups": (200, "without Describe on the cluster"),
        "GET /groups/group?id=hr-app": GROUP,
        "GET /brokers": CLUSTER,
        "GET /brokers/1": CLUSTER,
        **{f"GET /access{tab}": (200, "Describe on the cluster") for tab in ("", "/acls", "/users")},
        "GET /access/quotas": (200, "DescribeConfigs"),
        "GET /access/acls/remove?principal=User:ann": CLUSTER,
        "GET /access/users/user?name=ann": CLUSTER,
        "GET /access/quotas/quota?user=ann": CLUSTER,
        f"POST /access/acls/add {ACLS}": CLUSTER,
        f"POST /access/acls/remove?principal=User:ann {ACLS}": CLUSTER,
        "POST /access/users/user name=ann password=secret": CLUSTER,
        "POST /access/users/remove?name=ann": CLUSTER,
        "POST /access/quotas/quota?user=ann producer_byte_rate=9": CLUSTER,
    },
}
"""The status and a text of the response to each request, by user. A request is a method, a URL and form fields."""
WITHOUT_ROWS = {
    "stay in the console": """GET:/login POST:/login POST:/logout GET:/new-topic GET:/access/acls/new
        POST:/access/acls/new POST:/topics/{topic}/messages/schemas POST:/topics/{topic}/messages/schemas/forget
        GET:/topics/{topic}/messages/schemas""",
    "use control ports": """GET:/clients GET:/clients/client GET:/faults POST:/faults/add POST:/faults/undo
        POST:/faults/clock POST:/faults/save GET:/faults/restore POST:/faults/restore GET:/topics/{topic}/clients""",
    "use the registry": """GET:/schemas GET:/schemas/subject GET:/schemas/new POST:/schemas/new POST:/schemas/check
        GET:/schemas/delete POST:/schemas/delete GET:/schemas/compatibility POST:/schemas/compatibility""",
    "concern only delegation tokens": """GET:/access/tokens POST:/access/tokens GET:/access/tokens/token
        POST:/access/tokens/renew POST:/access/tokens/end""",
}
"""The routes that need no row, by the reason."""


@pytest.fixture(autouse=True)
def _long_waits():
    """Keep the console's own time limits, which cost nothing in simulated time."""


def visit(cluster, user, browse):
    """Run `browse` with a console whose overview has been refreshed, and return its result."""

    async def session():
        async with ConsoleClient(cluster.servers, env=cluster.envs[user]) as console_client:
            await console_client.get("/topics")
            await asyncio.sleep(2)
            return await browse(console_client)

    return cluster.universe.run(session(), on=user)


async def join(client, group, topics):
    request = ConsumerGroupHeartbeatRequest(
        group_id=group,
        member_id="member",
        member_epoch=0,
        rebalance_timeout_ms=60_000,
        subscribed_topic_names=topics,
        topic_partitions=[],
    )
    check((await client.broker(await client.coordinator(group), request)).error_code, group)


def test_every_route_has_a_row():
    requests = [row.split()[:2] for rows in TABLE.values() for row in rows]
    missing = {
        f"{method}:{route.path}"
        for page in pages()
        for route in page.routes
        for method in route.methods - {"HEAD"}
        if not any(verb == method and route.path_regex.match(url.partition("?")[0]) for verb, url in requests)
    }
    assert missing == set(" ".join(WITHOUT_ROWS.values()).split()), "add a row, or a reason to WITHOUT_ROWS"


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("user", TABLE)
def test_a_page_names_what_the_user_may_not_see_or_do(user):
    async def browse(console_client):
        token = (await console_client.get("/new-topic")).soup.select_one("[name=token]")["value"]
        wrong = []
        for row, (status, text) in TABLE[user].items():
            method, url, *fields = row.replace("$producer", cluster.hidden_producer).split()
            form = dict(field.split("=") for field in fields) | {"token": token}
            page = await (console_client.get(url) if method == "GET" else console_client.post(url, form, origin=ORIGIN))
            if page.status != status or text not in page.text:
                wrong.append(f"{row}: {page.status} {page.main}")
        assert not wrong, "\n".join(wrong)

    with limited_rights() as cluster:
        visit(cluster, user, browse)


@pytest.mark.slow
def test_a_group_that_reads_a_hidden_topic_is_not_caught_up():
    with limited_rights() as cluster:
        cluster.universe.run(GroupOffsets(cluster.client, "pay-live", "").reset([OffsetReset("pay", 0, -1, 10, 0)]))
        cluster.universe.run(join(cluster.client, "pay-live", ["pay", "hr"]))
        page = visit(cluster, OPERATOR, lambda console_client: console_client.get("/groups"))
    rows = {row["group"]: row for row in page.rows()}
    assert rows["pay-app"]["progress"] == "behind"
    assert rows["pay-blind"]["progress"] == "no visible offsets"
    for group in ("hr-app", "hr-share", "pay-live"):
        assert rows[group]["progress"] == "lag unknown"
        assert rows[group]["members"] == "–"


@pytest.mark.slow
def test_a_classic_group_that_reads_a_hidden_topic_is_not_caught_up():
    async def browse(console_client):
        listing = await console_client.get("/groups")
        progress = {row["group"]: row["progress"] for row in listing.rows()}
        assert progress["pay-live"] == "backlog unknown"
        assert progress["pay-blind"] == "no visible offsets"
        for page in listing, await console_client.get("/groups/group?id=pay-live"):
            assert "the offsets of group pay-live in hr" in page.text

    with limited_rights() as cluster:
        cluster.universe.run(GroupOffsets(cluster.client, "pay-live", "").reset([OffsetReset("pay", 0, -1, 10, 0)]))
        cluster.universe.run(cluster.client.create_topic("empty", 1))
        cluster.join("pay-live", "pay", "hr")
        cluster.join("pay-blind", "empty")
        visit(cluster, OPERATOR, browse)


@pytest.mark.slow
def test_without_an_authorizer_no_offsets_are_hidden():
    async def browse():
        await join(cluster.client, "idle", ["missing"])
        async with ConsoleClient(cluster.servers, env=cluster.env) as console_client:
            await console_client.get("/groups")
            await asyncio.sleep(2)
            return {row["group"]: row["progress"] for row in (await console_client.get("/groups")).rows()}

    with outage(HEALTHY) as cluster:
        assert cluster.universe.run(browse())["idle"] == "caught up"


@pytest.mark.slow
@pytest.mark.parametrize("is_old", [False, True])
def test_a_transaction_with_a_hidden_id_has_a_command_instead_of_a_button(is_old):
    async def browse(console_client):
        page = await console_client.get(UNLISTED.replace("$producer", cluster.hidden_producer))
        assert not page.soup.select("#abort form")
        assert page.command[1:4] == ["transactions", cluster.hidden_producer, "--abort"]
        for each in page, await console_client.get("/groups/group?id=pay-live"):
            assert "may be live" in each.main
            assert ("hanging" in each.main.lower()) == is_old
        assert (await console_client.get("/transactions/transaction?id=pay-tx")).soup.select("#abort form")

    with limited_rights(HANGING_AFTER_MS if is_old else 0) as cluster:
        cluster.universe.run(GroupOffsets(cluster.client, "pay-live", "").reset([OffsetReset("ledger", 0, -1, 0, 0)]))
        cluster.universe.run(join(cluster.client, "pay-live", ["ledger"]))
        visit(cluster, OPERATOR, browse)
