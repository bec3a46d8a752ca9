"""Format the commands that messages suggest, so that they can be pasted into a shell whatever names they contain."""

from __future__ import annotations

import shlex

import click
from click.core import ParameterSource

_CONNECTION = {"bootstrap": "-b", "command_config": "--command-config"}


def quote(word: str) -> str:
    """Quote a word for a shell. Control characters get the `$'…'` form, because a terminal shows them escaped."""
    if word.isprintable():
        return shlex.quote(word)
    data = word.encode(errors="surrogateescape")
    return "$'" + "".join(chr(b) if 32 <= b < 127 and b not in b"'\\" else f"\\x{b:02x}" for b in data) + "'"


def advice(command: str, name: str, options: str = "", connection: str | None = None) -> str:
    """Return `blumfeld COMMAND NAME OPTIONS` in backticks. A name that starts with a hyphen comes last, after `--`.

    The caller quotes the values in `options`. `connection` selects the cluster, and defaults to the options with which
    the user did that for the running command.
    """
    if connection is None and (context := click.get_current_context(silent=True)) is not None:
        given = (name for name in _CONNECTION if context.get_parameter_source(name) is ParameterSource.COMMANDLINE)
        connection = " ".join(f"{_CONNECTION[name]} {quote(context.params[name])}" for name in given)
    options = " ".join(filter(None, (options, connection)))
    words = (options, "--", quote(name)) if name.startswith("-") else (quote(name), options)
    return f"`blumfeld {command} {' '.join(filter(None, words))}`"
