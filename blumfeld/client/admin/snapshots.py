"""What a cluster has, emptied, saved and there again, while its clients wait for some milliseconds: the steps.

A step is a node, a verb of its control port, and arguments. Pure: who takes the steps asks, and sends the answers in;
what goes wrong is thrown in, so that no client is left waiting.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Any, TypeAlias, TypeVar

N = TypeVar("N")
"""Whatever stands for a node."""
Step: TypeAlias = tuple[N, str, dict[str, Any]]
Steps: TypeAlias = Generator[Step[N], Any, None]


class Impossible(ValueError):
    """It cannot be done; the message says why."""


def reset(nodes: Sequence[N]) -> Steps[N]:
    """Remove all topics, groups, transactions and configs."""
    if len(nodes) == 1:
        yield nodes[0], "reset", {}
    else:
        yield from _held(nodes, _of_controller(nodes, "state/clear", {}))


def save(nodes: Sequence[N], name: str) -> Steps[N]:
    """Have every broker keep what it has."""
    if len(nodes) == 1:
        yield nodes[0], "snapshots/save", {"name": name}
        return

    def work() -> Generator[Step[N], Any, int]:
        offset = -1
        for node in nodes:
            offset = yield node, "snapshots/save", {"name": name, "offset": offset}
        return -1

    yield from _held(nodes, work())


def restore(nodes: Sequence[N], name: str) -> Steps[N]:
    """Have again what was saved."""
    for node in nodes:
        known = yield node, "snapshots", {}
        if all(saved["name"] != name for saved in known):
            raise Impossible(f"there is no snapshot {name!r} (a broker that ended has forgotten its own)")
    if len(nodes) == 1:
        yield nodes[0], "snapshots/restore", {"name": name}
        return

    def work() -> Generator[Step[N], Any, int]:
        cleared = yield from _of_controller(nodes, "state/clear", {})
        for node in nodes:
            yield node, "snapshots/lay", {"name": name, "offset": cleared}
        return (yield from _of_controller(nodes, "snapshots/publish", {"name": name}))

    yield from _held(nodes, work())


def _held(nodes: Sequence[N], work: Generator[Step[N], Any, int]) -> Steps[N]:
    """No client's request begins; in the end brokers go by the metadata that the work has reached."""
    reached = -1
    try:
        for node in nodes:
            yield node, "state/hold", {}
        reached = yield from work
    finally:
        for node in nodes:
            yield node, "state/release", {"offset": reached}


def _of_controller(nodes: Sequence[N], verb: str, what: dict[str, Any]) -> Generator[Step[N], Any, int]:
    for node in nodes:
        offset = yield node, verb, what
        if offset is not None:
            return int(offset)
    raise Impossible("no controller is active here: every broker has to run, and one has to lead the quorum")
