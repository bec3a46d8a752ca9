"""Pages that list, set and remove the quotas of users, client IDs and IP addresses."""

from __future__ import annotations

from typing import Final

from starlette.responses import Response

from blumfeld.client.admin.quotas import (
    CLIENT_ID,
    IP,
    OF_ADDRESSES,
    OF_CLIENTS,
    USER,
    Entity,
    Quota,
    change_quotas,
    list_quotas,
    rate,
    words,
)
from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.page import Page
from blumfeld.console.pages.access import Told, told
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Quotas", "/access/quotas", menu="access", order=30)

ANY: Final = "*"
"""The name of the default entity, both in the console and in `blumfeld quotas`."""
NAMES: Final = {
    "producer_byte_rate": "bytes produced per second, per broker",
    "consumer_byte_rate": "bytes consumed per second, per broker",
    "request_percentage": "percentage of each broker's request handling time",
    "controller_mutation_rate": "partitions created or deleted per second, across the cluster",
    "connection_creation_rate": "new connections per second, per broker",
}
"""The description of each quota type."""


def _said(entity: Entity) -> dict[str, str]:
    return {kind: ANY if name is None else name for kind, name in entity.items()}


def _entity(visit: Visit) -> Entity:
    """Return the quota entity from the query string or the form. Raises ValueError if it is invalid."""
    typed = {kind: visit.query.get(kind) or visit.form[kind].strip() for kind in (USER, CLIENT_ID, IP)}
    entity = {kind: None if name == ANY else name for kind, name in typed.items() if name}
    if not entity or (IP in entity and len(entity) > 1):
        raise ValueError("A quota applies to a user, a client ID, a user and client ID together, or an IP address.")
    return entity


def _rate(name: str) -> Column[Quota]:
    show = texts.size if name.endswith("byte_rate") else "{:g}".format
    return Column(name.replace("_", " "), lambda quota: quota.rates.get(name), show, hint=NAMES[name])


COLUMNS: Final[tuple[Column[Quota], ...]] = (
    Column(
        "entity",
        lambda quota: words(quota.entity),
        link=lambda quota: url("access", "quotas", "quota", **_said(quota.entity)),
    ),
    *map(_rate, (*OF_CLIENTS, *OF_ADDRESSES)),
)


@page.get("/access/quotas")
async def quotas(visit: Visit) -> Response:
    """Show all quotas."""
    found = await told(visit, "quotas", lambda: list_quotas(visit.cluster))
    reason, known = (found.reason, []) if isinstance(found, Told) else ("", found)
    table = Table(COLUMNS, known, visit.query, text=lambda quota: words(quota.entity), sort="entity")
    return visit.render("quotas.html", reason=reason, quotas=table, command=command(visit, "quotas"))


@page.get("/access/quotas/quota")
async def quota(visit: Visit) -> Response:
    """Show the form for an entity's quotas, or for a new entity."""
    is_new = not any(visit.query.get(kind) for kind in (USER, CLIENT_ID, IP))
    entity = {} if is_new else _entity(visit)
    known = await visit.cached("quotas", lambda: list_quotas(visit.cluster))
    rates = next((quota.rates for quota in known if quota.entity == entity), {})
    names = (*OF_CLIENTS, *OF_ADDRESSES) if is_new else OF_ADDRESSES if IP in entity else OF_CLIENTS
    options = [word for kind, name in _said(entity).items() for word in (f"--{kind}", name)] or ["--user", "NAME"]
    settings = [f"{name}={rate:g}" for name, rate in rates.items()] or [f"{names[0]}=1000000"]
    return visit.render(
        "quota.html",
        entity_name=words(entity),
        entity=_said(entity),
        rates=[(name, NAMES[name], f"{rates[name]:.15g}" if name in rates else "") for name in names],
        command=command(visit, "quotas", "set", *options, *settings),
    )


@page.post("/access/quotas/quota", on=quota)
async def save(visit: Visit) -> Response:
    """Set the submitted quotas and remove those whose fields are empty."""
    entity = _entity(visit)
    changes: dict[str, float | None] = {}
    for name in OF_ADDRESSES if IP in entity else OF_CLIENTS:
        typed = visit.form[name].replace(",", "").strip()
        changes[name] = rate(typed) if typed else None
    await change_quotas(visit.cluster, entity, changes)
    return visit.redirect("/access/quotas", f"Updated the quotas of {words(entity)}.")
