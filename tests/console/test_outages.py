"""Tests of what every console page shows during an outage, in simulated time."""

from __future__ import annotations

import asyncio
import re

import pytest

from blumfeld.console.pages import pages
from tests.console.console_client import ConsoleClient
from tests.helpers.outages import (
    DELETED_TOPIC,
    HEALTHY,
    NO_CONTROLLER,
    NO_COORDINATOR,
    NO_LEADER,
    TIERED_STATES,
    outage,
)

MAX_WAIT_S = 6.5
"""Two requests of three seconds each."""
GROUPS, TRANSACTIONS = "__consumer_offsets-0", "__transaction_state-0"
NOTES = dict.fromkeys((NO_LEADER, NO_COORDINATOR, NO_CONTROLLER), "notes-1")
LAGS = {NO_LEADER: "notes-1", NO_COORDINATOR: GROUPS, DELETED_TOPIC: "old-0", NO_CONTROLLER: "broker 2"}
GAPS = {
    "/topics": LAGS,
    "/groups": LAGS,
    "/topics/notes/groups": LAGS,
    "/groups/group?id=billing-1": {},
    "/groups/group?id=reader": NOTES,
    "/groups/group?id=worker": NOTES,
    "/groups/group?id=archiver": {DELETED_TOPIC: "old-0"},
    "/groups/configs?id=reader": {},
    "/groups/reset?id=billing-1": {},
    "/groups/delete?id=billing-1": {},
    "/groups/record?id=billing-1&topic=orders&partition=0&offset=3": {},
    "/topics/notes": NOTES,
    "/topics/notes/purge": NOTES,
    "/topics/notes/delete": NOTES,
    "/topics/notes/replicas": {},
    "/topics/notes/clients": {},
    "/topics/notes/configs": {},
    "/topics/notes/producers": NOTES,
    "/topics/ledger/producers": {NO_COORDINATOR: TRANSACTIONS, NO_CONTROLLER: "broker 2"},
    "/topics/notes/messages": dict.fromkeys(NOTES, "Skipped partition 1"),
    "/topics/notes/messages/new": {},
    "/topics/notes/messages/schemas": {},
    "/topics/notes/messages/0/0": {},
    "/transactions": {NO_COORDINATOR: TRANSACTIONS, NO_CONTROLLER: "broker 2"},
    "/transactions/transaction?id=transfers": NOTES,
    "/brokers": {NO_CONTROLLER: "no active controller"},
    "/brokers/1": {},
    "/config?of=topic&id=notes&name=retention.ms": {},
    "/access": {},
    "/access/acls": {},
    "/access/users": {},
    "/access/quotas": {},
    "/access/tokens": {},
}
"""What each page names in a state. In every other state, it is complete."""
NOT_REPORTS = {
    "forms": """/login /new-topic /groups/member /access/acls/new /access/acls/remove /access/users/user
        /access/quotas/quota /access/tokens/token /topics/{topic}/messages/{partition:int}/{offset:int}/replay""",
    "exports": "/topics/{topic}/messages/download /topics/{topic}/messages/{partition:int}/{offset:int}/value",
    "control ports": "/clients /clients/client /faults /faults/restore",
    "the registry": "/schemas /schemas/subject /schemas/new /schemas/delete /schemas/compatibility",
}


@pytest.fixture(autouse=True)
def _long_waits():
    """Keep the console's own time limits, which cost nothing in simulated time."""


def visit(cluster, browse):
    """Run `browse` with a console whose overview has been refreshed, and return its result."""

    async def session():
        async with ConsoleClient(cluster.servers, env=cluster.env) as console_client:
            await console_client.get("/topics")
            await asyncio.sleep(10)
            return await browse(console_client)

    return cluster.universe.run(session())


def test_every_page_is_classified():
    exempt = {path for paths in NOT_REPORTS.values() for path in paths.split()}
    for route in (route for page in pages() for route in page.routes if "GET" in route.methods):
        is_tested = any(route.path_regex.match(url.partition("?")[0]) for url in GAPS)
        assert is_tested or route.path in exempt, f"add {route.path} to GAPS or NOT_REPORTS"


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("state", TIERED_STATES)
def test_a_page_is_complete_or_names_its_gaps(state):
    async def browse(console_client):
        for url, gaps in GAPS.items():
            started = cluster.universe.now
            page = await console_client.get(url)
            assert (page.status, cluster.universe.now - started < MAX_WAIT_S) == (200, True), (url, page.main)
            notices = " ".join(notice.get_text() for notice in page.soup.select("main .notice"))
            assert gaps[state] in notices if state in gaps else "Cannot read" not in notices, (url, notices)
            assert not re.search("No broker is responding|being elected", page.text), url

    with outage(state) as cluster:
        visit(cluster, browse)


@pytest.mark.slow
def test_a_lag_that_was_known_becomes_unknown():
    async def lags(console_client):
        rows = (await console_client.get("/groups")).rows()
        return {row["group"]: (row["lag"], row["progress"]) for row in rows if row["group"] != "archiver"}

    async def browse(console_client):
        before = await lags(console_client)
        assert (before["reader"], before["worker"]) == (("9", "behind"), ("21", "behind"))
        cluster.cluster.nodes[3].kill()
        for _ in range(6):
            await asyncio.sleep(5)
            after = await lags(console_client)
        assert after == before | dict.fromkeys(("reader", "worker"), ("–", "lag unknown"))
        page = await console_client.get("/groups/group?id=reader")
        assert "lag unknown progress lag unknown" in page.main
        assert [row["state"] for row in page.rows("partitions")] == ["caught up", "lag unknown"]
        assert {lag for _, lag in console_client.console.overview.history.samples("reader")} <= {9}
        (notes,) = [row for row in (await console_client.get("/topics")).rows() if row["topic"] == "notes"]
        assert [notes[column] for column in ("records", "size", "lag")] == ["–"] * 3
        assert "An unknown number of records" in (await console_client.get("/topics/notes/delete")).main

    with outage(HEALTHY) as cluster:
        visit(cluster, browse)


@pytest.mark.slow
def test_a_missing_coordinator_gives_no_verdict():
    async def browse(console_client):
        page = await console_client.get("/groups/group?id=billing-3")
        assert page.status == 503
        assert "at least 5 groups" in page.text
        (old,) = [row for row in (await console_client.get("/topics")).rows() if row["topic"] == "old"]
        assert (old["lag"], old["progress"]) == ("–", "lag unknown")
        page = await console_client.send(await console_client.get("/transactions"), "Find hanging transactions")
        assert "the search is incomplete" in page.main
        assert TRANSACTIONS in page.main

    with outage(NO_COORDINATOR) as cluster:
        visit(cluster, browse)


@pytest.mark.slow
def test_a_dead_broker_is_not_online_without_a_controller():
    with outage(NO_CONTROLLER) as cluster:
        page = visit(cluster, lambda console_client: console_client.get("/brokers"))
    assert [row["state"] for row in page.rows("brokers")] == ["online", "no response", "offline"]
    assert "broker 2 does not respond" in page.text


@pytest.mark.slow
def test_the_status_line_says_how_many_partitions_are_internal():
    with outage(NO_COORDINATOR) as cluster:
        page = visit(cluster, lambda console_client: console_client.get("/topics"))
    assert "3 partitions without a leader (2 internal) 7 partitions under-replicated (3 internal)" in page.text
