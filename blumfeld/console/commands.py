"""Build the CLI commands that the console displays as equivalents of the actions on its pages.

Invariant: a command does what its page does. A form with editable fields therefore has no command.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable
from typing import TYPE_CHECKING

from blumfeld.env.printable import quote

if TYPE_CHECKING:
    from blumfeld.console.visit import Visit


def command(visit: Visit, subcommand: str, name: str | None = None, *arguments: object) -> str:
    """Return a shell-quoted `blumfeld` command line that connects to the cluster as the console does.

    `name` is the first positional argument, such as a topic or a group, or None if there is none. For example,
    `command(visit, "topics delete", "orders")` returns `blumfeld topics delete orders -b HOST:PORT`. If the console
    has a client properties file, the command names the file, so that no credentials appear on the page. Schema registry
    credentials are also passed by file name.
    """
    file = visit.console.command_config
    options: tuple[str, ...] = ("--command-config", file) if file else ()
    serde, prefix = visit.console.schemas.serde, ""
    if serde is not None and subcommand == "consume":
        client = serde.client
        options += ("--registry", client.url)
        options += ("--registry-ca", os.path.abspath(client.ca_file)) if client.ca_file else ()
        options += ("--registry-cert", os.path.abspath(client.cert_file)) if client.cert_file else ()
        if credentials := visit.console.registry_credentials:
            prefix = f'SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO="$(cat {shlex.quote(credentials)})" '
    line = _line(subcommand, name, (*arguments, "-b", visit.servers, *options))
    return line and prefix + line


def _line(subcommand: str, name: str | None, arguments: Iterable[object]) -> str:
    """Join a command line. Return "" if a word contains a null character, at which a shell would cut the word."""
    words = list(map(str, arguments))
    if name is not None:
        words = [*words, "--", name] if name.startswith("-") else [name, *words]
    return "" if "\0" in "".join(words) else " ".join(("blumfeld", subcommand, *map(quote, words)))


def reusable_path(file: str | None) -> str:
    """Return the path of the client properties file to show in a command line, or "" if there is no file.

    A path that another shell could not read, such as a pipe, is replaced with `client.properties`.
    """
    if file is None:
        return ""
    is_reusable = os.path.isfile(file) and not os.path.abspath(file).startswith(("/dev/fd/", "/dev/stdin", "/proc/"))
    return os.path.abspath(file) if is_reusable else "client.properties"


def control_command(visit: Visit, subcommand: str, name: str | None = None, *arguments: object) -> str:
    """Return a shell-quoted command line for a command that uses the control ports, such as `clock freeze`."""
    return _line(subcommand, name, (*arguments, *visit.controls.options))
