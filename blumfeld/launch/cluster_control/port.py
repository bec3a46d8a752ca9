"""The cluster's control port: one HTTP address for all brokers. The address does not change when they restart.

The process that started the brokers serves the port from a thread. That process can be `blumfeld up --brokers N`,
`blumfeld run`, or a test that uses a `Cluster`. The port applies the same access checks as a node's control port.
`endpoints.py` has the endpoints.
"""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from blumfeld.concurrency.executor import ThreadPool
from blumfeld.control.port import ControlServer, encode_json
from blumfeld.env.debuggers import hide_from_debuggers
from blumfeld.env.environment import Env
from blumfeld.env.event_loop import RealTimeEventLoop
from blumfeld.launch.cluster_control.endpoints import READ_ONLY, ClusterEndpoints, ManagedBroker

if TYPE_CHECKING:
    from blumfeld.launch.processes.rejoins import Rejoins

LOOPBACK: Final = "127.0.0.1"
MAX_CONCURRENT_REQUESTS: Final = 32
CLOSE_TIMEOUT_S: Final = 5.0


class ClusterPort(ControlServer):
    """The HTTP server for a cluster's control endpoints. It listens on a free port until `shut_down` is called.

    Args:
        brokers: The cluster's brokers.
        node_urls: The URLs of the brokers' own control ports. If any of those ports requires a secret, this port also
            requires one.
        restart_problem: If brokers cannot be stopped or started, the error message to return for such requests.
        rejoins: If a supervisor runs the brokers, its view of those that it has started again.
    """

    read_only = READ_ONLY

    def __init__(
        self,
        brokers: Sequence[ManagedBroker],
        node_urls: Iterable[str],
        restart_problem: str | None = None,
        *,
        rejoins: Rejoins | None = None,
    ) -> None:
        self.has_secret = any(urlsplit(url).path for url in node_urls)
        secret = os.urandom(16).hex() if self.has_secret else ""
        super().__init__(secret)
        self._endpoints = ClusterEndpoints(brokers, restart_problem, rejoins)
        self._workers = ThreadPool(Env.real().threads, "blumfeld-control", MAX_CONCURRENT_REQUESTS)
        listener = socket.create_server((LOOPBACK, 0))
        self.url = f"http://{LOOPBACK}:{listener.getsockname()[1]}" + (f"/{secret}" if secret else "")
        self._loop = RealTimeEventLoop()
        self._closing = asyncio.Event()
        self._thread = threading.Thread(target=self._run, args=(listener,), name="blumfeld-control", daemon=True)
        hide_from_debuggers(self._thread)
        self._thread.start()

    def _run(self, listener: socket.socket) -> None:
        try:
            self._loop.run_until_complete(self._serve(listener))
        finally:
            self._loop.close()

    async def _serve(self, listener: socket.socket) -> None:
        async with await self._loop.create_server(self.connection, sock=listener):
            await self._closing.wait()
            await self.close()

    def attach_restarted(self, broker_id: int) -> bool:
        """Extend the audit and chaos mode to a restarted broker. Return False if the caller must try again."""
        return self._endpoints.attach_restarted(broker_id)

    def shut_down(self) -> None:
        """Close the port. No broker is started after this call, so the caller can then stop all of them."""
        self._endpoints.close()
        self._loop.call_soon_threadsafe(self._closing.set)
        self._thread.join(CLOSE_TIMEOUT_S)

    async def call(self, name: str, query: dict[str, str], arguments: dict[str, Any]) -> bytes:
        def work() -> bytes:
            hide_from_debuggers()
            return encode_json(self._endpoints.call(name, query, arguments))

        return await self._workers.do(work)
