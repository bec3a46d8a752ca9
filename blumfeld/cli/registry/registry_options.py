"""The options that select a schema registry. The registry client is imported on first use.

Invariant: setting only `$SCHEMA_REGISTRY_URL` never makes a command fail, and never changes produced records or
machine-readable output. The variable is often set for other tools.
"""

from __future__ import annotations

import functools
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from click.core import ParameterSource

from blumfeld.env.printable import warn
from blumfeld.launch.processes.registry_environment import CA_FILE, CERT_FILE, OWN_URL, USER_INFO
from blumfeld.launch.processes.registry_environment import URL as SHARED_URL

if TYPE_CHECKING:
    from blumfeld.schemas.registry_client import RegistryClient


class RegistryOptions(NamedTuple):
    """The schema registry URL and TLS files that a command was given.

    `is_selected` is False if the URL comes only from `$SCHEMA_REGISTRY_URL`, or from the cluster. In the latter case,
    `is_discovered` is True and the client sends no credentials.
    """

    url: str
    ca_file: str | None
    cert_file: str | None
    is_selected: bool
    is_discovered: bool = False

    def create_client(self) -> RegistryClient:
        """Create a schema registry client. Raises ClickException if the URL or a TLS file is invalid."""
        from blumfeld.schemas.registry_client import RegistryClient

        user_info = None if self.is_discovered else os.environ.get(USER_INFO)
        try:
            return RegistryClient(self.url, user_info=user_info, ca_file=self.ca_file, cert_file=self.cert_file)
        except ValueError as error:
            raise click.ClickException(str(error)) from None

    def create_optional_client(self) -> RegistryClient | None:
        """Create a schema registry client, or warn and return None if its settings are invalid.

        If the user selected the registry explicitly, invalid settings raise ClickException instead.
        """
        try:
            return self.create_client()
        except click.ClickException as error:
            if self.is_selected:
                raise
            warn_of_ignored_registry(error.message)
            return None


def warn_of_ignored_registry(reason: str) -> None:
    """Print a warning that `$SCHEMA_REGISTRY_URL` is ignored, with the reason."""
    warn(f"${SHARED_URL} is ignored. {reason}")


def is_registry_disabled() -> bool:
    """Return whether the current command was given `--no-registry`."""
    return bool(click.get_current_context().params.get("no_registry"))


def registry_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add the schema registry options, such as `--registry`, to a command.

    The command receives their values in its `registry` argument, which is a `RegistryOptions` or None.
    """

    @click.option(
        "--registry",
        envvar=OWN_URL,
        show_envvar=True,
        metavar="URL",
        help=(
            "Encode and decode records with the schema registry at this URL. For basic authentication, put "
            f"USER:PASSWORD in the URL or in ${USER_INFO}. If this option is not set, the registry at ${SHARED_URL} "
            "is used in two cases only: to decode records for human-readable output, and to encode records when a "
            "schema option such as --value-schema is given. Failing that, the registry of `blumfeld up --registry` "
            "is used for those options and for output to a terminal."
        ),
    )
    @click.option("--no-registry", is_flag=True, help="Do not use a schema registry, even if one is configured.")
    @click.option(
        "--registry-ca",
        envvar=CA_FILE,
        show_envvar=True,
        metavar="FILE",
        help="PEM file with the CA certificates of the schema registry.",
    )
    @click.option(
        "--registry-cert",
        envvar=CERT_FILE,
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
        source = click.get_current_context().get_parameter_source
        is_selected = bool(registry) or ParameterSource.COMMANDLINE in (source("registry_ca"), source("registry_cert"))
        url = None if no_registry else registry or os.environ.get(SHARED_URL)
        options = RegistryOptions(url, registry_ca, registry_cert, is_selected) if url else None
        function(*positional, registry=options, **arguments)

    return wrapper
