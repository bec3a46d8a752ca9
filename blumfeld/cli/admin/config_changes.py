"""Options and output shared by `blumfeld topics alter`, `blumfeld brokers alter` and `blumfeld config --group`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any, TypeVar

import click

from blumfeld.cli.admin.config_units import without_unit
from blumfeld.cli.common.option_values import parse_pair
from blumfeld.client.admin.configs import ConfigEntry, ConfigResourceType, Configs, ConfigSource
from blumfeld.client.errors import RequestFailed
from blumfeld.env.printable import warn
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

F = TypeVar("F", bound=Callable[..., Any])

HIDDEN = "[hidden]"
PROPAGATION_TIMEOUT_S = 2.0
"""The maximum time to wait for a broker to apply a config change from the controller."""


def parse_config(text: str) -> tuple[str, str]:
    """Parse a `NAME=VALUE` option, and convert a value with a unit to a plain number."""
    name, value = parse_pair(text)
    return name, without_unit(name, value)


def change_options(function: F) -> F:
    """Add --config and --delete-config to a command."""
    function = click.option(
        "--delete-config", "deleted", multiple=True, metavar="NAME", help="Restore the default of a config; repeatable."
    )(function)
    return click.option(
        "-c",
        "--config",
        "--set",
        "configs",
        multiple=True,
        type=parse_config,
        metavar="NAME=VALUE",
        help="Set a config; repeatable. Times and sizes can have a unit, such as 7d or 1GiB.",
    )(function)


def parse_changes(configs: Iterable[tuple[str, str]], deleted: Iterable[str]) -> dict[str, str | None]:
    """Return a mapping from each config name to its new value. A config to delete maps to None."""
    changes: dict[str, str | None] = dict(configs)
    for name in deleted:
        if changes.setdefault(name, None) is not None:
            raise click.UsageError(f"{name} is given to both --config and --delete-config")
    return changes


async def apply_changes(
    cluster: ClusterClient, owner: ConfigResourceType, name: str, changes: Mapping[str, str | None]
) -> dict[str, str | None]:
    """Apply config changes and return the resulting value of each config.

    Before returning, wait briefly until a broker reports the changes.
    """
    configs = Configs(cluster)
    absent = await _absent_overrides(configs, owner, name, [key for key, value in changes.items() if value is None])
    await configs.change(owner, name, changes)
    for key in absent:
        click.echo(f"Nothing to delete: {key} had no override.", err=True)
    settings: dict[str, ConfigEntry] = {}

    async def attempt() -> None:
        settings.clear()
        settings.update((setting.name, setting) for setting in await configs.describe(owner, name))
        for key, value in changes.items():
            if not _is_applied(settings.get(key), value):
                raise RequestFailed(ErrorCode.REQUEST_TIMED_OUT, "waiting for the new configs")

    with suppress(RequestFailed):  # a broker may normalize the value, so it may never match
        await cluster.with_timeouts(PROPAGATION_TIMEOUT_S).retry(attempt)
    return {key: display_value(settings[key]) if key in settings else None for key in changes}


async def _absent_overrides(configs: Configs, owner: ConfigResourceType, name: str, keys: list[str]) -> list[str]:
    if not keys:
        return []
    overridden = {setting.name for setting in await configs.describe(owner, name) if setting.is_own}
    return [key for key in keys if key not in overridden]


def display_value(setting: ConfigEntry) -> str | None:
    """Return the config value to print, or a placeholder for a sensitive value."""
    return HIDDEN if setting.is_secret and setting.source != ConfigSource.DEFAULT else setting.value


def warn_of_unknown_names(names: Iterable[str], known: Collection[str], owner: ConfigResourceType) -> None:
    """Print a warning for each unknown config name, with a suggestion if a known name is similar.

    The cluster itself accepts unknown broker configs, and deletions of unknown configs, without an error.
    """
    for name in names:
        if name not in known and not _may_be_unlisted(name, owner):
            hint = "".join(f" Did you mean {match}?" for match in get_close_matches(name, known, n=1))
            warn(f"{name} is not a known {owner.name.lower()} config.{hint}")


def _may_be_unlisted(name: str, owner: ConfigResourceType) -> bool:
    """Return whether a config is valid although DescribeConfigs omits it while it is not set."""
    from blumfeld.config.describe import LISTED_ONLY_IF_SET
    from blumfeld.config.options import LISTENER_PREFIX, TOPIC_OPTIONS, is_plugin_property

    if name.startswith(LISTENER_PREFIX) or ".throttled." in name:
        return True
    if owner is ConfigResourceType.BROKER:
        return name in LISTED_ONLY_IF_SET or is_plugin_property(name)
    return owner is ConfigResourceType.TOPIC and name.startswith("internal.") and name in TOPIC_OPTIONS


def print_changes(resource: str, changes: Mapping[str, str | None], values: Mapping[str, str | None]) -> None:
    """Print one line for each changed config."""
    for key, value in changes.items():
        if value is not None:
            click.echo(f"{resource}: set {key}" + ("" if values[key] is None else f"={values[key]}"))
        else:
            click.echo(f"{resource}: deleted {key}" + ("" if values[key] is None else f", now {values[key]}"))


def _is_applied(setting: ConfigEntry | None, value: str | None) -> bool:
    if setting is None or not setting.is_own:
        return value is None
    return value is not None and setting.value in (None, value)
