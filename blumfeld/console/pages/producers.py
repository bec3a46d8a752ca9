"""The page that lists a topic's idempotent and transactional producers and their open transactions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from starlette.responses import Response

from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.transaction_report import TransactionReport
from blumfeld.client.admin.transactions import ActiveProducer
from blumfeld.console import texts
from blumfeld.console.page import Page
from blumfeld.console.pages.transactions import transaction_url
from blumfeld.console.tables import Column, Table
from blumfeld.console.visit import Visit

page = Page("Producers", "/topics/{topic}/producers", menu="topic", order=40)


class TopicProducers(NamedTuple):
    """A topic's active producers, and their transactional IDs by producer ID."""

    producers: list[ActiveProducer]
    names: Mapping[int, str]


async def _load(visit: Visit, gaps: Gaps, name: str) -> TopicProducers:
    found = await visit.cluster.topic(name, leading=())
    transactions = TransactionReport(gaps)
    producers = await transactions.producers([(name, partition.partition_index) for partition in found.partitions])
    return TopicProducers(
        producers, await transactions.transactional_ids({producer.producer_id for producer in producers})
    )


@page.get("/topics/{topic}/producers")
async def producers(visit: Visit) -> Response:
    """Show the active producers of each partition."""
    name, now_ms = visit.path["topic"], visit.cluster.env.clock.time_ms()
    loaded = await visit.report(("producers", name), lambda gaps: _load(visit, gaps, name))

    def transaction(producer: ActiveProducer) -> str | None:
        return loaded.names.get(producer.producer_id)

    def link(producer: ActiveProducer) -> str:
        known = transaction(producer)
        return "" if known is None else transaction_url(known)

    columns: tuple[Column[ActiveProducer], ...] = (
        Column("producer", lambda producer: producer.producer_id),
        Column("transaction", transaction, link=link, hint="the producer's transactional ID"),
        Column("partition", lambda producer: producer.partition, texts.count),
        Column(
            "epoch",
            lambda producer: producer.producer_epoch,
            texts.count,
            hint="producer epoch, which increases when the producer is reinitialized",
        ),
        Column(
            "last write",
            lambda producer: max(now_ms - producer.last_ms, 0) / 1000,
            texts.duration,
            hint="time since the last write",
        ),
        Column(
            "transaction start offset",
            lambda producer: producer.first_offset if producer.first_offset >= 0 else None,
            texts.offset,
            hint="first offset of the open transaction; read_committed consumers stop there",
            state=lambda producer: "warn" if producer.first_offset >= 0 else "",
        ),
    )
    table = Table(
        columns,
        loaded.producers,
        visit.query,
        text=lambda producer: f"{producer.producer_id} {transaction(producer) or ''}",
        sort="partition",
    )
    return visit.render("producers.html", topic=name, producers=table)
