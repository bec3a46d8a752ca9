"""Generators that yield the requests to reset a cluster, save a cluster snapshot or restore one.

The requests go to each node's control port, the HTTP interface through which tests control the node.

Each generator yields steps, which are (node, endpoint, arguments) tuples. The generators do no I/O: the caller sends
each request and passes the result back in. The brokers pause client requests during the operation. If a step fails, the
caller must pass the error to the generator's `throw` method, so that the generator can still yield the steps that
resume client requests.

During an election, a step can be None. The caller then sleeps for `RETRY_S`, and passes its monotonic time back in.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, TypeAlias, TypeVar

N = TypeVar("N")
"""The type with which the caller identifies a node."""
Step: TypeAlias = tuple[N, str, dict[str, Any]]
Steps: TypeAlias = Generator[Step[N] | None, Any, None]
_Attempt: TypeAlias = Generator[Step[N], Any, int | None]

RETRY_S: Final = 0.2
ELECTION_TIMEOUT_S: Final = 30.0
"""How long an operation is repeated after its first attempt has failed."""
MAX_LINK_DELAY_S: Final = 1.5
"""With this delay, a metadata fetch that waits 0.5 s for records reaches its default timeout of 2 s."""
_NO_CONTROLLER: Final = "the cluster has no active controller: make sure that all brokers are running, then retry"


class SnapshotError(ValueError):
    """A reset or snapshot operation cannot be performed; the message gives the reason."""


def reset(nodes: Sequence[N]) -> Steps[N]:
    """Yield the control requests that remove all topics, groups, transactions and configs."""
    if len(nodes) == 1:
        yield nodes[0], "reset", {}
    else:
        yield from _with_requests_paused(nodes, lambda: _call_active_controller(nodes, "state/clear", {}))


def save(nodes: Sequence[N], name: str) -> Steps[N]:
    """Yield the control requests that save a named snapshot on every broker."""
    if len(nodes) == 1:
        yield nodes[0], "snapshots/save", {"name": name}
        return

    def attempt() -> _Attempt[N]:
        offsets = [each.get("metadata_offset", -1) for each in (yield from _describe(nodes))]
        offset = max(offsets)  # a node that has stalled may not have the newest topics yet
        if offsets[0] < offset and is_cut_off((yield nodes[0], "cluster-faults", {})):
            offset = offsets[0]
        for node in nodes:
            saved_offset = yield node, "snapshots/save", {"name": name, "offset": offset}
            offset = max(offset, saved_offset)
        return 0

    yield from _with_requests_paused(nodes, attempt)


def is_cut_off(faults: Sequence[dict[str, Any]]) -> bool:
    """Return whether a node's injected `cluster-faults` can keep it from fetching the metadata."""
    delays_s = (fault["seconds"] for fault in faults if fault["trouble"] == "delay")
    return any(fault["trouble"] == "cut" for fault in faults) or max(delays_s, default=0) >= MAX_LINK_DELAY_S


def restore(nodes: Sequence[N], name: str) -> Steps[N]:
    """Yield the control requests that restore a named snapshot on every broker.

    Raises:
        SnapshotError: A broker does not have the snapshot, or no controller commits the change in time.
    """
    for node in nodes:
        snapshots = yield node, "snapshots", {}
        if all(saved["name"] != name for saved in snapshots):
            raise SnapshotError(f"snapshot {name!r} does not exist (a broker loses its snapshots when it stops)")
    if len(nodes) == 1:
        yield nodes[0], "snapshots/restore", {"name": name}
        return

    def attempt() -> _Attempt[N]:
        cleared = yield from _call_active_controller(nodes, "state/clear", {})
        if cleared is None:
            return None
        for node in nodes:
            yield node, "snapshots/write-logs", {"name": name, "offset": cleared}
        return (yield from _call_active_controller(nodes, "snapshots/publish", {"name": name}))

    yield from _with_requests_paused(nodes, attempt)


def _with_requests_paused(nodes: Sequence[N], attempt: Callable[[], _Attempt[N]]) -> Steps[N]:
    """Yield the control requests that pause client traffic, then those of `attempt`, then those that resume traffic.

    `attempt` returns the metadata offset that each broker must reach before it resumes serving clients. If it returns
    None, its effect is unknown, and it is repeated. After a failure, the offset -1 discards an unfinished restore.
    """
    offset, deadline_s, held = None, None, 0
    try:
        while True:
            for number, node in enumerate(nodes, 1):  # on each attempt, because a hold expires
                held = max(held, number)
                yield node, "state/hold", {}
            if (offset := (yield from attempt())) is not None:
                return
            if deadline_s is None and not _has_all_voters((yield from _describe(nodes))):
                raise SnapshotError(_NO_CONTROLLER)
            now_s = yield None
            if deadline_s is None:
                deadline_s = now_s + ELECTION_TIMEOUT_S
            if now_s >= deadline_s:
                raise SnapshotError(
                    f"{_NO_CONTROLLER}. The change was not confirmed within {ELECTION_TIMEOUT_S:g} s, and may be "
                    "incomplete. Cut links between the brokers can also cause this"
                )
    finally:
        yield from _release(nodes[:held], -1 if offset is None else offset)


def _release(nodes: Sequence[N], offset: int) -> Steps[N]:
    """Yield a release for every node, even if an earlier one fails."""
    if nodes:
        try:
            yield nodes[0], "state/release", {"offset": offset}
        finally:
            yield from _release(nodes[1:], offset)


def _call_active_controller(nodes: Sequence[N], endpoint: str, arguments: dict[str, Any]) -> _Attempt[N]:
    """Yield a request for each node until one commits the change. Return the change's offset, or None."""
    for node in nodes:
        offset = yield node, endpoint, arguments
        if offset is not None:
            return int(offset)
    return None


def _describe(nodes: Sequence[N]) -> Generator[Step[N], Any, list[dict[str, Any]]]:
    """Yield a `node` request for each node, and return the responses.

    Nodes up to 0.13.0 omit `metadata_offset` and `voters`.
    """
    descriptions = []
    for node in nodes:
        description = yield node, "node", {}
        descriptions.append(description)
    return descriptions


def _has_all_voters(descriptions: Sequence[dict[str, Any]]) -> bool:
    """Return whether the winner of any election is among these nodes. A command omits the nodes that have stopped."""
    node_ids = {each["id"] for each in descriptions}
    return any("voters" in each and node_ids.issuperset(each["voters"]) for each in descriptions)
