"""`blumfeld quotas`: list, set and remove the quotas of users, client IDs and IP addresses."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import click

from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.option_values import parse_pair
from blumfeld.cli.common.output import EMPTY_CELL, json_option, show
from blumfeld.cli.common.session import bootstrap_option, client_command, command_config_option
from blumfeld.client.admin.quotas import CLIENT_ID, IP, USER, Entity, change_quotas, format_entity, list_quotas, rate
from blumfeld.client.cluster import ClusterClient

F = TypeVar("F", bound=Callable[..., Any])

DEFAULT_ENTITY = "*"


def _entity_options(function: F) -> F:
    """Add the options that select a quota entity: --user, --client-id and --ip."""
    for name, text in (
        (
            IP,
            (
                "Select an IP address, or * for the default IP quota. Only the connection_creation_rate quota applies "
                "to IP addresses."
            ),
        ),
        (CLIENT_ID, "Select a client ID, or * for the default client quota. This option can be combined with --user."),
        (USER, "Select a user, or * for the default user quota, which applies to users that have no quota set."),
    ):
        function = click.option(f"--{name}", metavar="NAME", help=text)(function)
    return function


def _entity(user: str | None, client_id: str | None, ip: str | None) -> Entity:
    given = {USER: user, CLIENT_ID: client_id, IP: ip}
    entity = {kind: None if name == DEFAULT_ENTITY else name for kind, name in given.items() if name is not None}
    if not entity or (ip is not None and len(entity) > 1):
        raise click.UsageError("Select a quota entity with --user, --client-id, both of them, or --ip.")
    return entity


@click.group(
    "quotas",
    cls=ForwardingGroup,
    unknown_command_hint="use `blumfeld quotas` to list the quotas",
    invoke_without_command=True,
)
@json_option
@bootstrap_option
@command_config_option
@click.pass_context
def command(context: click.Context, as_json: bool, bootstrap: str, command_config: str | None) -> None:
    """List, set and remove client quotas. Without a subcommand, list all quotas.

    \b
    Examples:
      blumfeld quotas
      blumfeld quotas set --user alice producer_byte_rate=1000000
    """
    if context.invoked_subcommand is None:
        context.invoke(list_command, as_json=as_json, bootstrap=bootstrap, command_config=command_config)


@command.command("list")
@json_option
@client_command
async def list_command(cluster: ClusterClient, as_json: bool) -> None:
    """List the quotas of all users, client IDs and IP addresses.

    \b
    Example:
      blumfeld quotas list --json
    """
    rows = [
        (
            *(
                DEFAULT_ENTITY if quota.entity.get(kind, "") is None else quota.entity.get(kind, EMPTY_CELL)
                for kind in (USER, CLIENT_ID, IP)
            ),
            name,
            value,
        )
        for quota in await list_quotas(cluster)
        for name, value in quota.rates.items()
    ]
    columns = ("user", "client id", "address", "quota", "value")
    show(
        sorted(rows),
        columns,
        as_json=as_json,
        headings={"client id": "client ID", "address": "IP"},
        empty_message="No quotas configured.",
    )


@command.command("set")
@click.argument("quotas", nargs=-1, required=True, type=parse_pair, metavar="NAME=NUMBER…")
@_entity_options
@client_command
async def set_command(
    cluster: ClusterClient, quotas: tuple[tuple[str, str], ...], user: str | None, client_id: str | None, ip: str | None
) -> None:
    """Set quotas for a user, client ID or IP address. Each broker enforces them separately.

    \b
    Examples:
      blumfeld quotas set --user alice producer_byte_rate=1000000
      blumfeld quotas set --user '*' --client-id reports request_percentage=20
    """
    entity = _entity(user, client_id, ip)
    await change_quotas(cluster, entity, {name: rate(text) for name, text in quotas})
    click.echo(f"Updated the quotas of {format_entity(entity)}")


@command.command("remove")
@click.argument("names", nargs=-1, metavar="[NAME]…")
@_entity_options
@client_command
async def remove(
    cluster: ClusterClient, names: tuple[str, ...], user: str | None, client_id: str | None, ip: str | None
) -> None:
    """Remove the named quotas of a user, client ID or IP address. If no NAME is given, remove all of that entity's
    quotas.

    \b
    Example:
      blumfeld quotas remove --user alice producer_byte_rate
    """
    entity = _entity(user, client_id, ip)
    current = next((quota.rates for quota in await list_quotas(cluster) if quota.entity == entity), {})
    if missing := [name for name in names if name not in current]:
        raise click.ClickException(
            f"{format_entity(entity)} has no {missing[0]} quota.\nUse `blumfeld quotas` to list the quotas."
        )
    await change_quotas(cluster, entity, dict.fromkeys(names or current))
    click.echo(f"Removed {', '.join(names or current) or 'nothing'}")
