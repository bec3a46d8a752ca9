"""Options that say what a broker is and where its properties come from: the same for all who start or show one.

Light to import: every start of a broker does.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import reduce
from typing import Any, TypeVar

import click

from blumfeld.config.profiles import PROFILES
from blumfeld.config.tables.own import as_version_setting

_Command = TypeVar("_Command", bound=Callable[..., Any])


class Whole(click.IntRange):
    """A whole number within bounds, and called one where it is none."""

    name = "integer"


def properties(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Broker properties that begin so, for a shell."""
    from blumfeld.config.options import BROKER_OPTIONS

    return sorted(name for name in BROKER_OPTIONS if name.startswith(incomplete))


profile_type = click.Choice(PROFILES)
config_file = click.option(
    "--config", "config_file", type=click.Path(exists=True, dir_okay=False), help="A server.properties file."
)
settings = click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    shell_complete=properties,
    help="A broker property; repeatable.",
)
_START = (
    click.option("--brokers", type=Whole(1, 50), help="How many brokers; more than one: a process each."),
    click.option("--port", type=Whole(0, 65535), help="Port of the first broker; 0: any.  [default: 9092]"),
    click.option("--data", type=click.Path(file_okay=False), help="Keep data here; without it they are in memory."),
    click.option("--node", type=int, help="Only this broker of the cluster in --data."),
    click.option(
        "--metrics-port",
        metavar="[HOST:]PORT",
        help="Metrics for Prometheus, of the first broker; 0: any port.  [default: none]",
    ),
    click.option("--profile", type=profile_type, default=None, help="Defaults to start from.  [default: dev]"),
    click.option(
        "--as-version",
        metavar="RELEASE",
        help="Offer clients only the APIs and features of this Apache Kafka release, such as 3.9.",
    ),
    config_file,
    settings,
)


def with_options(settings: tuple[str, ...], metrics_port: str | None, as_version: str | None) -> tuple[str, ...]:
    """Return the settings with those that `--metrics-port` and `--as-version` stand for."""
    if as_version is not None:
        settings = (*settings, as_version_setting(as_version))
    return settings if metrics_port is None else (*settings, f"blumfeld.metrics.port={metrics_port}")


def start(command: _Command) -> _Command:
    """All options that decide what `up` starts."""
    return reduce(lambda decorated, option: option(decorated), reversed(_START), command)
