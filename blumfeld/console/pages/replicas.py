"""The page that shows a topic's leaders and followers on each broker, updated live."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final, TypeAlias

from starlette.responses import Response

from blumfeld.console import texts
from blumfeld.console.events import recent_events
from blumfeld.console.page import Page
from blumfeld.console.pages.topic import Partition, partitions_of
from blumfeld.console.tables import Column, Table
from blumfeld.console.visit import Visit

page = Page("Replicas", "/topics/{topic}/replicas", menu="topic", order=15)

LEADER, IN_SYNC, OUT_OF_SYNC, OFFLINE = "● leader", "○ in sync", "◌ out of sync", "✕ offline"
COLOURS = {LEADER: "accent", OUT_OF_SYNC: "warn", OFFLINE: "bad"}
MAX_LIVE_PARTITIONS: Final = 100
"""The largest partition count for which the page refreshes every second."""

ReplicaStates: TypeAlias = Mapping[int, Mapping[int, Mapping[str, Any]]]
"""The responses of the control ports' `replicas` endpoint, by broker and partition."""


def column(broker: int, states: ReplicaStates, *, is_alive: bool) -> Column[Partition]:
    """Build the column that shows a broker's role and log end offset for each partition."""

    def role(partition: Partition) -> str | None:
        if broker not in partition.replicas:
            return None
        if broker == partition.leader:
            return LEADER
        return IN_SYNC if broker in partition.isr else OUT_OF_SYNC if is_alive else OFFLINE

    def cell_text(partition: Partition) -> str | None:
        found, state = role(partition), states.get(broker, {}).get(partition.index)
        return found if found is None or state is None else f"{found}, end offset {texts.offset(state['end'])}"

    return Column(f"broker {broker}", cell_text, state=lambda partition: COLOURS.get(role(partition) or "", ""))


@page.get("/topics/{topic}/replicas")
async def replicas(visit: Visit) -> Response:
    """Show a topic's replicas with one column per broker.

    If the cluster has control or inspection ports, the page also shows log end offsets and recent cluster events.
    """
    name = visit.path["topic"]
    known = visit.overview.topics.get(name)
    ports = await visit.inspection()
    is_live = bool(ports) and known is not None and known.partitions <= MAX_LIVE_PARTITIONS
    second = int(visit.cluster.env.clock.monotonic()) if is_live else 0
    found, states, events = await asyncio.gather(
        visit.cached(("partitions", name, second), lambda: partitions_of(visit.cluster, name)),
        visit.cached(("copies", name, second), lambda: _replica_states(visit, name)),
        visit.cached(("happenings", name, second), lambda: recent_events(visit, name)),
    )
    # a control port timeout reveals a failed broker before the metadata does
    unresponsive = {*ports.nodes} - states.keys() if states else set()
    online = {broker.id for broker in visit.overview.brokers.values() if broker.is_alive} - unresponsive
    brokers = sorted({broker for partition in found for broker in partition.replicas})

    def high_watermark(partition: Partition) -> int | None:
        state = states.get(partition.leader, {}).get(partition.index)
        return None if state is None else state["high_watermark"]

    columns: tuple[Column[Partition], ...] = (
        Column("partition", lambda partition: partition.index),
        *(column(broker, states, is_alive=broker in online) for broker in brokers),
        *(
            [
                Column(
                    "high watermark",
                    high_watermark,
                    texts.count,
                    hint="consumers read up to this offset; all in-sync replicas have the records before it",
                )
            ]
            if states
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
        has_ends=bool(states),
        every=1 if is_live else 5,
        events=events,
    )


async def _replica_states(visit: Visit, topic: str) -> ReplicaStates:
    results = await (await visit.inspection()).ask_each("replicas", topic=topic)
    return {broker: {state["partition"]: state for state in states} for broker, states in results.answers.items()}
