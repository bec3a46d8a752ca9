"""The users, certificates, token issuer and ACLs of `blumfeld up`."""

from __future__ import annotations

import os
import sys
from functools import partial
from typing import TYPE_CHECKING

import click

from blumfeld.cli.servers.up_options import UpOptions
from blumfeld.config.kafka_config import load
from blumfeld.config.listeners import parse_listeners
from blumfeld.launch.security.security_setup import set_up_security
from blumfeld.launch.security.users import read_users
from blumfeld.launch.settings.data_directory_check import check_data_directory
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import Resolved
from blumfeld.launch.settings.saved_settings import of_data
from blumfeld.node.cluster_security import ClusterSecurity, PortRegistration

if TYPE_CHECKING:
    from blumfeld.launch.seed.seed_file import Seed

PASSWORD = "BLUMFELD_PASSWORD"  # noqa: S105  a variable name, not a secret


def create_security(options: UpOptions, request: StartOptions, seed: Seed | None) -> ClusterSecurity:
    """Set up authentication, TLS and ACLs for the cluster. Temporary files are removed when this command ends."""
    data = options.data
    if data is not None and options.node is None:
        check_data_directory(data)  # before the saved security files are read
    context = click.get_current_context()
    security = context.with_resource(ClusterSecurity.for_data(data, options.make_temp_dir))
    issuer = set_up_security(
        security,
        data,
        users=read_users(options.users, partial(_password, can_prompt=not options.stop_with_stdin)),
        mechanism=None if options.sasl is None else options.sasl.upper(),
        oauth=options.oauth,
        tls=options.tls,
        advertised=partial(_advertised_listeners, request),
        acls=options.acls,
        seed=seed,
        needs_superuser=options.registry_at is not None and bool(options.acls),
        confirms_passwords=True,
    )
    os.environ.pop(PASSWORD, None)  # do not pass the password on to broker processes
    if issuer is not None:
        context.with_resource(issuer)
    return security


def _advertised_listeners(request: StartOptions) -> list[str]:
    settings = of_data(request.data).updated_with(request.changes).values
    variables = {name: value for name, value in os.environ.items() if "_ADVERTISED_" in name.upper()}
    return load(environment=variables, settings=settings).list("advertised.listeners")


def _password(name: str, *, can_prompt: bool) -> str:
    """Return the password for user `name` from `$BLUMFELD_PASSWORD`, or else prompt for it."""
    password = os.environ.get(PASSWORD)
    if password:
        return password
    missing = click.UsageError(f"--user {name} needs a password. Use --user {name}:PASSWORD, or set ${PASSWORD}.")
    if not can_prompt:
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
    nodes = resolved.plan.nodes
    ports = [node.port for node in nodes] if len(nodes) > 1 else [parse_listeners(resolved.config).broker[0].port]
    click.get_current_context().with_resource(PortRegistration(security.directory, ports))
