"""Lists the commands, for tables that need a row for each."""

from collections.abc import Iterator

import click

from blumfeld.cli.main import cli


def native_commands(group: click.Group = cli, prefix: str = "") -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from native_commands(command, f"{name} ")
        else:
            yield prefix + name, command
