"""The page that lists groups of all types, and shows each group's member count and lag."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from starlette.responses import Response

from blumfeld.client.admin.group_report import ReportedGroup
from blumfeld.client.groups import CLASSIC, Summary
from blumfeld.console import texts
from blumfeld.console.page import Page
from blumfeld.console.tables import Column, Row, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Groups", "/groups", order=20)

PROGRESS_HINT: Final = (
    "state of the worst partition; “never committed” counts the records of partitions without a committed offset, "
    "which the lag omits"
)


def lag_column(lag: Callable[[Row], int | None], hint: str) -> Column[Row]:
    """Return a column that highlights lag."""
    return Column("lag", lag, texts.count, hint=hint, state=lambda row: "warn" if lag(row) else "")


def group_type(group: Summary) -> str:
    """Return the group type that the console displays.

    A classic group whose protocol type is not "consumer" is labelled with that protocol type, or with "offsets only" if
    the protocol type is empty.
    """
    if group.kind != CLASSIC or group.protocol == "consumer":
        return group.kind
    return group.protocol or "offsets only"


def group_status(group: ReportedGroup) -> texts.Status:
    """Return a group's state, flagged as a warning if the group has lag but no members."""
    is_abandoned = group.lag > 0 and group.known_members == 0
    return texts.Status(int(is_abandoned), group.state)


def group_url(name: str) -> str:
    """Return the URL of a group's page."""
    return url("groups", "group", id=name)


@page.get("/groups")
async def groups(visit: Visit) -> Response:
    """Show all groups."""
    history = visit.overview.history
    columns: tuple[Column[ReportedGroup], ...] = (
        Column("group", lambda group: group.group_id, link=lambda group: group_url(group.group_id)),
        Column("type", group_type),
        Column(
            "topics",
            lambda group: len(group.lags) if group.has_offsets else None,
            texts.count,
            hint="number of topics with committed offsets",
        ),
        Column("members", lambda group: group.known_members, texts.count),
        lag_column(ReportedGroup.known_lag, "number of records not yet consumed"),
        Column(
            "growth",
            lambda group: history.growth(group.group_id),
            texts.growth,
            hint="change in lag over the last minute; a positive value means that the group is falling behind",
        ),
        Column("state", group_status, state=lambda group: "warn" if group_status(group).weight else ""),
        Column("progress", visit.overview.progress.status, hint=PROGRESS_HINT),
    )
    known = (visit.overview.groups or {}).values()
    table = Table(columns, known, visit.query, text=lambda group: f"{group.group_id} {group_type(group)}", sort="group")
    return visit.render("groups.html", groups=table)
