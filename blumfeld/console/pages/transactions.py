"""Pages that list transactions, show the groups that they block, find hanging transactions and abort them."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.client.admin.transactions import Held, Transaction, Transactions
from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.page import Page
from blumfeld.console.pages.groups import home
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Transactions", "/transactions", order=30)


def _open_s(visit: Visit, found: Transaction) -> float | None:
    open_ms = found.open_ms(visit.cluster.env.clock.time_ms())
    return None if open_ms is None else open_ms / 1000


@page.get("/transactions")
async def transactions(visit: Visit) -> Response:
    """Show all transactional IDs and their states."""

    def is_late(found: Transaction) -> bool:
        open_s = _open_s(visit, found)
        return open_s is not None and found.timeout_ms >= 0 and open_s * 1000 > found.timeout_ms

    columns: tuple[Column[Transaction], ...] = (
        Column("transaction", lambda found: found.name, link=lambda found: home_of(found.name)),
        Column("state", lambda found: found.state),
        Column(
            "open for",
            lambda found: _open_s(visit, found),
            texts.duration,
            state=lambda found: "bad" if is_late(found) else "warn" if found.is_open else "",
        ),
        Column(
            "partitions",
            lambda found: len(found.partitions) or None,
            texts.count,
            hint="number of partitions in the current transaction",
        ),
        Column(
            "timeout",
            lambda found: found.timeout_ms / 1000,
            texts.duration,
            hint="the transaction is aborted if it stays open longer than this",
        ),
        Column("producer", lambda found: found.producer_id),
    )
    known = await visit.cached("transactions", lambda: Transactions(visit.cluster).listed())
    table = Table(columns, known, visit.query, text=lambda found: f"{found.name} {found.state}", sort="-open for")
    return visit.render("transactions.html", transactions=table, command=command(visit, "transactions"))


def home_of(name: str) -> str:
    """Return the URL of a transaction's page."""
    return url("transactions", "transaction", id=name)


async def _asked(visit: Visit) -> tuple[Transaction, list[Held]]:
    """Load the transaction that the query string names, by transactional ID or as hanging in one partition."""
    name, topic, partition = (visit.query.get(part, "") for part in ("id", "topic", "partition"))

    async def ask() -> tuple[Transaction, list[Held]]:
        asked = Transactions(visit.cluster)
        if topic and partition.isdecimal():
            hanging = await asked.hanging([(topic, int(partition))])
            found = next((each for each in hanging if each.name == name), None)
        else:
            found = await asked.find(name, is_hanging=False)
        if found is None:
            raise ValueError(f"transaction {name or '(unnamed)'} does not exist")
        return found, await asked.held(found) if found.is_open else []

    return await visit.cached(("transaction", name, topic, partition), ask)


@page.get("/transactions/transaction")
async def transaction(visit: Visit) -> Response:
    """Show a transaction's partitions and the groups that it blocks."""
    found, held = await _asked(visit)
    columns: tuple[Column[Held], ...] = (
        Column("topic", lambda place: place.topic, link=lambda place: url("topics", place.topic, "producers")),
        Column("partition", lambda place: place.partition, texts.count),
        Column(
            "first offset",
            lambda place: place.first_offset,
            texts.count,
            hint="first offset of the transaction; read_committed consumers stop there",
        ),
        Column(
            "blocked groups",
            lambda place: ", ".join(place.groups),
            link=lambda place: home(place.groups[0]) if len(place.groups) == 1 else "",
            hint="groups that have consumed everything before the transaction",
        ),
    )
    return visit.render(
        "transaction.html",
        found=found,
        open_s=_open_s(visit, found),
        held=Table(columns, held, visit.query),
        action=url("transactions", "transaction", **visit.query),
        command=command(visit, "transactions", found.name, "--abort"),
    )


@page.post("/transactions/transaction", on=transaction)
async def abort(visit: Visit) -> Response:
    """Abort an open transaction."""
    found, _ = await _asked(visit)
    if not found.is_open:
        raise ValueError(f"nothing to abort: {found.name} has no open transaction")
    await Transactions(visit.cluster).abort(found)
    return visit.redirect("/transactions", f"Aborted transaction {found.name}.")


@page.post("/transactions/hanging", on=transactions, changes=False)
async def hanging(visit: Visit) -> Response:
    """Search all partitions for hanging transactions. This is expensive, so it runs only on request."""
    found = [
        (transaction, topic, partition)
        for transaction in await Transactions(visit.cluster).hanging()
        for topic, partition in transaction.partitions
    ]
    columns: tuple[Column[tuple[Transaction, str, int]], ...] = (
        Column(
            "producer",
            lambda place: place[0].name,
            link=lambda place: url("transactions", "transaction", id=place[0].name, topic=place[1], partition=place[2]),
        ),
        Column("topic", lambda place: place[1], link=lambda place: url("topics", place[1], "producers")),
        Column("partition", lambda place: place[2], texts.count),
        Column("open for", lambda place: _open_s(visit, place[0]), texts.duration),
    )
    return visit.render("hanging.html", hanging=Table(columns, found, {}))
