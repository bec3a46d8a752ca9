"""Accept config values with a unit, such as `retention.ms=7d`, in the options of commands."""

from __future__ import annotations

import click

from blumfeld.config.units import to_plain_number


def without_unit(name: str, text: str) -> str:
    """Return the value of a config as a plain number if it has a unit, and otherwise unchanged. Raises BadParameter."""
    try:
        return to_plain_number(name, text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
