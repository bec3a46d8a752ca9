"""`blumfeld completion`: shell completion for commands, options, topics, groups and transactional IDs.

Names are fetched from the cluster with a one-second timeout. On any error, completion silently offers nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import click

from blumfeld.cli.common.session import DEFAULT_BOOTSTRAP, read_client_security
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import ClientError
from blumfeld.env.environment import Env
from blumfeld.rpc.node_client import NodeConnectionError

TIMEOUT_S = 1.0
VARIABLE = "_BLUMFELD_COMPLETE"
SHELLS = {
    "bash": 'eval "$(blumfeld completion bash)"            # in ~/.bashrc',
    "zsh": 'eval "$(blumfeld completion zsh)"             # in ~/.zshrc',
    "fish": "blumfeld completion fish | source           # in ~/.config/fish/config.fish",
}


@click.command("completion", epilog="\b\n" + "\n".join(SHELLS.values()))
@click.argument("shell", type=click.Choice(tuple(SHELLS)))
@click.pass_context
def command(context: click.Context, shell: str) -> None:
    """Print the SHELL script that completes commands, options, topics, groups and properties.

    \b
    Example:
      blumfeld completion bash
    """
    from click.shell_completion import get_completion_class

    completion_class = get_completion_class(shell)
    assert completion_class is not None, shell
    click.echo(completion_class(context.find_root().command, {}, "blumfeld", VARIABLE).source())


def complete_topics(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the topic names that start with `incomplete`."""

    async def list_names(cluster: ClusterClient) -> list[str]:
        return [topic.name or "" for topic in (await cluster.metadata()).topics]

    return _complete(context, list_names, incomplete)


def complete_groups(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the group IDs that start with `incomplete`."""
    from blumfeld.client.groups import Groups

    async def list_names(cluster: ClusterClient) -> list[str]:
        return [group.group_id for group in await Groups(cluster).listed()]

    return _complete(context, list_names, incomplete)


def complete_transactions(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the transactional IDs that start with `incomplete`."""
    from blumfeld.client.admin.transactions import Transactions

    async def list_names(cluster: ClusterClient) -> list[str]:
        return [transaction.name for transaction in await Transactions(cluster).list_all()]

    return _complete(context, list_names, incomplete)


def _complete(
    context: click.Context, list_names: Callable[[ClusterClient], Awaitable[list[str]]], incomplete: str
) -> list[str]:
    async def fetch_names() -> list[str]:
        servers = context.params.get("bootstrap") or DEFAULT_BOOTSTRAP
        access = read_client_security(context.params.get("command_config"))
        cluster = ClusterClient(
            Env.real(), servers, client_id="blumfeld-completion", timeout_s=TIMEOUT_S, access=access
        )
        try:
            async with asyncio.timeout(TIMEOUT_S):
                return await list_names(cluster)
        finally:
            await cluster.close()

    try:
        found = asyncio.run(fetch_names())
    except (ClientError, NodeConnectionError, ValueError, TimeoutError):
        return []
    return sorted(name for name in found if name.startswith(incomplete))
