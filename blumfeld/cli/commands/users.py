"""`blumfeld users`: list, set and remove SCRAM credentials."""

from __future__ import annotations

import click

from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.output import json_option, show
from blumfeld.cli.common.session import bootstrap_option, client_command, command_config_option
from blumfeld.client.admin.users import MECHANISMS, change_password, list_users, remove_user
from blumfeld.client.cluster import ClusterClient
from blumfeld.env.printable import warn

PASSWORD = "BLUMFELD_PASSWORD"  # noqa: S105  a variable name, not a secret


@click.group(
    "users",
    cls=ForwardingGroup,
    unknown_command_hint="use `blumfeld users` to list the users",
    invoke_without_command=True,
)
@json_option
@bootstrap_option
@command_config_option
@click.pass_context
def command(context: click.Context, as_json: bool, bootstrap: str, command_config: str | None) -> None:
    """List, create and remove SCRAM users, and change their passwords. Without a subcommand, list the users.

    \b
    Examples:
      blumfeld users
      blumfeld users set alice --password secret
    """
    if context.invoked_subcommand is None:
        context.invoke(list_command, as_json=as_json, bootstrap=bootstrap, command_config=command_config)


@command.command("list")
@json_option
@client_command
async def list_command(cluster: ClusterClient, as_json: bool) -> None:
    """List SCRAM users and their mechanisms.

    \b
    Example:
      blumfeld users list --json
    """
    show(
        [
            (user.name, mechanism, count)
            for user in await list_users(cluster)
            for mechanism, count in user.mechanisms.items()
        ],
        ("user", "mechanism", "iterations"),
        as_json=as_json,
        empty_message="No SCRAM users found.",
    )


@command.command("set")
@click.argument("name")
@click.option(
    "--password",
    envvar=PASSWORD,
    show_envvar=True,
    prompt=True,
    hide_input=True,
    help="New password. Omit this option to be prompted, which keeps the password out of the process list.",
)
@click.option(
    "--sasl",
    "mechanisms",
    multiple=True,
    type=click.Choice(MECHANISMS, case_sensitive=False),
    help=(
        "Set the password only for this SCRAM mechanism; repeatable.  [default: the user's existing mechanisms, and "
        "SCRAM-SHA-512 or, if the brokers enable only that, SCRAM-SHA-256]"
    ),
)
@client_command
async def set_command(cluster: ClusterClient, name: str, password: str, mechanisms: tuple[str, ...]) -> None:
    """Create the user NAME, or change that user's password.

    \b
    Example:
      blumfeld users set alice --password secret
    """
    for warning in await change_password(cluster, name, password, mechanisms):
        warn(warning)
    click.echo(f"Set the password of {name}")


@command.command("remove")
@click.argument("name")
@client_command
async def remove(cluster: ClusterClient, name: str) -> None:
    """Remove all SCRAM credentials of the user NAME.

    \b
    Example:
      blumfeld users remove alice
    """
    found = next((user for user in await list_users(cluster) if user.name == name), None)
    if found is None:
        raise click.ClickException(f"User {name} does not exist.\nUse `blumfeld users` to list the users.")
    await remove_user(cluster, name, found.mechanisms)
    click.echo(f"Removed user {name}")
