"""The page that lists the clients that produce to or consume from a topic."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.console.page import Page
from blumfeld.console.pages.clients import load_clients, recent_errors, table
from blumfeld.console.visit import Visit

page = Page("Clients", "/topics/{topic}/clients", menu="topic", order=35)


@page.get("/topics/{topic}/clients")
async def clients(visit: Visit) -> Response:
    """Show the clients that have used the topic since request logging began."""
    name = visit.path["topic"]
    if not await visit.inspection():
        return visit.render("topic_clients.html", topic=name, clients=None)
    client_list = await load_clients(visit, name)
    return visit.render(
        "topic_clients.html",
        topic=name,
        clients=table(visit, client_list.clients),
        failures=client_list.failures,
        errors=await recent_errors(visit, client_list.clients, name),
        writers=sum(name in client.writes for client in client_list.clients),
        readers=sum(name in client.reads for client in client_list.clients),
    )
