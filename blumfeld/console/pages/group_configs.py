"""Configs of one group, which the brokers' newer protocols go by."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.client.admin.configs import Owner
from blumfeld.console.page import Page
from blumfeld.console.pages.configs import settings, table
from blumfeld.console.pages.group import asked
from blumfeld.console.visit import Visit

page = Page("Configs", "/groups/configs?id={id}", menu="group", order=90)


@page.get("/groups/configs")
async def configs(visit: Visit) -> Response:
    """All of them; each leads to where it is changed."""
    name = asked(visit)
    found = await settings(visit, Owner.GROUP, name)
    return visit.show("group_configs.html", group=name, configs=table(visit, Owner.GROUP, name, found))
