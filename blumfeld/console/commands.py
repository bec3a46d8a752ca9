"""Build the CLI commands that the console displays as equivalents of the actions on its pages."""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING

from blumfeld.console import texts

if TYPE_CHECKING:
    from blumfeld.console.visit import Visit


def command(visit: Visit, *args: object) -> str:
    """Return a shell-quoted `blumfeld` command line that connects to the cluster as the console does.

    For example, `command(visit, "groups", "kitchen")` returns `blumfeld groups kitchen -b HOST:PORT`. If the console
    has a client properties file, the command names the file, so that no credentials appear on the page. Schema registry
    credentials are also passed by file name.
    """
    file = visit.console.command_config
    options: tuple[str, ...] = ("--command-config", file) if file else ()
    serde, prefix = visit.console.schemas.serde, ""
    if serde is not None and (args[0] == "consume" or (args[0] == "produce" and "--json" in args)):
        client = serde.client
        options += ("--registry", client.url)
        options += ("--registry-ca", os.path.abspath(client.ca_file)) if client.ca_file else ()
        options += ("--registry-cert", os.path.abspath(client.cert_file)) if client.cert_file else ()
        if credentials := visit.console.registry_credentials:
            prefix = f'SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO="$(cat {shlex.quote(credentials)})" '
    words = ["blumfeld", *map(str, args), "-b", visit.servers, *options]
    if args[0] == "consume" and words[2].startswith("-"):  # such a topic name would be read as an option
        words += ["--", words.pop(2)]
    return prefix + " ".join(map(_quote, words))


def _quote(word: str) -> str:
    """Quote a word for a shell. Characters that a page would show as escapes use the `$'…'` form of bash and zsh."""
    if texts.visible(word) == word:
        return shlex.quote(word)
    data = word.encode(errors="replace")
    return "$'" + "".join(chr(b) if 32 <= b < 127 and chr(b) not in "'\\!" else f"\\x{b:02x}" for b in data) + "'"


def kafka_command(visit: Visit, tool: str, *args: str) -> str:
    """Return a shell-quoted command line that runs an Apache Kafka tool against this cluster."""
    file = visit.console.command_config or "FILE"
    return shlex.join((tool, "--bootstrap-server", visit.servers, "--command-config", file, *args))


def reusable_path(file: str | None) -> str:
    """Return the path of the client properties file to show in a command line, or "" if there is no file.

    A path that another shell could not read, such as a pipe, is replaced with `client.properties`.
    """
    if file is None:
        return ""
    is_reusable = os.path.isfile(file) and not os.path.abspath(file).startswith(("/dev/fd/", "/dev/stdin", "/proc/"))
    return os.path.abspath(file) if is_reusable else "client.properties"


def control_command(visit: Visit, *args: object) -> str:
    """Return a shell-quoted command line for a command that uses the control ports, such as `clock freeze`."""
    return shlex.join(("blumfeld", *map(str, args), *visit.controls.options))
