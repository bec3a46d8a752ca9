"""Pages that list the configs of topics and brokers with their sources, and change a single config."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from starlette.responses import Response

from blumfeld.client.admin.configs import EVERY_BROKER, Configs, Owner, Setting, Source
from blumfeld.console import texts
from blumfeld.console.page import Page
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Configs", "/topics/{topic}/configs", menu="topic", order=90)

SOURCES: Final[Mapping[int, str]] = {
    Source.TOPIC: "this topic",
    Source.BROKER: "this broker",
    Source.ALL_BROKERS: "all brokers",
    Source.FILE: "broker properties file",
    Source.DEFAULT: "default",
    Source.GROUP: "this group",
}
HIDDEN: Final = "(secret)"


async def settings(visit: Visit, owner: Owner, name: str) -> list[Setting]:
    """Return all configs of a topic, broker or group."""
    online = {str(broker.id) for broker in visit.overview.brokers.values() if broker.is_alive}
    if owner is Owner.BROKER and name not in online:
        raise ValueError(f"broker {name} is offline, so its configs cannot be read")
    return await visit.cached(("configs", owner, name), lambda: Configs(visit.cluster).of(owner, name))


def table(visit: Visit, owner: Owner, name: str, found: list[Setting]) -> Table[Setting]:
    """Build the table of configs, with the most specific overrides first and a link to edit each config."""

    def link(setting: Setting) -> str:
        return url("config", of=owner.name.lower(), id=name, name=setting.name)

    def value(setting: Setting) -> str:
        comes_to = texts.meaning(setting.name, setting.value)
        return HIDDEN if setting.is_secret else f"{setting.value or ''}{f'  = {comes_to}' if comes_to else ''}"

    columns: tuple[Column[Setting], ...] = (
        Column("config", lambda setting: setting.name, link=link),
        Column("value", value),
        Column("set by", lambda setting: setting.source, lambda source: SOURCES.get(source, str(source))),
    )
    return Table(columns, found, visit.query, text=lambda setting: f"{setting.name} {value(setting)}", sort="set by")


@page.get("/topics/{topic}/configs")
async def of_topic(visit: Visit) -> Response:
    """Show a topic's configs."""
    name = visit.path["topic"]
    found = await settings(visit, Owner.TOPIC, name)
    return visit.render("topic_configs.html", topic=name, configs=table(visit, Owner.TOPIC, name, found))


@page.get("/config")
async def config(visit: Visit) -> Response:
    """Show one config's documentation, its current value and a form to change it."""
    owner, name, setting = await _asked(visit)
    return visit.render(
        "config.html",
        owner=owner.name.lower(),
        id=name,
        home=_home(owner, name),
        setting=setting,
        meaning=texts.meaning(setting.name, setting.value),
        source=SOURCES.get(setting.source, ""),
        is_of_all=setting.source == Source.ALL_BROKERS,
    )


@page.post("/config", on=config)
async def change(visit: Visit) -> Response:
    """Set a config, or remove its override."""
    owner, name, setting = await _asked(visit)
    value = None if visit.form["reset"] else visit.form["value"].strip()
    whose = EVERY_BROKER if visit.form["for_all"] else name
    await Configs(visit.cluster).change(owner, whose, {setting.name: value})
    now = "reset to its default" if value is None else "updated" if setting.is_secret else f"set to {value}"
    return visit.redirect(_home(owner, name), f"{setting.name} was {now}.")


def _home(owner: Owner, name: str) -> str:
    """Return the URL of the page that lists the resource's configs."""
    match owner:
        case Owner.TOPIC:
            return url("topics", name, "configs")
        case Owner.BROKER:
            return url("brokers", name)
        case _:
            return url("groups", "configs", id=name)


async def _asked(visit: Visit) -> tuple[Owner, str, Setting]:
    """Return the resource type, resource name and config that the query parameters select."""
    query = visit.query
    try:
        owner = Owner[query.get("of", "").upper()]
    except KeyError:
        raise ValueError(f"unknown resource type {query.get('of', '')!r}: expected topic, broker or group") from None
    name = query.get("id", "")
    found = await settings(visit, owner, name)
    setting = next((each for each in found if each.name == query.get("name")), None)
    if setting is None:
        raise ValueError(f"{owner.name.lower()} {name} has no config {query.get('name', '')!r}")
    return owner, name, setting
