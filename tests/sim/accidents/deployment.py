"""The interface through which an accident controls three nodes, implemented by real processes and by a simulation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk
    from blumfeld.env.environment import Env

NODES = (1, 2, 3)
PROPERTIES = {
    "min.insync.replicas": "2",
    "auto.create.topics.enable": "false",
    "broker.heartbeat.interval.ms": "500",
    "broker.session.timeout.ms": "4000",
}


class Deployment(Protocol):
    """Three nodes that are both brokers and controllers."""

    env: Env
    """The environment of the test's client."""
    bootstrap_servers: str
    timeout_s: float
    """How long any step may take."""

    def disk(self, node: int) -> Disk: ...

    def log_directory(self, node: int) -> str: ...

    def start(self, node: int) -> None: ...

    def is_ready(self, node: int) -> bool: ...

    async def stop(self, node: int) -> None: ...

    def kill(self, node: int) -> None: ...

    def wipe(self, node: int) -> None:
        """Replace the stopped node's volume with an empty one."""
        ...

    async def elect_unclean(self, topic: str, partition: int) -> None:
        """Run `blumfeld elect-leaders --unclean`. It may fail while the controller is still comparing logs."""
        ...

    def recover_quorum(self, node: int, backup: str | None) -> None:
        """Run `blumfeld recover quorum --execute` on a stopped node, with `--metadata` if there is a backup."""
        ...

    def recover_rejoin(self, node: int) -> None:
        """Run `blumfeld recover rejoin --execute` on a stopped node."""
        ...

    def tell(self, text: str) -> None:
        """Add a line to the report of a failure."""
        ...

    def report(self) -> str:
        """Return the steps so far and the ends of the nodes' logs."""
        ...
