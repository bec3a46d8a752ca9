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
_Attempt: TypeAlias = Callable[[list[int]], Generator[Step[N], Any, int | None]]

RETRY_S: Final = 0.2
ELECTION_TIMEOUT_S: Final = 30.0
"""How long an operation is repeated after its first attempt has failed."""


class SnapshotError(ValueError):
    """A reset or snapshot operation cannot be performed; the message gives the reason."""


def reset(nodes: Sequence[N]) -> Steps[N]:
    """Yield the control requests that remove all topics, groups, transactions and configs."""
    if len(nodes) == 1:
        yield nodes[0], "reset", {}
        return

    def attempt(_: list[int]) -> Generator[Step[N], Any, int | None]:
        cleared = yield from _clear(nodes)
        return None if cleared is None else cleared[1]

    yield from _with_requests_paused(nodes, attempt)


def save(nodes: Sequence[N], name: str) -> Steps[N]:
    """Yield the control requests that save a named snapshot on every broker."""
    if len(nodes) == 1:
        yield nodes[0], "snapshots/save", {"name": name}
        return

    def attempt(offsets: list[int]) -> Generator[Step[N], Any, int]:
        offset = max(offsets)  # a broker that has stalled may not know the newest topics yet
        if offsets[0] < offset:
            faults = yield nodes[0], "cluster-faults", {}
            if any(fault["trouble"] == "cut" for fault in faults):  # the test keeps this broker behind
                offset = offsets[0]
        for node in nodes:
            offset = yield node, "snapshots/save", {"name": name, "offset": offset}
        return -1

    yield from _with_requests_paused(nodes, attempt)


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

    def attempt(_: list[int]) -> Generator[Step[N], Any, int | None]:
        if (cleared := (yield from _clear(nodes))) is None:
            return None
        controller, offset = cleared
        for node in nodes:
            yield node, "snapshots/write-logs", {"name": name, "offset": offset}
        published: int | None = yield controller, "snapshots/publish", {"name": name}
        return published

    yield from _with_requests_paused(nodes, attempt)


def _with_requests_paused(nodes: Sequence[N], attempt: _Attempt[N]) -> Steps[N]:
    """Yield the control requests that pause client traffic, then those of `attempt`, then those that resume traffic.

    `attempt` receives each node's offset in the metadata log. It returns the offset that each broker must reach before
    it resumes serving clients, or -1 for none. If it returns None, its effect is unknown, and it is repeated.
    """
    offset, deadline_s, held = None, None, 0
    try:
        while True:
            offsets = []
            for number, node in enumerate(nodes, 1):  # on each attempt, because a hold expires
                held = max(held, number)
                reached = yield node, "state/hold", {}
                offsets.append(-1 if reached is None else reached)  # brokers up to 0.13.0 return null
            if (offset := (yield from attempt(offsets))) is not None:
                return
            now_s = yield None
            if deadline_s is None:
                deadline_s = now_s + ELECTION_TIMEOUT_S
            if now_s >= deadline_s:
                raise SnapshotError(
                    f"the cluster has no active controller: none has committed the change for {ELECTION_TIMEOUT_S:g} "
                    "s, so it may be incomplete. Make sure that all brokers are running and connected, then retry"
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


def _clear(nodes: Sequence[N]) -> Generator[Step[N], Any, tuple[N, int] | None]:
    """Yield the requests that empty the cluster. Return the active controller and the change's offset, or None."""
    for node in nodes:
        if (offset := (yield node, "state/clear", {})) is not None:
            return node, offset
    return None
