"""Build the CLI commands that pages show as the equivalent of their actions."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.console.visit import Visit


def command(visit: Visit, *args: object) -> str:
    """Return a shell-quoted `blumfeld` command line with the bootstrap servers appended.

    For example, `command(visit, "groups", "kitchen")` returns `blumfeld groups kitchen -b HOST:PORT`.
    """
    return shlex.join(("blumfeld", *map(str, args), "-b", visit.servers))


def control_command(visit: Visit, *args: object) -> str:
    """Return a shell-quoted command line for a command that uses the control ports, such as `clock freeze`."""
    return shlex.join(("blumfeld", *map(str, args), *visit.controls.options))
