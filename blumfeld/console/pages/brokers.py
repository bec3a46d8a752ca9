"""Pages that show the brokers and their disk usage, the controller quorum, and each broker's configs."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from starlette.responses import Response

from blumfeld.client.admin.configs import ConfigResourceType
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.nodes import Quorum, Replica, describe_log_dirs, quorum
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import NoBroker, NodeConnectionError, UnsupportedByPeer
from blumfeld.console import texts
from blumfeld.console.events import recent_events
from blumfeld.console.failures import CLUSTER_ERRORS
from blumfeld.console.overview import Broker
from blumfeld.console.page import Page
from blumfeld.console.pages.configs import settings, table
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Brokers", "/brokers", order=40)


class Disks(NamedTuple):
    """The total and free bytes of the volumes that hold a broker's log directories, or None if unknown."""

    total: int | None = None
    free: int | None = None
    has_responded: bool = True


MAX_VOLUME_BYTES = 1 << 60
"""The largest plausible volume size in bytes. A broker that stores its logs in memory without a limit reports more."""


async def disks_of(cluster: ClusterClient, broker: int) -> Disks:
    """Return a broker's disk capacity. The values are None if the request fails."""
    try:
        found = await describe_log_dirs(cluster, broker)
    except (NoBroker, NodeConnectionError) as error:
        return Disks(has_responded=isinstance(error, UnsupportedByPeer))
    except CLUSTER_ERRORS:
        return Disks()
    known = [(item.total_bytes, item.usable_bytes) for item in found if 0 <= item.total_bytes < MAX_VOLUME_BYTES]
    distinct = dict.fromkeys(known)  # count directories on the same volume once
    return Disks(sum(total for total, _ in distinct), sum(free for _, free in distinct)) if distinct else Disks()


async def _quorum(gaps: Gaps) -> Quorum | None:
    try:
        return await gaps.attempt("the controller quorum", lambda: quorum(gaps.cluster))
    except UnsupportedByPeer:
        return None


@page.get("/brokers")
async def brokers(visit: Visit) -> Response:
    """Show all brokers and the controller quorum."""
    all_brokers = visit.overview.brokers

    async def load(gaps: Gaps) -> tuple[dict[int, Disks], Quorum | None]:
        cluster = visit.cluster
        online = [item.node_id for item in (await cluster.metadata([])).brokers]
        found = await asyncio.gather(*(disks_of(cluster, item) for item in online))
        return dict(zip(online, found, strict=True)), await _quorum(gaps)

    disks, replicas = await visit.report("brokers", load)

    def disks_for(broker: Broker) -> Disks:
        return disks.get(broker.id, Disks())

    def status(broker: Broker) -> texts.Status:
        if not broker.is_alive:
            return texts.Status(texts.BAD, "offline")
        return texts.Status(0, "online") if disks_for(broker).has_responded else texts.Status(texts.BAD, "no response")

    columns: tuple[Column[Broker], ...] = (
        Column("broker", lambda broker: broker.id, link=lambda broker: url("brokers", broker.id)),
        Column("address", lambda broker: f"{broker.host}:{broker.port}" if broker.is_alive else None),
        Column("rack", lambda broker: broker.rack or None),
        Column("leaders", lambda broker: broker.leads, texts.count, hint="number of partitions that this broker leads"),
        Column(
            "replicas", lambda broker: broker.replicas, texts.count, hint="number of partition replicas on this broker"
        ),
        Column(
            "free space",
            lambda broker: disks_for(broker).free,
            texts.size,
            hint="free space on the volumes of the log directories, or below the limit of an in-memory broker",
        ),
        Column("total space", lambda broker: disks_for(broker).total, texts.size),
        Column("state", status, state=lambda broker: status(broker).severity),
    )
    return visit.render(
        "brokers.html",
        brokers=Table(columns, all_brokers.values(), visit.query, name="brokers", sort="broker"),
        quorum=replicas,
        events=await visit.cached("happenings", lambda: recent_events(visit)),
        replicas=None if replicas is None else _replicas(visit, replicas),
    )


def _replicas(visit: Visit, found: Quorum) -> Table[Replica]:
    def role(replica: Replica) -> str:
        return "leader" if replica.is_leader else "voter" if replica.is_voter else "observer"

    columns: tuple[Column[Replica], ...] = (
        Column("node", lambda replica: replica.node_id),
        Column("role", role, hint="voters elect the active controller; observers only replicate the metadata"),
        Column("end offset", lambda replica: replica.end, texts.offset, hint="end offset of this node's metadata log"),
        Column(
            "lag",
            lambda replica: replica.lag,
            texts.count,
            hint="number of metadata records by which this node lags behind the quorum leader",
        ),
    )
    return Table(columns, found.replicas, visit.query, name="quorum")


@page.get("/brokers/{broker:int}")
async def broker(visit: Visit) -> Response:
    """Show a broker's configs, or that it is offline."""
    node = visit.path["broker"]
    if (known := visit.overview.brokers.get(node)) is not None and not known.is_alive:
        return visit.render("broker.html", broker=node, configs=None)
    found = await settings(visit, ConfigResourceType.BROKER, str(node))
    return visit.render("broker.html", broker=node, configs=table(visit, ConfigResourceType.BROKER, str(node), found))
