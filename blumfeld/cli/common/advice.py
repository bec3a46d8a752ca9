"""Format the commands that messages suggest, so that they can be pasted into a shell whatever names they contain."""

from __future__ import annotations

import click
from click.core import ParameterSource

from blumfeld.env.printable import quote

_CONNECTION = {"bootstrap": "-b", "command_config": "--command-config"}


def advice(command: str, name: str | None = None, options: str = "", connection: str | None = None) -> str:
    """Return `blumfeld COMMAND NAME OPTIONS` in backticks. A name that starts with a hyphen comes last, after `--`.

    The caller quotes the values in `options`. `connection` selects the cluster, and defaults to the options with which
    the user did that for the running command.
    """
    if connection is None and (context := click.get_current_context(silent=True)) is not None:
        given = (name for name in _CONNECTION if context.get_parameter_source(name) is ParameterSource.COMMANDLINE)
        connection = " ".join(f"{_CONNECTION[name]} {quote(context.params[name])}" for name in given)
    options = " ".join(filter(None, (options, connection)))
    quoted = "" if name is None else quote(name)
    words = (options, "--", quoted) if name and name.startswith("-") else (quoted, options)
    return f"`blumfeld {' '.join(filter(None, (command, *words)))}`"
