"""Pages for the connected clients: their software, host and user, the topics they use, and their errors."""

from __future__ import annotations

import asyncio
from typing import Any, Final, NamedTuple

from starlette.responses import Response

from blumfeld.client.admin.configs import Owner
from blumfeld.console import texts
from blumfeld.console.connections import LATELY_MS, Client, Connection, Refusal, Who, clients, some
from blumfeld.console.page import Page
from blumfeld.console.pages.configs import settings
from blumfeld.console.pages.topic import partitions_of
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Clients", "/clients", order=25)

LAST_REQUESTS: Final = 50
MOST_REFUSALS: Final = 10
_NOBODY: Final = "ANONYMOUS"


class Seen(NamedTuple):
    """The clients that brokers reported, and the errors of the brokers that did not respond."""

    clients: list[Client]
    failures: list[str]


async def look(visit: Visit, topic: str | None = None) -> Seen:
    """Load all clients, or only those that produce to or consume from `topic`."""

    async def ask() -> Seen:
        told = await visit.controls.ask_each("clients", topic=topic)
        failures = [reason for reason in told.failures.values() if "is a controller-only node" not in reason]
        return Seen(clients(told.answers), failures)

    return await visit.cached(("clients", topic), ask)


def home(identity: Who) -> str:
    """Return the URL of a client's page."""
    return url("clients", "client", **identity._asdict())


def name_of(client: Client) -> str:
    """Return a client's display name: its client ID, or its software name if the ID is empty."""
    return client.identity.client_id or client.identity.software or "(unnamed)"


def _ago(visit: Visit, at_ms: int) -> float | None:
    return max(visit.cluster.env.clock.time_ms() - at_ms, 0) / 1000 if at_ms else None


def trouble(visit: Visit, client: Client) -> texts.Trouble:
    """Return a client's current status: a recent error, throttled, disconnected or healthy."""
    refusal, now_ms = client.last_refusal, visit.cluster.env.clock.time_ms()
    if refusal is not None and now_ms - refusal.last_ms < LATELY_MS:
        return texts.Trouble(texts.BAD, refusal.error)
    if client.throttled_ms(now_ms):
        return texts.Trouble(2, "throttled by a quota")
    return texts.Trouble(0) if client.is_open else texts.Trouble(1, "disconnected")


def table(visit: Visit, found: list[Client]) -> Table[Client]:
    """Build the table of clients, with the most recently active first."""
    user: Column[Client] = Column("user", lambda client: client.identity.user)
    has_users = any(client.identity.user != _NOBODY for client in found)
    columns: list[Column[Client]] = [
        Column("client", name_of, link=lambda client: home(client.identity)),
        Column(
            "software",
            lambda client: client.identity.software or None,
            hint="client library and version, as reported by the client",
        ),
        Column("host", lambda client: client.identity.host),
        *([user] if has_users else []),
        Column("produces to", lambda client: some(client.writes) or None),
        Column("consumes from", lambda client: some(client.reads) or None),
        Column("connections", lambda client: sum(each.is_open for each in client.connections), texts.count),
        Column("idle", lambda client: _ago(visit, client.last_ms), texts.duration, hint="time since the last request"),
        Column("state", lambda client: trouble(visit, client), state=lambda client: _grade(trouble(visit, client))),
    ]

    def text(client: Client) -> str:
        return " ".join((*client.identity, *client.writes, *client.reads, *client.groups, *client.transactions))

    return Table(columns, sorted(found, key=lambda each: -each.last_ms), visit.query, text=text)


def _grade(found: texts.Trouble) -> str:
    return "none" if found.weight == 1 else found.severity


@page.get("/clients")
async def everybody(visit: Visit) -> Response:
    """Show all clients."""
    if not visit.controls:
        return visit.render("clients.html", clients=None, failures=[])
    seen = await look(visit)
    return visit.render("clients.html", clients=table(visit, seen.clients), failures=seen.failures)


@page.get("/clients/client")
async def client(visit: Visit) -> Response:
    """Show one client's errors, topics, groups, connections and recent requests."""
    identity = Who(*(visit.query.get(part, "") for part in Who._fields))
    found = next((each for each in (await look(visit)).clients if each.identity == identity), None)
    if found is None:
        raise ValueError(
            f"{identity.client_id or 'the client'} has disconnected, and the brokers no longer have its history"
        )

    async def ask() -> list[dict[str, Any]]:
        told = await visit.controls.ask_each("requests", client_id=identity.client_id, last=LAST_REQUESTS)
        lines = [{"broker": broker, **line} for broker, lines in told.answers.items() for line in lines]
        lines = [line for line in lines if line["host"] == identity.host]
        return sorted(lines, key=lambda line: -line["at_ms"])[:LAST_REQUESTS]

    requests = await visit.cached(("requests", identity), ask)
    connections: tuple[Column[Connection], ...] = (
        Column("client port", lambda each: each.port),
        Column("broker", lambda each: each.broker, link=lambda each: url("brokers", each.broker)),
        Column("listener", lambda each: each.listener),
        Column(
            "requests", lambda each: each.requests, texts.count, hint="number of requests since request logging began"
        ),
        Column("last request", lambda each: each.last_api or None),
        Column("idle", lambda each: _ago(visit, each.last_ms), texts.duration, hint="time since the last request"),
        Column("state", lambda each: "" if each.is_open else "closed"),
    )
    lines: tuple[Column[dict[str, Any]], ...] = (
        Column("request", lambda line: line["api"]),
        Column("topics", lambda line: some(line["topics"]) or None),
        Column("broker", lambda line: line["broker"]),
        Column("age", lambda line: _ago(visit, line["at_ms"]), texts.duration, hint="time since the request arrived"),
        Column(
            "duration",
            lambda line: line["took_ms"],
            lambda ms: f"{ms:.1f} ms",
            hint="a fetch request usually waits up to 500 ms for new records",
        ),
        Column("errors", lambda line: ", ".join(line["errors"]), state=lambda line: "bad" if line["errors"] else ""),
    )
    return visit.render(
        "client.html",
        client=found,
        name=name_of(found),
        throttled_ms=found.throttled_ms(visit.cluster.env.clock.time_ms()),
        topics=sorted({*found.writes, *found.reads}),
        errors=await refusals(visit, [found]),
        connections=Table(connections, found.connections, visit.query, name="connections"),
        requests=Table(lines, requests, visit.query, name="requests"),
    )


async def refusals(
    visit: Visit, found: list[Client], topic: str = ""
) -> list[tuple[str, Refusal, float | None, list[str]]]:
    """Return the clients' most recent errors, newest first.

    Each entry holds the client's name, the error, its age in seconds, and sentences about the current ISR state.
    """
    known = [
        (client, refusal)
        for client in found
        for refusal in client.refusals.values()
        if not topic or topic in refusal.topics
    ]
    known.sort(key=lambda pair: -pair[1].last_ms)
    return [
        (name_of(client), each, _ago(visit, each.last_ms), await _now(visit, each, topic))
        for client, each in known[:MOST_REFUSALS]
    ]


async def _now(visit: Visit, refusal: Refusal, only: str) -> list[str]:
    """Describe the current ISR state of the topics of a NOT_ENOUGH_REPLICAS error. Other errors yield no text."""
    if not refusal.error.startswith("NOT_ENOUGH_REPLICAS"):
        return []
    return [
        words
        for topic in ([only] if only else sorted(refusal.topics)[:3])
        if topic in visit.overview.topics
        for words in await _in_sync(visit, topic)
    ]


async def _in_sync(visit: Visit, topic: str) -> list[str]:
    found, configs = await asyncio.gather(
        visit.cached(("partitions", topic), lambda: partitions_of(visit.cluster, topic)),
        settings(visit, Owner.TOPIC, topic),
    )
    least = int(next((each.value for each in configs if each.name == "min.insync.replicas"), None) or 1)
    few = [each for each in found if len(each.isr) < least]
    if not few:
        return [f"{topic} now has enough in-sync replicas."]
    worst = min(few, key=lambda each: len(each.isr))
    missing = ", ".join(str(each) for each in worst.replicas if each not in worst.isr)
    return [
        f"{topic}-{worst.index} now has an ISR of size {len(worst.isr)}, and min.insync.replicas is {least}:"
        + (f" broker {missing} is out of sync." if missing else " the replication factor is too low.")
    ]
