"""`blumfeld config --group`: show and change the configs of a group in a running cluster."""

from __future__ import annotations

import json
from difflib import get_close_matches

import click

from blumfeld.cli.admin.config_changes import apply_changes, display_value, print_changes
from blumfeld.cli.common.option_values import parse_pair
from blumfeld.cli.common.output import json_option, show
from blumfeld.cli.common.session import client_command
from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.cluster import ClusterClient


@click.command("config")
@click.argument("names", nargs=-1)
@click.option("--group", required=True)
@click.option("--set", "settings", multiple=True, type=parse_pair)
@click.option("--unset", multiple=True)
@json_option
@client_command
async def command(
    cluster: ClusterClient,
    names: tuple[str, ...],
    group: str,
    settings: tuple[tuple[str, str], ...],
    unset: tuple[str, ...],
    as_json: bool,
) -> None:
    """Show or change the configs of a group, which does not have to exist yet."""
    entries = {entry.name: entry for entry in await Configs(cluster).describe(ConfigResourceType.GROUP, group)}
    for name in (*names, *unset):
        if name not in entries:
            hint = "".join(f" Did you mean {match}?" for match in get_close_matches(name, entries, n=1))
            raise click.ClickException(f"{name} is not a group config.{hint}")
    changes: dict[str, str | None] = {**dict(settings), **dict.fromkeys(unset)}
    if not changes:
        rows = [
            (name, display_value(entry) or "", "group" if entry.is_own else "default")
            for name, entry in entries.items()
            if not names or name in names
        ]
        show(rows, ("name", "value", "source"), as_json=as_json)
        return
    values = await apply_changes(cluster, ConfigResourceType.GROUP, group, changes)
    if as_json:
        click.echo(json.dumps({"group": group, "configs": values}, indent=2))
    else:
        print_changes(group, changes, values)
