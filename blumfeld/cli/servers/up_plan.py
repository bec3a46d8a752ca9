"""The plan of `blumfeld up`: check its options, and resolve the nodes and their configuration."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import Resolved


def warn(text: str) -> None:
    click.echo(f"Warning: {text}", err=True)


def check_options_apply(resolved: Resolved, request: StartOptions, *, is_one_node: bool, has_acls: bool) -> None:
    """Refuse security options that the resolved configuration would ignore, and warn of an overridden port."""
    from blumfeld.config.listeners import parse_listeners

    config = resolved.config
    if is_one_node and request.security is not None and resolved.plan.security_directory is None:
        raise click.UsageError(
            "--user, --oauth and --tls cannot secure only one node. Stop the cluster and start it without --node."
        )
    if has_acls and not config.optional_str("authorizer.class.name"):
        raise click.UsageError(
            f"The ACLs would not be enforced, because {config.origin('authorizer.class.name')} sets an empty "
            "authorizer.class.name. Remove that setting or the ACLs."
        )
    if request.port and config.origin("listeners") == "--set":
        ports = [listener.port for listener in parse_listeners(config).broker]
        if ports and request.port not in ports:
            warn(f"--port {request.port} has no effect, because --set listeners overrides it.")


def check_no_unfinished_repair(resolved: Resolved) -> None:
    """Refuse to start a node whose directories an interrupted `blumfeld recover` has changed only in part."""
    from blumfeld.node.plan import REPAIR_FILE

    own = resolved.config.log_dirs if resolved.config.keeps_data else ()
    for directory in (*own, *(node.directory for node in resolved.plan.nodes)):
        if directory and os.path.exists(path := os.path.join(directory, REPAIR_FILE)):
            raise click.ClickException(
                f"A repair of {directory} has not finished. If it was interrupted, run the same `blumfeld recover` "
                f"command again, with --execute. {path} names the subcommand."
            )
