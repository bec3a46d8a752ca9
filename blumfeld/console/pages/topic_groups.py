"""The page that lists a topic's consumer groups and their lag."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.client.admin.group_report import ReportedGroup
from blumfeld.client.admin.rights import check_may_describe
from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.page import Page
from blumfeld.console.pages.groups import PROGRESS_HINT, group_status, group_type, group_url, lag_column
from blumfeld.console.tables import Column, Table
from blumfeld.console.visit import Visit

page = Page("Groups", "/topics/{topic}/groups", menu="topic", order=30)


@page.get("/topics/{topic}/groups")
async def groups(visit: Visit) -> Response:
    """Show the groups that read the topic."""
    name = visit.path["topic"]
    readers = topic.readers if (topic := visit.overview.topics.get(name)) else []
    if topic is None and visit.overview.groups is not None:
        await check_may_describe(visit.cluster, name)
    columns: tuple[Column[ReportedGroup], ...] = (
        Column("group", lambda group: group.group_id, link=lambda group: group_url(group.group_id)),
        Column("type", group_type),
        Column("members", lambda group: group.known_members, texts.count),
        lag_column(
            lambda group: group.known_lag([name]) if name in group.lags else None,
            "number of this topic's records not yet consumed",
        ),
        Column(
            "state",
            group_status,
            state=lambda group: "warn" if group.lags.get(name) and group.known_members == 0 else "",
        ),
        Column("progress", lambda group: visit.overview.progress.status(group, name), hint=PROGRESS_HINT),
    )
    table = Table(columns, readers, visit.query, text=lambda group: group.group_id, sort="-lag")
    cli_command = command(visit, "consume", name, "--group", "kitchen")
    return visit.render("topic_groups.html", topic=name, groups=table, command=cli_command)
