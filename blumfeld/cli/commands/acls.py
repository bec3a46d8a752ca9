"""`blumfeld acls`: list, add and remove access control lists (ACLs)."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import click

from blumfeld.cli.admin.slow_changes import warn_if_slow
from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.output import json_option, show
from blumfeld.cli.common.session import bootstrap_option, client_command, command_config_option
from blumfeld.client.admin.acl_selection import AclSelection
from blumfeld.client.admin.acls import create_acls, delete_acls, describe_remaining_grants, list_acls
from blumfeld.client.cluster import ClusterClient
from blumfeld.env.printable import warn
from blumfeld.launch.security.acl_options import acl_options, read_selection
from blumfeld.security.acls import AclBinding, Permission

COLUMNS = ("principal", "permission", "operation", "resource", "name", "pattern", "host")
HEADINGS = {"resource": "resource type", "name": "resource name", "pattern": "pattern type"}


@click.group(
    "acls",
    cls=ForwardingGroup,
    unknown_command_hint="use `blumfeld acls list NAME` to list the ACLs of a principal",
    invoke_without_command=True,
)
@json_option
@bootstrap_option
@command_config_option
@click.pass_context
def command(context: click.Context, as_json: bool, bootstrap: str, command_config: str | None) -> None:
    """List, add and remove ACLs. Without a subcommand, list all ACLs.

    \b
    Examples:
      blumfeld acls
      blumfeld acls add alice --producer --topic orders
    """
    if context.invoked_subcommand is None:
        arguments = ["--bootstrap", bootstrap, *(["--json"] if as_json else [])]
        if command_config is not None:
            arguments += ["--command-config", command_config]
        with list_command.make_context("list", arguments, parent=context) as list_context:
            list_command.invoke(list_context)


@command.command("list")
@acl_options
@json_option
@client_command
async def list_command(cluster: ClusterClient, as_json: bool, **options: Any) -> None:
    """List ACLs, optionally filtered by principal or resource.

    \b
    Examples:
      blumfeld acls list alice
      blumfeld acls list --topic orders
    """
    with _selected(options) as selection:
        filters = selection.filters()
    found: dict[AclBinding, None] = {}
    for acl_filter in filters:
        found.update(dict.fromkeys(await list_acls(cluster, acl_filter)))
    _show(
        found,
        as_json=as_json,
        empty_message=(
            "No ACLs found. Without a matching ACL, only super.users have access, unless "
            "allow.everyone.if.no.acl.found is true."
        ),
    )


@command.command("add")
@acl_options
@json_option
@client_command
async def add(cluster: ClusterClient, as_json: bool, **options: Any) -> None:
    """Add ACLs that allow or deny operations to a principal.

    \b
    Examples:
      blumfeld acls add alice --producer --topic orders
      blumfeld acls add bob --consumer --topic orders --group billing
      blumfeld acls add carol --operation describe --topic pay --prefixed
    """
    with _selected(options) as selection:
        rules = selection.rules()
    await create_acls(cluster, rules)
    _show(rules, as_json=as_json)


@command.command("remove")
@acl_options
@json_option
@client_command
async def remove(cluster: ClusterClient, as_json: bool, **options: Any) -> None:
    """Remove the ACLs that match the options, and print them.

    An option that you omit matches any value, so PRINCIPAL selects both allow and deny ACLs. A warning names the
    other ACLs that still grant the access, such as prefixed ones.

    \b
    Example:
      blumfeld acls remove alice --topic orders
    """
    with _selected(options) as selection:
        filters = selection.filters()
    if not (selection.has_principal or selection.resources):
        raise click.UsageError(
            "Specify the ACLs to remove: give a PRINCIPAL or a resource, such as --topic or --group."
        )
    began_s = cluster.env.clock.monotonic()
    removed = await delete_acls(cluster, filters)
    if removed or as_json or not sys.stdout.isatty():
        _show(removed, as_json=as_json)
    denied = sorted({rule.principal for rule in removed if rule.permission_type == Permission.DENY})
    if not removed:
        click.echo("No matching ACLs found.", err=True)
        warn_if_slow(cluster, began_s, "removed the ACLs")
    elif denied and not (selection.denied or selection.deny_hosts):
        warn(
            f"deny ACLs of {', '.join(denied)} were removed, which can grant access. To remove only allow "
            "ACLs, use --allow-principal."
        )
    if remaining := await describe_remaining_grants(cluster, filters, removed):
        warn(remaining)


@contextmanager
def _selected(options: dict[str, Any]) -> Iterator[AclSelection]:
    """Yield the options' selection, and then print its warnings. A ValueError becomes a usage error."""
    try:
        selection = read_selection(options)
        yield selection
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    for warning in selection.warnings():
        warn(warning)


def _show(rules: Iterable[AclBinding], *, as_json: bool, empty_message: str = "") -> None:
    show(
        sorted(rule.display_fields for rule in rules),
        COLUMNS,
        as_json=as_json,
        empty_message=empty_message,
        headings=HEADINGS,
    )
