"""Run the requests of a synchronous test client on a thread with its own event loop."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import NoBroker
from blumfeld.env.debuggers import hide_from_debuggers
from blumfeld.env.event_loop import RealTimeEventLoop
from blumfeld.rpc.node_client import NodeConnectionError

T = TypeVar("T")


class ClientThread:
    """The thread that uses and closes one `ClusterClient`. The servers are named in the message of a timeout."""

    def __init__(self, cluster: ClusterClient, bootstrap_servers: str, timeout_s: float) -> None:
        self._cluster = cluster
        self._bootstrap_servers = bootstrap_servers
        self._timeout_s = timeout_s
        self._process = os.getpid()
        self._loop = RealTimeEventLoop()
        self._loop.set_default_executor(ThreadPoolExecutor(None, "asyncio", initializer=hide_from_debuggers))
        self._thread = threading.Thread(target=self._loop.run_forever, name="blumfeld-testing", daemon=True)
        hide_from_debuggers(self._thread)
        self._thread.start()

    def close(self) -> None:
        """Close the client's connections and stop the thread."""
        if self._loop.is_closed() or self._process != os.getpid():
            return
        self.run(self._cluster.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(5.0)
        self._loop.close()

    def run(self, coroutine: Coroutine[Any, Any, T], progress: Callable[[], object] = lambda: None) -> T:
        """Run a coroutine on the thread and return its result.

        The time limit begins again if the result of `progress` has changed during it.
        """
        if self._process != os.getpid():  # a forked child inherits the object but not its thread
            coroutine.close()
            raise RuntimeError(
                "a Kafka client cannot be used after a fork: create a new Kafka(bootstrap_servers) in this process"
            )
        if self._loop.is_closed():
            coroutine.close()
            raise RuntimeError("this Kafka client is closed: create a new Kafka(bootstrap_servers)")
        before = progress()
        future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        limit = self._timeout_s * 4
        try:
            while True:
                try:
                    return future.result(limit)
                except TimeoutError:
                    if (now := progress()) == before:
                        raise
                    before = now
        except NodeConnectionError as error:
            raise NoBroker(str(error)) from error
        except TimeoutError:
            if future.done():
                raise
            future.cancel()
            raise TimeoutError(f"{self._bootstrap_servers} did not respond within {limit:g} s") from None
