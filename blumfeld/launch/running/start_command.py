"""The shell command that repeats a recorded start from any directory, and the sentence that advises it."""

from __future__ import annotations

import os
from collections.abc import Sequence

from blumfeld.env.printable import printable, quote
from blumfeld.launch.running.records import Start

_OLDER_RECORD = (
    "An earlier release has recorded that start, so the command may lack its KAFKA_* variables and options such as "
    "--registry. Add them first: without a retention variable, the default retention can delete records."
)


def format_assignments(start: Start) -> list[str]:
    """Return the words that set the recorded variables for one command."""
    return [f"{name}={quote(value)}" for name, value in start.variables.items()]


def format_command(start: Start) -> str | None:
    """Return the command that repeats a start in the background, or None if the record is not enough for one."""
    if start.options is None:
        return None
    options = list(start.options)
    if start.control_port is not None:
        options += ["--control-port", str(start.control_port)]
    if start.ready_file is not None and os.path.isdir(os.path.dirname(start.ready_file)):  # a reboot can remove it
        options += ["--ready-file", start.ready_file]
    command = " ".join([*format_assignments(start), "blumfeld up -d", *map(quote, options)])
    return command if start.directory is None else f"(cd {quote(start.directory)} && {command})"


def for_other_node(start: Start, options: Sequence[str], position: int | None) -> Start:
    """Return the start of one node of the same cluster, which serves no registry or console.

    `options` select the node, and `position` is its index among a supervisor's children, which have consecutive
    control ports. Any other node gets a free one.
    """
    control_port = start.control_port
    if control_port:
        control_port = 0 if position is None else control_port + position
    return start._replace(options=options, control_port=control_port, ready_file=None, unrecorded_for_services=())


def advise_start(subject: str, start: Start | None, older_command: str | None) -> str:
    """Return the sentences that say how to start `subject` again. `older_command` applies if there is no `start`."""
    command = older_command if start is None else format_command(start)
    means = "the command that first started it" if command is None else f"`{command}`"
    advice = f"Start {subject} again with {means}."
    if start is None:
        return advice if command is None else f"{advice} {_OLDER_RECORD}"
    if command is None and start.variables:  # the shell may have exported them
        advice += f" Include the variables `{' '.join(format_assignments(start))}`."
    if unrecorded := [*start.unrecorded, *start.unrecorded_for_services]:
        return f"{advice} First add these as before; their values are not recorded: {printable(', '.join(unrecorded))}."
    return advice
