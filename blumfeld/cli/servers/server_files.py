"""The password and the cluster address that `blumfeld console` and `blumfeld registry` read when they start."""

from __future__ import annotations

import os
from collections.abc import Sequence

import click
from click.core import ParameterSource

from blumfeld.env.printable import warn
from blumfeld.launch.text_files import read_text_file
from blumfeld.node.errors import StartError
from blumfeld.node.ready_file import Ready


def is_given(parameter: str) -> bool:
    """Return whether a parameter of the current command is on the command line."""
    return click.get_current_context().get_parameter_source(parameter) is ParameterSource.COMMANDLINE


def read_password(password: str | None, file: str | None, variable: str, *, no_password: bool) -> str | None:
    """Return the password from `--password`, the first line of `--password-file` or `variable`. Raises StartError."""
    if file is not None:
        try:
            in_file = read_text_file(file).partition("\n")[0]
        except OSError as error:
            raise StartError(f"Cannot read the password file {file}: {error.strerror}.") from error
        if not in_file:
            raise StartError(f"The first line of the password file {file} is empty.")
        if is_given("password") and password != in_file:
            raise StartError("--password and --password-file give different passwords. Remove one of them.")
        password = in_file
    if not password and not no_password:
        check_password_variable(variable)
    if password and is_given("no_password"):
        warn("--no-password has no effect, because a password is set.")
    return password


def check_password_variable(variable: str) -> None:
    """Raise StartError if a password variable is set but empty, which would otherwise disable authentication."""
    if os.environ.get(variable) == "":
        raise StartError(f"${variable} is empty. Set it to a password, or unset it to run without one.")


def check_one_cluster(servers: str | None, bootstrap: str, ready_files: Sequence[str]) -> None:
    """Raise UsageError if the command line names a cluster in several ways that have no address in common."""
    nodes = read_ready_files(ready_files) if is_given("ready_files") else []
    sources = {
        "HOST:PORT": servers,
        "--bootstrap": bootstrap if is_given("bootstrap") else None,
        "--ready-file": ",".join(node.bootstrap_servers for node in nodes if node.brokers),
    }
    given = {name: set(text.replace("localhost:", "127.0.0.1:").split(",")) for name, text in sources.items() if text}
    if given and not set.intersection(*given.values()):
        raise click.UsageError(f"{' and '.join(given)} name different brokers. Give only one of them.")


def read_ready_files(files: Sequence[str]) -> list[Ready]:
    """Read the connection details that running nodes have written to their ready files.

    A missing file is skipped, because its node is not running. Raises ValueError if a file is unreadable or invalid.
    """
    found = []
    for file in files:
        try:
            found.append(Ready.read(file))
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise ValueError(f"Cannot read the ready file {file}: {error}") from error
    return [ready for ready in found if ready is not None]
