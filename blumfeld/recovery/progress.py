"""The record of a repair in progress, which lets an interrupted repair continue.

Invariant: every repaired node has the file from before the repair's first change until after its last. While the file
exists, the node does not start, and only the same `recover` subcommand runs.
"""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from blumfeld.node.errors import StartError
from blumfeld.node.plan import REPAIR_FILE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.recovery.nodes import StoppedNode
    from blumfeld.recovery.repair import Repair


class Progress(NamedTuple):
    """What a repair planned, as far as its own changes hide it from a second run."""

    command: str
    decisions: dict[str, Any]
    next_steps: list[str]


def read_progress(nodes: Sequence[StoppedNode]) -> Progress | None:
    """Return the record of an interrupted repair of `nodes`, or None. Raises StartError."""
    for node in nodes:
        if node.log_dirs and node.env.disk.exists(path := _path(node)):
            try:
                return Progress(**json.loads(node.env.disk.read_file(path)))
            except (ValueError, TypeError) as error:
                raise StartError(f"{path} is damaged ({error}). Remove it, and run the command again") from error
    return None


def interrupted_decisions(nodes: Sequence[StoppedNode], command: str, **options: object) -> dict[str, Any] | None:
    """Return the decisions of an interrupted run of `command`, or None.

    Raise StartError if another command must finish, or if one of `options` is neither None nor that run's decision.
    """
    if (progress := read_progress(nodes)) is None:
        return None
    if progress.command != command:
        raise StartError(f"`blumfeld recover {progress.command}` was interrupted. Run it again with --execute first")
    if other := [name for name, value in options.items() if value not in (None, progress.decisions[name])]:
        flags = " and ".join(f"--{name.replace('_', '-')}" for name in other)
        raise StartError(f"`blumfeld recover {command}` was interrupted with other options. To finish it, omit {flags}")
    return progress.decisions


def track(repair: Repair, nodes: Sequence[StoppedNode], command: str, **decisions: Any) -> Repair:
    """Add the steps that write and remove the record of the planned `repair`, and return `repair`."""
    nodes = [node for node in nodes if node.log_dirs]
    if (earlier := read_progress(nodes)) is not None:
        repair.findings.insert(0, f"Continuing an interrupted `recover {command}`, with the choices of that run.")
        repair.next_steps = earlier.next_steps
    contents = json.dumps(Progress(command, decisions, repair.next_steps)._asdict()).encode()
    repair.steps[:0] = [partial(node.env.disk.write_file_atomically, _path(node), contents) for node in nodes]
    repair.steps += [partial(_remove, node) for node in nodes]
    return repair


def _remove(node: StoppedNode) -> None:
    node.env.disk.remove(_path(node))
    node.env.disk.sync_directory(node.log_dirs[0])


def _path(node: StoppedNode) -> str:
    return f"{node.log_dirs[0]}/{REPAIR_FILE}"
