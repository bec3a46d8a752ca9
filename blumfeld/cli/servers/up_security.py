"""The users, certificates, token issuer and ACLs of `blumfeld up`."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

import click

from blumfeld.cli.servers.up_options import make_temp_dir

if TYPE_CHECKING:
    from blumfeld.launch.seed.seed_file import Seed
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import Resolved
    from blumfeld.node.cluster_security import ClusterSecurity

PASSWORD = "BLUMFELD_PASSWORD"  # noqa: S105  a variable name, not a secret


def create_security(
    request: StartOptions,
    users: tuple[str, ...],
    sasl: str | None,
    seed: Seed | None,
    acls: tuple[str, ...],
    *,
    oauth: bool,
    tls: bool,
    needs_superuser: bool,
) -> ClusterSecurity:
    """Set up authentication, TLS and ACLs for the cluster. Temporary files are removed when this command ends."""
    from blumfeld.launch.security.security_setup import set_up_security
    from blumfeld.launch.security.users import read_users
    from blumfeld.node.cluster_security import ClusterSecurity

    def advertised() -> list[str]:
        from blumfeld.config.kafka_config import load
        from blumfeld.launch.settings.saved_settings import of_data

        settings = of_data(data).updated_with(request.changes).values
        variables = {name: value for name, value in os.environ.items() if "_ADVERTISED_" in name.upper()}
        return load(environment=variables, settings=settings).list("advertised.listeners")

    data = request.data
    context = click.get_current_context()
    security = context.with_resource(ClusterSecurity.for_data(data, make_temp_dir))
    issuer = set_up_security(
        security,
        data,
        users=read_users(users, _password),
        mechanism=None if sasl is None else sasl.upper(),
        oauth=oauth,
        tls=tls,
        advertised=advertised,
        acls=acls,
        seed=seed,
        needs_superuser=needs_superuser,
    )
    os.environ.pop(PASSWORD, None)  # do not pass the password on to broker processes
    if issuer is not None:
        context.with_resource(issuer)
    return security


def _password(name: str) -> str:
    """Return the password for user `name` from `$BLUMFELD_PASSWORD`, or else prompt for it."""
    password = os.environ.get(PASSWORD)
    if password:
        return password
    missing = click.UsageError(f"--user {name} needs a password. Use --user {name}:PASSWORD, or set ${PASSWORD}.")
    if click.get_current_context().params["stop_with_stdin"]:
        raise missing
    try:
        return str(click.prompt(f"Password for {name}", hide_input=True, err=True))
    except click.Abort:
        if sys.stdin.isatty():
            raise
        raise missing from None


def register_ports(security: ClusterSecurity, resolved: Resolved) -> None:
    """Record the directory of the cluster's security files under each broker's port number.

    `blumfeld token` uses this record to find the files of the cluster on a given port.
    """
    from blumfeld.config.listeners import parse_listeners
    from blumfeld.node.cluster_security import PortRegistration

    nodes = resolved.plan.nodes
    ports = [node.port for node in nodes] if len(nodes) > 1 else [parse_listeners(resolved.config).broker[0].port]
    click.get_current_context().with_resource(PortRegistration(security.directory, ports))
