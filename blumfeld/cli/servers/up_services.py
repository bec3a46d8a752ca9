"""The console and the schema registry of `blumfeld up`."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TYPE_CHECKING

import click

from blumfeld.cli.servers.server_files import check_password_variable
from blumfeld.env.printable import warn
from blumfeld.launch.processes.console import HOST, ConsoleProcess
from blumfeld.launch.processes.console import PASSWORD as CONSOLE_PASSWORD
from blumfeld.launch.processes.http_server import parse_address
from blumfeld.launch.seed.seed_file import superuser_properties

if TYPE_CHECKING:
    from blumfeld.launch.processes.registry import RegistryProcess
    from blumfeld.node.cluster_security import ClusterSecurity

ONE_YEAR_S = 365 * 86_400.0


def create_console(
    address: str, security: ClusterSecurity | None, registry: RegistryProcess | None, make_temp_dir: Callable[[], str]
) -> ConsoleProcess:
    """Create the console process, which connects to the cluster as a superuser and stops when this command ends."""
    check_password_variable(CONSOLE_PASSWORD)
    secured = "cluster" if security and security.mechanisms else "registry" if registry and registry.user_info else ""
    properties = superuser_properties(security, lifetime_s=ONE_YEAR_S)
    console = ConsoleProcess(address, properties, secured=secured, make_temp_dir=make_temp_dir)
    return click.get_current_context().with_resource(console)


def create_registry(
    address: str, security: ClusterSecurity | None, make_temp_dir: Callable[[], str]
) -> RegistryProcess:
    """Create the schema registry, which stops when this command ends.

    `address` takes precedence over the `SCHEMA_REGISTRY_*` environment variables.
    """
    from blumfeld.cli.servers.registry_variables import Variables
    from blumfeld.launch.processes.registry import PASSWORD, PORT, RegistryProcess

    variables = Variables(os.environ)
    host, port = parse_address("--registry", address)
    try:
        listener = variables.listener()
    except ValueError as error:
        raise click.ClickException(str(error)) from error
    if listener is not None:
        host, port = host or listener.host, listener.port if port is None else port
    properties = superuser_properties(security, lifetime_s=ONE_YEAR_S) or variables.client_properties()
    has_tls = bool(listener and listener.has_tls)
    registry = RegistryProcess(host or HOST, port, properties, os.environ, has_tls=has_tls, make_temp_dir=make_temp_dir)
    os.environ.pop(PASSWORD, None)  # do not pass the password on to broker processes
    if port is None and not registry.url.endswith(f":{PORT}"):
        warn(f"port {PORT} is in use, so the schema registry is at {registry.url}")
    return click.get_current_context().with_resource(registry)
