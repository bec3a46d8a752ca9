"""The page that shows a topic's leaders and followers on each broker, updated live."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final, TypeAlias

from starlette.responses import Response

from blumfeld.console import texts
from blumfeld.console.happenings import happenings
from blumfeld.console.page import Page
from blumfeld.console.pages.topic import Partition, partitions_of
from blumfeld.console.tables import Column, Table
from blumfeld.console.visit import Visit

page = Page("Replicas", "/topics/{topic}/replicas", menu="topic", order=15)

LEADER, IN_SYNC, BEHIND, GONE = "● leader", "○ in sync", "◌ out of sync", "✕ offline"
COLOURS = {LEADER: "accent", BEHIND: "warn", GONE: "bad"}
MOST_LIVE: Final = 100
"""The largest partition count for which the page refreshes every second."""

Copies: TypeAlias = Mapping[int, Mapping[int, Mapping[str, Any]]]
"""The responses of the control ports' `replicas` endpoint, by broker and partition."""


def column(broker: int, copies: Copies, *, is_alive: bool) -> Column[Partition]:
    """Build the column that shows a broker's role and log end offset for each partition."""

    def role(partition: Partition) -> str | None:
        if broker not in partition.replicas:
            return None
        if broker == partition.leader:
            return LEADER
        return IN_SYNC if broker in partition.isr else BEHIND if is_alive else GONE

    def shown(partition: Partition) -> str | None:
        found, copy = role(partition), copies.get(broker, {}).get(partition.index)
        return found if found is None or copy is None else f"{found} {texts.count(copy['end'])}"

    return Column(f"broker {broker}", shown, state=lambda partition: COLOURS.get(role(partition) or "", ""))


@page.get("/topics/{topic}/replicas")
async def replicas(visit: Visit) -> Response:
    """Show a topic's replicas with one column per broker. Control ports add log end offsets and recent events."""
    name = visit.path["topic"]
    known = visit.overview.topics.get(name)
    is_live = bool(visit.controls) and known is not None and known.partitions <= MOST_LIVE
    second = int(visit.cluster.env.clock.monotonic()) if is_live else 0
    found, copies, happened = await asyncio.gather(
        visit.cached(("partitions", name, second), lambda: partitions_of(visit.cluster, name)),
        visit.cached(("copies", name, second), lambda: _copies(visit, name)),
        visit.cached(("happenings", name, second), lambda: happenings(visit, name)),
    )
    # a control port timeout reveals a failed broker before the metadata does
    silent = {*visit.controls.nodes} - copies.keys() if copies else set()
    online = {broker.id for broker in visit.overview.brokers.values() if broker.is_alive} - silent
    brokers = sorted({broker for partition in found for broker in partition.replicas})

    def committed(partition: Partition) -> int | None:
        copy = copies.get(partition.leader, {}).get(partition.index)
        return None if copy is None else copy["high_watermark"]

    columns: tuple[Column[Partition], ...] = (
        Column("partition", lambda partition: partition.index),
        *(column(broker, copies, is_alive=broker in online) for broker in brokers),
        *(
            [
                Column(
                    "high watermark",
                    committed,
                    texts.count,
                    hint="consumers read up to this offset; all in-sync replicas have the records before it",
                )
            ]
            if copies
            else []
        ),
        Column(
            "epoch",
            lambda partition: partition.epoch,
            texts.count,
            hint="leader epoch, which increases with each leader change",
        ),
    )
    return visit.render(
        "replicas.html",
        topic=name,
        replicas=Table(columns, found, visit.query),
        has_ends=bool(copies),
        every=1 if is_live else 5,
        events=happened,
    )


async def _copies(visit: Visit, topic: str) -> Copies:
    told = await visit.controls.ask_each("replicas", topic=topic)
    return {broker: {copy["partition"]: copy for copy in copies} for broker, copies in told.answers.items()}
