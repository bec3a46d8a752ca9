"""Pages that list all topics with their health, and create a topic."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.config.units import to_plain_number
from blumfeld.console import texts
from blumfeld.console.overview import Overview, Topic
from blumfeld.console.page import Page
from blumfeld.console.pages.groups import PROGRESS_HINT, lag_column
from blumfeld.console.progress import UNKNOWN_LAG
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Topics", "/topics", order=10)


def topic_status(topic: Topic) -> texts.Status:
    """Return a topic's health, based on its offline and under-replicated partitions."""
    if topic.leaderless:
        return texts.Status(texts.BAD + topic.leaderless, f"{topic.leaderless} without a leader")
    if topic.under_replicated:
        return texts.Status(topic.under_replicated, f"{topic.under_replicated} under-replicated")
    return texts.Status(0, "healthy")


def _progress(overview: Overview, topic: Topic) -> texts.Status | None:
    """Return the status of the topic's worst group, which may be one that could not be listed."""
    statuses = [overview.progress.status(group, topic.name) for group in topic.readers]
    if statuses and not overview.has_all_groups:
        statuses.append(UNKNOWN_LAG)
    return max(statuses, default=None)


COLUMNS: tuple[Column[Topic], ...] = (
    Column("topic", lambda topic: topic.name, link=lambda topic: url("topics", topic.name, "messages")),
    Column("partitions", lambda topic: topic.partitions, texts.count, hint="number of partitions"),
    Column("replicas", lambda topic: topic.replicas, texts.count, hint="replication factor"),
    Column(
        "records",
        lambda topic: topic.records,
        texts.count,
        hint="the record count is estimated from offsets, so it includes compacted records and transaction markers",
    ),
    Column("size", lambda topic: topic.size, texts.size, hint="size of the leader replicas"),
    Column("rate", lambda topic: topic.rate, texts.rate, hint="records produced per second"),
    lag_column(lambda topic: topic.lag, "largest lag of any group on this topic"),
    Column("state", topic_status),
)


@page.get("/topics")
async def topics(visit: Visit) -> Response:
    """Show all topics. Internal topics are included if the query string contains `internal`."""
    known = visit.overview.topics.values()
    rows = [topic for topic in known if not topic.is_internal or "internal" in visit.query]
    progress: Column[Topic] = Column(
        "progress",
        lambda topic: _progress(visit.overview, topic),
        link=lambda topic: url("topics", topic.name, "groups") if topic.readers else "",
        hint=f"consumer groups' {PROGRESS_HINT}",
    )
    table = Table((*COLUMNS, progress), rows, visit.query, text=lambda topic: topic.name, sort="topic")
    return visit.render("topics.html", topics=table, has_internal=any(topic.is_internal for topic in known))


@page.get("/new-topic")
async def new_topic(visit: Visit) -> Response:
    """Show the form for a new topic."""
    return visit.render("new_topic.html")


@page.post("/new-topic", on=new_topic)
async def create(visit: Visit) -> Response:
    """Create a topic and redirect to its page."""
    form = visit.form
    name = form["name"].strip()
    if not name:
        raise ValueError("Enter a topic name.")
    partitions = form.number("partitions", least=1, default=-1)
    replicas = form.number("replicas", least=1, default=-1)
    configs = {key: to_plain_number(key, value) for key, value in form.pairs("configs").items()}
    await visit.cluster.create_topic(name, partitions, replicas, configs)
    return visit.redirect(url("topics", name), f"Created topic {name}.")
