"""The options and the client of the commands that cannot work without a schema registry."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable
from typing import Any

import click
from click.core import ParameterSource

from blumfeld.cli.common.exits import Interrupted
from blumfeld.cli.common.session import bootstrap_option, client_command, command_config_option
from blumfeld.cli.registry.registry_discovery import find_registry
from blumfeld.cli.registry.registry_options import RegistryOptions
from blumfeld.client.cluster import ClusterClient
from blumfeld.env.printable import warn
from blumfeld.launch.processes.registry_environment import CA_FILE, CERT_FILE, OWN_URL, USER_INFO
from blumfeld.launch.processes.registry_environment import URL as SHARED_URL
from blumfeld.schemas.registry_client import RegistryError

_SUBJECT_NOT_FOUND = 40401
_OPTIONS = (
    click.option(
        "--registry",
        envvar=OWN_URL,
        show_envvar=True,
        metavar="URL",
        help=(
            f"URL of the schema registry. For basic authentication, put USER:PASSWORD in the URL or in ${USER_INFO}.  "
            f"[default: ${SHARED_URL}, or the registry that the cluster started]"
        ),
    ),
    click.option(
        "--registry-ca",
        envvar=CA_FILE,
        show_envvar=True,
        metavar="FILE",
        help="PEM file with the CA certificates of the schema registry.",
    ),
    click.option(
        "--registry-cert",
        envvar=CERT_FILE,
        show_envvar=True,
        metavar="FILE",
        help="PEM file with the client certificate and key for the schema registry.",
    ),
    bootstrap_option,
    command_config_option,
)


def connection_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add the options that select a schema registry, directly or through its cluster."""
    return functools.reduce(lambda decorated, option: option(decorated), reversed(_OPTIONS), function)


def registry_command(function: Callable[..., None]) -> Callable[..., None]:
    """Wrap a function as a click callback that passes it a `RegistryClient` as first argument."""

    @connection_options
    @functools.wraps(function)
    def wrapper(
        registry: str | None,
        registry_ca: str | None,
        registry_cert: str | None,
        bootstrap: str,
        command_config: str | None,
        **arguments: Any,
    ) -> None:
        if url := _given_url(registry):
            options = RegistryOptions(url, registry_ca, registry_cert, is_selected=True)
        else:
            options = _registry_of_cluster(bootstrap, command_config)
            if (registry_ca or registry_cert) and options.url.startswith("https:"):
                warn(f"--registry-ca and --registry-cert need --registry {options.url}.")
        try:
            function(options.create_client(), **arguments)
        except RegistryError as error:
            hint = "\nUse `blumfeld schemas list` to list the subjects." if error.code == _SUBJECT_NOT_FOUND else ""
            raise click.ClickException(f"{error}{hint}") from None

    return wrapper


def _given_url(registry: str | None) -> str | None:
    """Return the registry URL from the option or the environment, or None to ask the cluster.

    A cluster on the command line takes precedence over variables, which may name the registry of another cluster.
    """
    context = click.get_current_context()

    def is_given(name: str) -> bool:
        source = context.get_parameter_source(name) or (context.parent and context.parent.get_parameter_source(name))
        return source is ParameterSource.COMMANDLINE

    if (is_given("bootstrap") or is_given("command_config")) and not is_given("registry"):
        return None
    return registry or os.environ.get(SHARED_URL)


def _registry_of_cluster(bootstrap: str, command_config: str | None) -> RegistryOptions:
    found: list[RegistryOptions | None] = []

    @client_command
    async def find(cluster: ClusterClient) -> None:
        found.append(await find_registry(cluster, is_required=True))

    try:
        find(bootstrap=bootstrap, command_config=command_config)
    except Interrupted:  # exit with 1, as after Ctrl-C during a request to the registry
        raise click.Abort from None
    except click.ClickException as error:
        if "--registry" in error.message:
            raise
        hint = "To use a schema registry without its cluster, give --registry URL."
        raise click.ClickException(f"{error.message}\n{hint}") from error
    if found[0] is None:
        raise click.ClickException(
            f"The cluster at {bootstrap} does not advertise a schema registry. Give the registry's URL with "
            "--registry, or start the cluster with `blumfeld up --registry`."
        )
    return found[0]
