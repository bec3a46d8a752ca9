"""Pages that list, set and remove the quotas of users, client IDs and IP addresses."""

from __future__ import annotations

from typing import Final

from starlette.responses import Response

from blumfeld.client.admin.quotas import (
    CLIENT_ID,
    CLIENT_QUOTA_KEYS,
    IP,
    IP_QUOTA_KEYS,
    USER,
    Entity,
    Quota,
    change_quotas,
    format_entity,
    list_quotas,
    rate,
)
from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.forms import plain_number
from blumfeld.console.page import Page
from blumfeld.console.pages.access import Unavailable, load_if_available
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Quotas", "/access/quotas", menu="access", order=30)

DEFAULT_ENTITY: Final = "*"
"""The name that stands for the default quota entity, both in the console and in `blumfeld quotas`."""
DESCRIPTIONS: Final = {
    "producer_byte_rate": "bytes produced per second, per broker",
    "consumer_byte_rate": "bytes consumed per second, per broker",
    "request_percentage": "percentage of each broker's request handling time",
    "controller_mutation_rate": "partitions created or deleted per second, across the cluster",
    "connection_creation_rate": "new connections per second, per broker",
}
"""The description of each quota type."""
_FRACTIONAL: Final = ("request_percentage", "controller_mutation_rate")


def _entity_params(entity: Entity) -> dict[str, str]:
    return {kind: DEFAULT_ENTITY if name is None else name for kind, name in entity.items()}


def _is_new(visit: Visit) -> bool:
    """Return whether the form asks for the entity. Such a form does not show the entity's current quotas."""
    return not any(visit.query.get(kind) for kind in (USER, CLIENT_ID, IP))


def _entity(visit: Visit) -> Entity:
    """Return the quota entity from the query string or the form. Raises ValueError if it is invalid."""
    submitted = {kind: visit.query.get(kind) or visit.form[kind].strip() for kind in (USER, CLIENT_ID, IP)}
    entity = {kind: None if name == DEFAULT_ENTITY else name for kind, name in submitted.items() if name}
    if not entity or (IP in entity and len(entity) > 1):
        raise ValueError("Enter a user, a client ID, or both. For an IP quota, enter only the IP address.")
    return entity


def _rate(name: str) -> Column[Quota]:
    show = texts.size if name.endswith("byte_rate") else "{:g}".format
    return Column(name.replace("_", " "), lambda quota: quota.rates.get(name), show, hint=DESCRIPTIONS[name])


COLUMNS: Final[tuple[Column[Quota], ...]] = (
    Column(
        "entity",
        lambda quota: format_entity(quota.entity),
        link=lambda quota: url("access", "quotas", "quota", **_entity_params(quota.entity)),
    ),
    *map(_rate, (*CLIENT_QUOTA_KEYS, *IP_QUOTA_KEYS)),
)


@page.get("/access/quotas")
async def quotas(visit: Visit) -> Response:
    """Show all quotas."""
    found = await load_if_available(visit, "quotas", lambda: list_quotas(visit.cluster))
    reason, known = (found.reason, []) if isinstance(found, Unavailable) else ("", found)
    table = Table(COLUMNS, known, visit.query, text=lambda quota: format_entity(quota.entity), sort="entity")
    return visit.render("quotas.html", reason=reason, quotas=table, command=command(visit, "quotas"))


@page.get("/access/quotas/quota")
async def quota(visit: Visit) -> Response:
    """Show the form for an entity's quotas, or for a new entity."""
    is_new = _is_new(visit)
    entity = {} if is_new else _entity(visit)
    known = await visit.cached("quotas", lambda: list_quotas(visit.cluster))
    rates = next((quota.rates for quota in known if quota.entity == entity), {})
    names = (*CLIENT_QUOTA_KEYS, *IP_QUOTA_KEYS) if is_new else IP_QUOTA_KEYS if IP in entity else CLIENT_QUOTA_KEYS
    return visit.render(
        "quota.html",
        entity_name=format_entity(entity),
        entity=_entity_params(entity),
        rates=[(name, DESCRIPTIONS[name], f"{rates[name]:.15g}" if name in rates else "") for name in names],
    )


@page.post("/access/quotas/quota", on=quota)
async def save(visit: Visit) -> Response:
    """Set the submitted quotas, and remove those whose fields were cleared."""
    entity = _entity(visit)
    applicable = IP_QUOTA_KEYS if IP in entity else CLIENT_QUOTA_KEYS
    changes: dict[str, float | None] = {}
    for name in DESCRIPTIONS:
        label, submitted = name.replace("_", " "), visit.form[name].strip()
        if submitted and name not in applicable:
            raise ValueError(f"The {label} does not apply to {format_entity(entity)}. Leave that field empty.")
        if submitted:
            # In a quota that can have a fraction, 1,500 may mean 1.5.
            changes[name] = rate(submitted if name in _FRACTIONAL else plain_number(label, submitted))
        elif name in applicable and name in visit.form and not _is_new(visit):
            changes[name] = None
    if not changes:
        return visit.redirect("/access/quotas", "No quota was entered, so nothing was changed.")
    await change_quotas(visit.cluster, entity, changes)
    return visit.redirect("/access/quotas", f"Updated the quotas of {format_entity(entity)}.")
