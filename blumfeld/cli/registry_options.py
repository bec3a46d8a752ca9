"""The options that select a schema registry. The registry client is imported only if a registry is configured."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import click

if TYPE_CHECKING:
    from blumfeld.schemas.registry_client import RegistryClient

USER_INFO: Final = "SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO"


def registry_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add the registry options to a command, whose `registry` argument is then a `RegistryClient` or None."""

    @click.option(
        "--registry",
        envvar="SCHEMA_REGISTRY_URL",
        show_envvar=True,
        metavar="URL",
        help=f"Schema registry URL. For basic authentication, put USER:PASSWORD in the URL or ${USER_INFO}.",
    )
    @click.option("--no-registry", is_flag=True, help="Do not use a schema registry, even if one is configured.")
    @click.option(
        "--registry-ca",
        envvar="SCHEMA_REGISTRY_CA_FILE",
        show_envvar=True,
        metavar="FILE",
        help="PEM file with the CA certificates of the schema registry.",
    )
    @click.option(
        "--registry-cert",
        envvar="SCHEMA_REGISTRY_CERT_FILE",
        show_envvar=True,
        metavar="FILE",
        help="PEM file with the client certificate and key for the schema registry.",
    )
    @functools.wraps(function)
    def wrapper(
        *positional: Any,
        registry: str | None,
        no_registry: bool,
        registry_ca: str | None,
        registry_cert: str | None,
        **arguments: Any,
    ) -> None:
        client = _connect(registry, registry_ca, registry_cert) if registry and not no_registry else None
        function(*positional, registry=client, **arguments)

    return wrapper


def _connect(url: str, ca_file: str | None, cert_file: str | None) -> RegistryClient:
    from blumfeld.schemas.registry_client import RegistryClient

    try:
        return RegistryClient(url, user_info=os.environ.get(USER_INFO), ca_file=ca_file, cert_file=cert_file)
    except ValueError as error:
        raise click.ClickException(str(error)) from None
