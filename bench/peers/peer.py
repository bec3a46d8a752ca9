"""Defines the interface through which benchmarks control each broker implementation."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol, TypeAlias

STOP_TIMEOUT_S = 30.0


class Peer(Protocol):
    """A cluster of broker processes. Entering the context starts nothing; leaving it kills all processes."""

    name: str

    @property
    def bootstrap_servers(self) -> str:
        """The comma-separated host:port of every node."""
        ...

    @property
    def pids(self) -> list[int]:
        """The process IDs of the nodes, in order of node ID."""
        ...

    def start(self, node: int | None = None) -> None:
        """Start one node or all nodes without waiting."""
        ...

    def wait_ready(self) -> None:
        """Wait until every node is ready."""
        ...

    def kill(self, node: int) -> None:
        """Kill one node with SIGKILL."""
        ...

    def stop(self, node: int | None = None, timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Shut down one node or all nodes cleanly, so that they can be restarted. Kill a node after `timeout_s`."""
        ...

    def __enter__(self) -> Peer: ...

    def __exit__(self, *exc: object) -> None: ...


MakePeer: TypeAlias = Callable[[Path, int], Peer]
"""A factory that takes a directory that does not exist yet and a number of nodes."""
