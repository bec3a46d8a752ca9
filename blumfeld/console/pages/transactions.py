"""Pages that list and abort transactions, find hanging ones, and show the consumer groups that each one blocks."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.group_report import GroupReport
from blumfeld.client.admin.transaction_report import TransactionReport
from blumfeld.client.admin.transactions import (
    MAY_BE_LIVE,
    BlockedPartition,
    Transaction,
    Transactions,
    UnlistedTransaction,
)
from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.page import Page
from blumfeld.console.pages.groups import group_url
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

    def is_overdue(found: Transaction) -> bool:
        open_s = _open_s(visit, found)
        return open_s is not None and found.timeout_ms >= 0 and open_s * 1000 > found.timeout_ms

    columns: tuple[Column[Transaction], ...] = (
        Column("transaction", lambda found: found.name, link=lambda found: transaction_url(found.name)),
        Column("state", lambda found: found.state),
        Column(
            "open for",
            lambda found: _open_s(visit, found),
            texts.duration,
            state=lambda found: "bad" if is_overdue(found) else "warn" if found.is_open else "",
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
    known = await visit.report("transactions", lambda gaps: TransactionReport(gaps).list_all())
    table = Table(columns, known, visit.query, text=lambda found: f"{found.name} {found.state}", sort="-open for")
    return visit.render("transactions.html", transactions=table, command=command(visit, "transactions"))


def transaction_url(name: str) -> str:
    """Return the URL of a transaction's page."""
    return url("transactions", "transaction", id=name)


async def _requested_transaction(visit: Visit) -> tuple[Transaction, list[BlockedPartition]]:
    """Load the transaction that the URL selects, and the partitions in which it blocks read_committed consumers.

    The parameter `id` is the transactional ID. If `topic` and `partition` are given too, only the hanging transactions
    of that partition are searched.
    """
    name, topic, partition = (visit.query.get(part, "") for part in ("id", "topic", "partition"))

    async def load(gaps: Gaps) -> tuple[Transaction, list[BlockedPartition]]:
        admin = Transactions(gaps.cluster)
        if topic and partition.isdecimal():
            hanging = await gaps.retry(lambda: admin.hanging([(topic, int(partition))]))
            found = next((item for item in hanging if item.name == name), None)
        else:
            found = await gaps.retry(lambda: admin.find(name, include_hanging=False))
        if found is None:
            raise ValueError(f"transaction {name or '(unnamed)'} does not exist")
        if found.is_open:
            await GroupReport(gaps).note_if_unlisted()
        return found, await TransactionReport(gaps).blocked_partitions(found) if found.is_open else []

    return await visit.report(("transaction", name, topic, partition), load)


@page.get("/transactions/transaction")
async def transaction(visit: Visit) -> Response:
    """Show a transaction's partitions and the groups that it blocks."""
    found, held = await _requested_transaction(visit)
    columns: tuple[Column[BlockedPartition], ...] = (
        Column("topic", lambda row: row.topic, link=lambda row: url("topics", row.topic, "producers")),
        Column("partition", lambda row: row.partition, texts.count),
        Column(
            "first offset",
            lambda row: row.first_offset,
            texts.offset,
            hint="first offset of the transaction; read_committed consumers stop there",
        ),
        Column(
            "blocked groups",
            lambda row: "unknown" if row.groups is None else ", ".join(row.groups),
            link=lambda row: group_url(row.groups[0]) if row.groups and len(row.groups) == 1 else "",
            hint=(
                "groups that wait for this transaction to end, because they have consumed up to the last stable "
                "offset or have pending transactional offset commits"
            ),
        ),
    )
    may_be_live = isinstance(found, UnlistedTransaction)
    return visit.render(
        "transaction.html",
        may_be_live=may_be_live,
        found=found,
        open_s=_open_s(visit, found),
        held=Table(columns, held, visit.query),
        action=url("transactions", "transaction", **visit.query),
        # For a hanging transaction, the page aborts one partition, but the command would abort all of them.
        command=command(visit, "transactions", found.name, "--abort") if found.transactional_id or may_be_live else "",
    )


@page.post("/transactions/transaction", on=transaction)
async def abort(visit: Visit) -> Response:
    """Abort an open transaction."""
    found, _ = await _requested_transaction(visit)
    if not found.is_open:
        raise ValueError(f"nothing to abort: {found.name} has no open transaction")
    if isinstance(found, UnlistedTransaction):
        raise ValueError(f"the console does not abort transaction {found.name}: {MAY_BE_LIVE}")
    await Transactions(visit.cluster).abort(found)
    return visit.redirect("/transactions", f"Aborted transaction {found.name}.")


@page.post("/transactions/hanging", on=transactions, changes=False)
async def hanging(visit: Visit) -> Response:
    """Search all partitions for hanging transactions. This is expensive, so it runs only on request."""
    gaps = Gaps(visit.cluster, visit.cluster.timeout_s)
    found = [
        (transaction, topic, partition)
        for transaction in await TransactionReport(gaps).hanging()
        for topic, partition in transaction.partitions
    ]
    columns: tuple[Column[tuple[Transaction, str, int]], ...] = (
        Column(
            "producer",
            lambda row: row[0].name,
            link=lambda row: url("transactions", "transaction", id=row[0].name, topic=row[1], partition=row[2]),
        ),
        Column("topic", lambda row: row[1], link=lambda row: url("topics", row[1], "producers")),
        Column("partition", lambda row: row[2], texts.count),
        Column("open for", lambda row: _open_s(visit, row[0]), texts.duration),
    )
    may_be_live = any(isinstance(transaction, UnlistedTransaction) for transaction, _, _ in found)
    if may_be_live:
        columns += (Column("state", lambda row: row[0].state),)
    visit.gaps += gaps.lines()
    return visit.render("hanging.html", hanging=Table(columns, found, {}), may_be_live=may_be_live)
