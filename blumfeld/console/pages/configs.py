"""Pages that list topic and broker configs, show the source of each value, and change a single config."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from starlette.responses import Response

from blumfeld.client.admin.configs import EVERY_BROKER, ConfigEntry, ConfigResourceType, Configs, ConfigSource
from blumfeld.config.tables.replication import THROTTLE_RATES
from blumfeld.config.units import to_plain_number
from blumfeld.console import texts
from blumfeld.console.page import Page
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Configs", "/topics/{topic}/configs", menu="topic", order=90)

SOURCES: Final[Mapping[int, str]] = {
    ConfigSource.TOPIC: "this topic",
    ConfigSource.BROKER: "this broker",
    ConfigSource.ALL_BROKERS: "cluster default",
    ConfigSource.FILE: "static config",
    ConfigSource.DEFAULT: "default",
    ConfigSource.GROUP: "this group",
}
HIDDEN: Final = "(secret)"


async def settings(visit: Visit, owner: ConfigResourceType, name: str) -> list[ConfigEntry]:
    """Return all configs of a topic, broker or group."""
    online = {str(broker.id) for broker in visit.overview.brokers.values() if broker.is_alive}
    if owner is ConfigResourceType.BROKER and name not in online:
        raise ValueError(f"broker {name} is offline, so its configs cannot be read")
    found = await visit.cached(("configs", owner, name), lambda: Configs(visit.cluster).describe(owner, name))
    return _with_throttle_rates(found) if owner is ConfigResourceType.BROKER else found


def _with_throttle_rates(found: list[ConfigEntry]) -> list[ConfigEntry]:
    """Return a broker's configs with all throttle rates as editable entries.

    Brokers omit a rate that is not set, and Apache Kafka reports one that is set as read-only.
    """
    by_name = {setting.name: setting for setting in found}
    for option in THROTTLE_RATES:
        unset = ConfigEntry(option.name, None, ConfigSource.DEFAULT, False, False, False, option.text)
        by_name[option.name] = replace(by_name.get(option.name, unset), is_read_only=False)
    return [by_name[name] for name in sorted(by_name)]


def table(visit: Visit, owner: ConfigResourceType, name: str, found: list[ConfigEntry]) -> Table[ConfigEntry]:
    """Build the table of configs, with the most specific overrides first and a link to edit each config."""

    def link(setting: ConfigEntry) -> str:
        return url("config", of=owner.name.lower(), id=name, name=setting.name)

    def value(setting: ConfigEntry) -> str:
        readable = texts.humanize_config(setting.name, setting.value)
        return HIDDEN if setting.is_secret else f"{setting.value or ''}{f'  = {readable}' if readable else ''}"

    columns: tuple[Column[ConfigEntry], ...] = (
        Column("config", lambda setting: setting.name, link=link),
        Column("value", value),
        Column("set by", lambda setting: setting.source, lambda source: SOURCES.get(source, str(source))),
    )
    return Table(columns, found, visit.query, text=lambda setting: f"{setting.name} {value(setting)}", sort="set by")


@page.get("/topics/{topic}/configs")
async def topic_configs(visit: Visit) -> Response:
    """Show a topic's configs."""
    name = visit.path["topic"]
    found = await settings(visit, ConfigResourceType.TOPIC, name)
    return visit.render("topic_configs.html", topic=name, configs=table(visit, ConfigResourceType.TOPIC, name, found))


@page.get("/config")
async def config(visit: Visit) -> Response:
    """Show one config's documentation, its current value and a form to change it."""
    owner, name, setting = await _requested_config(visit)
    return visit.render(
        "config.html",
        owner=owner.name.lower(),
        id=name,
        home=_list_url(owner, name),
        setting=setting,
        meaning=texts.humanize_config(setting.name, setting.value),
        source=SOURCES.get(setting.source, ""),
        is_cluster_default=owner is ConfigResourceType.BROKER and setting.source == ConfigSource.ALL_BROKERS,
    )


@page.post("/config", on=config)
async def change(visit: Visit) -> Response:
    """Set a config, or remove its override."""
    owner, name, setting = await _requested_config(visit)
    value = None if visit.form["reset"] else to_plain_number(setting.name, visit.form["value"].strip())
    is_for_all = bool(visit.form["for_all"])
    if is_for_all and owner is not ConfigResourceType.BROKER:
        raise ValueError("Only a broker config can be applied to all brokers.")
    if value == "" and setting.is_secret:  # the form cannot show the current value, so it starts empty
        raise ValueError(f"{setting.name} was not changed. Enter its new value.")
    await Configs(visit.cluster).change(owner, EVERY_BROKER if is_for_all else name, {setting.name: value})
    shown = value or "an empty value"
    outcome = "reset to its default" if value is None else "updated" if setting.is_secret else f"set to {shown}"
    kept = f" Broker {name} keeps its own value until you reset that." if is_for_all and setting.is_own else ""
    return visit.redirect(_list_url(owner, name), f"{setting.name} was {outcome}.{kept}")


def _list_url(owner: ConfigResourceType, name: str) -> str:
    """Return the URL of the page that lists the resource's configs."""
    match owner:
        case ConfigResourceType.TOPIC:
            return url("topics", name, "configs")
        case ConfigResourceType.BROKER:
            return url("brokers", name)
        case _:
            return url("groups", "configs", id=name)


async def _requested_config(visit: Visit) -> tuple[ConfigResourceType, str, ConfigEntry]:
    """Return the resource type, resource name and config that the query parameters select."""
    query = visit.query
    try:
        owner = ConfigResourceType[query.get("of", "").upper()]
    except KeyError:
        raise ValueError(f"unknown resource type {query.get('of', '')!r}: expected topic, broker or group") from None
    name = query.get("id", "")
    found = await settings(visit, owner, name)
    setting = next((item for item in found if item.name == query.get("name")), None)
    if setting is None:
        raise ValueError(f"{owner.name.lower()} {name} has no config {query.get('name', '')!r}")
    return owner, name, setting
