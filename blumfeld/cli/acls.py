"""`blumfeld acls`: list, add and remove access control lists (ACLs)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import click

from blumfeld.cli.handing_on import HandingOnGroup
from blumfeld.cli.session import bootstrap_option, client_command, command_config_option, json_option, show
from blumfeld.client.admin.acls import create_acls, delete_acls, list_acls
from blumfeld.client.cluster import ClusterClient
from blumfeld.launch.security.acl_options import Wanted, acl_options
from blumfeld.security.acls import Rule

COLUMNS = ("principal", "permission", "operation", "resource", "name", "pattern", "host")
HEADINGS = {"resource": "resource type", "name": "resource name", "pattern": "pattern type"}


@click.group(
    "acls",
    cls=HandingOnGroup,
    otherwise="use `blumfeld acls list NAME` to list the ACLs of a principal",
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
        words = ["--bootstrap", bootstrap, *(["--json"] if as_json else [])]
        if command_config is not None:
            words += ["--command-config", command_config]
        with list_command.make_context("list", words, parent=context) as listing:
            list_command.invoke(listing)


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
    found: dict[Rule, None] = {}
    for wanted in Wanted.of(options).filters():
        found.update(dict.fromkeys(await list_acls(cluster, wanted)))
    _show(
        found,
        as_json=as_json,
        nothing=(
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
    rules = Wanted.of(options).rules()
    await create_acls(cluster, rules)
    _show(rules, as_json=as_json)


@command.command("remove")
@acl_options
@json_option
@client_command
async def remove(cluster: ClusterClient, as_json: bool, **options: Any) -> None:
    """Remove the ACLs that match the options, and print them.

    \b
    Example:
      blumfeld acls remove alice --topic orders
    """
    wanted = Wanted.of(options)
    if not (wanted.allowed or wanted.denied or wanted.resources):
        raise click.UsageError(
            "Specify the ACLs to remove: give a PRINCIPAL or a resource, such as --topic or --group."
        )
    _show(await delete_acls(cluster, wanted.filters()), as_json=as_json, nothing="No matching ACLs found.")


def _show(rules: Iterable[Rule], *, as_json: bool, nothing: str = "") -> None:
    show(sorted(rule.words for rule in rules), COLUMNS, as_json=as_json, nothing=nothing, headings=HEADINGS)
