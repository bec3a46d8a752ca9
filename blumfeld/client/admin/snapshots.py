"""Generators that yield the requests to reset a cluster, save a cluster snapshot or restore one.

The requests go to each node's control port, the HTTP interface through which tests control the node.

Each generator yields steps, which are (node, endpoint, arguments) tuples. The generators do no I/O: the caller sends
each request and passes the result back in. The brokers pause client requests during the operation. If a step fails, the
caller must pass the error to the generator's `throw` method, so that the generator can still yield the steps that
resume client requests.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Any, TypeAlias, TypeVar

N = TypeVar("N")
"""The type with which the caller identifies a node."""
Step: TypeAlias = tuple[N, str, dict[str, Any]]
Steps: TypeAlias = Generator[Step[N], Any, None]


class SnapshotError(ValueError):
    """A reset or snapshot operation cannot be performed; the message gives the reason."""


def reset(nodes: Sequence[N]) -> Steps[N]:
    """Yield the control requests that remove all topics, groups, transactions and configs."""
    if len(nodes) == 1:
        yield nodes[0], "reset", {}
    else:
        yield from _with_requests_paused(nodes, _call_active_controller(nodes, "state/clear", {}))


def save(nodes: Sequence[N], name: str) -> Steps[N]:
    """Yield the control requests that save a named snapshot on every broker."""
    if len(nodes) == 1:
        yield nodes[0], "snapshots/save", {"name": name}
        return

    def work() -> Generator[Step[N], Any, int]:
        offset = -1
        for node in nodes:
            offset = yield node, "snapshots/save", {"name": name, "offset": offset}
        return -1

    yield from _with_requests_paused(nodes, work())


def restore(nodes: Sequence[N], name: str) -> Steps[N]:
    """Yield the control requests that restore a named snapshot on every broker.

    Raises:
        SnapshotError: A broker does not have the snapshot, or there is no active controller.
    """
    for node in nodes:
        snapshots = yield node, "snapshots", {}
        if all(saved["name"] != name for saved in snapshots):
            raise SnapshotError(f"snapshot {name!r} does not exist (a broker loses its snapshots when it stops)")
    if len(nodes) == 1:
        yield nodes[0], "snapshots/restore", {"name": name}
        return

    def work() -> Generator[Step[N], Any, int]:
        cleared = yield from _call_active_controller(nodes, "state/clear", {})
        for node in nodes:
            yield node, "snapshots/write-logs", {"name": name, "offset": cleared}
        return (yield from _call_active_controller(nodes, "snapshots/publish", {"name": name}))

    yield from _with_requests_paused(nodes, work())


def _with_requests_paused(nodes: Sequence[N], work: Generator[Step[N], Any, int]) -> Steps[N]:
    """Yield the control requests that pause client traffic, then those of `work`, then those that resume traffic.

    `work` returns an offset in the metadata log, or -1 for none. Each broker applies the metadata log up to that offset
    before it resumes serving clients.
    """
    metadata_offset = -1
    try:
        for node in nodes:
            yield node, "state/hold", {}
        metadata_offset = yield from work
    finally:
        for node in nodes:
            yield node, "state/release", {"offset": metadata_offset}


def _call_active_controller(
    nodes: Sequence[N], endpoint: str, arguments: dict[str, Any]
) -> Generator[Step[N], Any, int]:
    for node in nodes:
        offset = yield node, endpoint, arguments
        if offset is not None:
            return int(offset)
    raise SnapshotError("the cluster has no active controller: make sure that all brokers are running, then retry")
