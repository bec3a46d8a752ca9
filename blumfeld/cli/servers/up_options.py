"""The parsed options of `blumfeld up`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    pass


def is_recorded() -> bool:
    """Return whether this process keeps a record. A child of a supervisor, pytest, `run` or `crash-test` has none."""
    options = click.get_current_context().params
    if options["plan_file"] is not None or options["stop_with_stdin"]:
        return False
    from blumfeld.launch.running.records import IS_SUPPORTED

    return IS_SUPPORTED


def make_temp_dir() -> str:
    """Create a private directory for files that this process needs as long as it runs. Raises OSError."""
    if is_recorded():
        from blumfeld.launch.running.cleanup import recorded_temp_directory

        return recorded_temp_directory()
    from blumfeld.node.private_files import temporary_directory

    return temporary_directory()
