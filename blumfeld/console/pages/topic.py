"""Pages that show a topic's partitions, add partitions, and purge or delete the topic."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from starlette.responses import Response

from blumfeld.client.admin.bulk_queries import list_offsets
from blumfeld.client.admin.essential_topics import deletion_warning
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.min_isr import min_isr_warning
from blumfeld.client.admin.purge import purge_topic
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST
from blumfeld.config.min_isr import command_options
from blumfeld.console import texts
from blumfeld.console.failures import CLUSTER_ERRORS
from blumfeld.console.page import Page
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Partitions", "/topics/{topic}", menu="topic", order=10)


@dataclass(frozen=True, slots=True)
class Partition:
    """A partition's metadata and offsets. `start` and `end` are None if the leader did not report them."""

    index: int
    leader: int
    epoch: int
    replicas: list[int]
    isr: list[int]
    start: int | None
    end: int | None

    @property
    def records(self) -> int | None:
        """The record count estimated from the start and end offsets."""
        return None if self.start is None or self.end is None else self.end - self.start

    @property
    def status(self) -> texts.Status:
        """The partition's health: offline, under-replicated or healthy."""
        if self.leader < 0:
            return texts.Status(texts.BAD, "no leader")
        missing = sorted(set(self.replicas) - set(self.isr))
        return texts.Status(len(missing), f"{_ids(missing)} not in sync" if missing else "healthy")


def _ids(nodes: list[int]) -> str:
    return ", ".join(map(str, nodes))


COLUMNS: tuple[Column[Partition], ...] = (
    Column("partition", lambda partition: partition.index, texts.count),
    Column(
        "leader",
        lambda partition: None if partition.leader < 0 else partition.leader,
        hint="broker that handles produce and fetch requests for the partition",
    ),
    Column(
        "epoch",
        lambda partition: partition.epoch,
        texts.count,
        hint="leader epoch, which increases with each leader change",
    ),
    Column("replicas", lambda partition: partition.replicas, _ids, hint="brokers that store a replica"),
    Column(
        "in sync",
        lambda partition: partition.isr,
        _ids,
        hint="in-sync replicas (ISR); one of them takes over if the leader fails",
    ),
    Column(
        "start offset", lambda partition: partition.start, texts.offset, hint="offset of the oldest retained record"
    ),
    Column(
        "end offset",
        lambda partition: partition.end,
        texts.offset,
        hint="offset that the next produced record will get",
    ),
    Column(
        "records",
        lambda partition: partition.records,
        texts.count,
        hint="the record count is estimated from offsets, so it includes compacted records and transaction markers",
    ),
    Column(
        "state",
        lambda partition: partition.status,
        state=lambda partition: partition.status.severity,
    ),
)


async def partitions_of(cluster: ClusterClient, name: str) -> list[Partition]:
    """Fetch the metadata and offsets of a topic's partitions. Raises `ClientError` if the topic cannot be described."""
    found = (await cluster.topic(name, leading=())).partitions
    led: dict[int, list[int]] = {}
    for item in found:
        if item.leader_id >= 0:
            led.setdefault(item.leader_id, []).append(item.partition_index)

    async def offsets_at(timestamp: int) -> dict[int, int]:
        """List the offsets for `timestamp` from all leaders concurrently, omitting leaders that fail."""
        results = await asyncio.gather(*(_list_offsets(cluster, name, *item, timestamp) for item in led.items()))
        return {partition: offset for result in results for partition, offset in result.items()}

    starts, ends = await asyncio.gather(offsets_at(EARLIEST), offsets_at(LATEST))
    return [
        Partition(
            index=item.partition_index,
            leader=item.leader_id,
            epoch=item.leader_epoch,
            replicas=item.replica_nodes,
            isr=sorted(item.isr_nodes),
            start=starts.get(item.partition_index),
            end=ends.get(item.partition_index),
        )
        for item in sorted(found, key=lambda item: item.partition_index)
    ]


async def _list_offsets(
    cluster: ClusterClient, name: str, leader: int, partitions: list[int], timestamp: int
) -> dict[int, int]:
    try:
        return {
            known.partition: known.number
            async for known in list_offsets(cluster, leader, [(name, partitions)], timestamp)
        }
    except CLUSTER_ERRORS:
        return {}


def _note_gaps(visit: Visit, name: str, partitions: list[Partition]) -> None:
    gaps = Gaps(visit.cluster)
    gaps.note_unanswered("the offsets", {(name, at.index): at.leader for at in partitions if at.records is None})
    visit.gaps += gaps.lines()


def _record_count(partitions: list[Partition]) -> int | None:
    counts = [partition.records for partition in partitions if partition.records is not None]
    return sum(counts) if len(counts) == len(partitions) else None


@page.get("/topics/{topic}")
async def topic(visit: Visit) -> Response:
    """Show a topic's partitions."""
    name = visit.path["topic"]
    found = await visit.cached(("partitions", name), lambda: partitions_of(visit.cluster, name))
    options = command_options(visit.servers, visit.console.command_config)
    advice = await visit.cached(("min-isr", name), lambda: min_isr_warning(visit.cluster, name, options))
    _note_gaps(visit, name, found)
    table = Table(COLUMNS, found, visit.query)
    return visit.render("topic.html", topic=name, partitions=table, count=len(found), advice=advice)


@page.post("/topics/{topic}/partitions", on=topic)
async def add(visit: Visit) -> Response:
    """Increase a topic's partition count."""
    name, count = visit.path["topic"], visit.form.number("partitions", least=1)
    await visit.cluster.add_partitions(name, count)
    return visit.redirect(url("topics", name), f"{name} now has {count} partitions.")


@page.get("/topics/{topic}/purge")
async def confirm_purge(visit: Visit) -> Response:
    """Ask for confirmation before deleting a topic's records, and show the groups that have not consumed them."""
    name = visit.path["topic"]
    found = await partitions_of(visit.cluster, name)
    _note_gaps(visit, name, found)
    records = _record_count(found)
    groups = sorted(key for key, group in (visit.overview.groups or {}).items() if group.known_lag([name]) != 0)
    return visit.render("purge_topic.html", topic=name, records=records, groups=groups, warning=deletion_warning(name))


@page.post("/topics/{topic}/purge", on=confirm_purge)
async def purge(visit: Visit) -> Response:
    """Delete all records of a topic if the user has confirmed by typing its name."""
    name = visit.path["topic"]
    if visit.form["name"].strip() != name:
        raise ValueError(f"No records were deleted. Type {name} to confirm.")
    starts = {partition.index: partition.start for partition in await partitions_of(visit.cluster, name)}
    was_empty = await purge_topic(visit.cluster, name) == starts
    result = f"Nothing to delete: {name} has no records." if was_empty else f"Deleted all records of {name}."
    return visit.redirect(url("topics", name, "messages"), result)


@page.get("/topics/{topic}/delete")
async def confirm_delete(visit: Visit) -> Response:
    """Ask for confirmation before deleting a topic, and show the records and groups that are affected."""
    name = visit.path["topic"]
    found = await visit.cached(("partitions", name), lambda: partitions_of(visit.cluster, name))
    _note_gaps(visit, name, found)
    records = _record_count(found)
    groups = sorted(key for key, group in (visit.overview.groups or {}).items() if name in group.lags)
    return visit.render("delete_topic.html", topic=name, records=records, groups=groups, warning=deletion_warning(name))


@page.post("/topics/{topic}/delete", on=confirm_delete)
async def delete(visit: Visit) -> Response:
    """Delete a topic if the user has confirmed by typing its name."""
    name = visit.path["topic"]
    if visit.form["name"].strip() != name:
        raise ValueError(f"The topic was not deleted. Type {name} to confirm.")
    await visit.cluster.delete_topic(name)
    return visit.redirect("/topics", f"Deleted topic {name}.")
