"""The page for a group's configs, which apply to the consumer, share and streams group protocols."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.client.admin.configs import ConfigResourceType
from blumfeld.console.page import Page
from blumfeld.console.pages.configs import settings, table
from blumfeld.console.pages.group import requested_group
from blumfeld.console.visit import Visit

page = Page("Configs", "/groups/configs?id={id}", menu="group", order=90)


@page.get("/groups/configs")
async def configs(visit: Visit) -> Response:
    """Show a group's configs, each with a link to edit it."""
    name = requested_group(visit)
    found = await settings(visit, ConfigResourceType.GROUP, name)
    return visit.render("group_configs.html", group=name, configs=table(visit, ConfigResourceType.GROUP, name, found))
