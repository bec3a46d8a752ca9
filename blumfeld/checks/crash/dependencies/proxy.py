"""A loopback TCP proxy in front of a service's dependencies, which can stop one request. It parses no protocol.

Invariants:
- A service sees only what a network or a load balancer could show it: silence, a closed connection, or status 503.
- A held connection is still read, so that its end reaches the server, which then releases its locks.
- Only the proxy's own thread touches connections and changes the trap.
"""

from __future__ import annotations

import asyncio
import os
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, TypeVar

from blumfeld.checks.crash.dependencies.traffic import Action, Hit, Request, Trap, repeated
from blumfeld.env.port_overlap import check_no_overlap

CHUNK_BYTES: Final = 1 << 16
MAX_HELD_BYTES: Final = 16 << 20
MAX_LOGGED: Final = 50_000
UNAVAILABLE: Final = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
_HTTP_REQUEST: Final = re.compile(rb"[A-Z]+ \S+ HTTP/1\.[01]\r\n")
_T = TypeVar("_T")


@dataclass(eq=False, slots=True)
class _Connection:
    dependency: str
    client: asyncio.StreamWriter
    is_answered: bool = True
    fate: Action | None = None
    trap: Trap | None = None
    """The trap that has hit this connection."""
    server: asyncio.StreamWriter | None = None
    """Where `release` sends the held bytes. It is None once either side has closed, or if they exceed the limit."""
    held: bytearray = field(default_factory=bytearray)

    def hold(self, data: bytes) -> None:
        """Keep a part of the held request."""
        if len(self.held) + len(data) > MAX_HELD_BYTES:
            self.server = None
        else:
            self.held += data


class Proxy:
    """The listeners of all dependencies. Call `close` to end their thread.

    Attributes:
        errors: For each dependency whose server could not be reached at the last attempt, the reason.
        routine: The requests that the service sends while it is idle.
    """

    def __init__(self) -> None:
        self.errors: dict[str, str] = {}
        self.routine: frozenset[Request] = frozenset()
        self._trap: Trap | None = None
        self._log: deque[tuple[float, Request]] = deque(maxlen=MAX_LOGGED)
        self._speaks_http: set[str] = set()
        self._listeners: list[asyncio.Server] = []
        self._connections: dict[_Connection, asyncio.Task[None]] = {}
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="dependency-proxy", daemon=True)
        self._thread.start()

    def listen(self, dependency: str, host: str, port: int, own_port: int = 0) -> int:
        """Forward a loopback port to a server, and return that port. Raises OSError."""
        accept = partial(self._accept, dependency, host, port)
        for loopback in "127.0.0.1", "::1":
            check_no_overlap(loopback, own_port)
        self._listeners.append(self._await(asyncio.start_server(accept, "127.0.0.1", own_port)))
        own_port = int(self._listeners[-1].sockets[0].getsockname()[1])
        with suppress(OSError):  # some clients try only the first address of localhost
            self._listeners.append(self._await(asyncio.start_server(accept, "::1", own_port)))
        return own_port

    def arm(self, trap: Trap) -> Trap:
        """Replace the trap, which ends an outage, and return the new one."""
        self._call(partial(setattr, self, "_trap", trap))
        return trap

    def disarm(self, trap: Trap) -> None:
        """Keep a trap from firing, unless it has fired already."""
        self._call(partial(setattr, trap, "numbers", {}))

    def release(self) -> None:
        """Disarm the trap, and forward each held request whose client still waits, or else close its connection."""
        self._call(self._release)

    def requests_since(self, since_s: float) -> list[Request]:
        """Return the requests after a time of the monotonic clock."""
        return self._call(lambda: [request for at_s, request in self._log if at_s >= since_s])

    def learn_routine(self, idle_since_s: float) -> None:
        """Take the requests that the service has repeated since it became idle for routine."""
        self.routine |= repeated(self.requests_since(idle_since_s))

    def reset(self) -> None:
        """Remove the trap, and close all connections."""
        self._await(self._reset())

    def close(self) -> None:
        """Close the listeners and the connections, and end the thread."""
        for listener in self._listeners:
            self._call(listener.close)
        self.reset()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _await(self, coroutine: Coroutine[Any, Any, _T]) -> _T:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def _call(self, function: Callable[[], _T]) -> _T:
        async def call() -> _T:
            return function()

        return self._await(call())

    # --- In the proxy's thread ---

    async def _reset(self) -> None:
        self._trap, tasks = None, list(self._connections.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _release(self) -> None:
        if self._trap is not None:
            self._trap.numbers = {}
        for connection, task in self._connections.items():
            if connection.fate != "hold":
                continue
            if connection.server is None:
                task.cancel()
            else:
                connection.server.write(bytes(connection.held))
                connection.held.clear()
                connection.fate = connection.trap = None

    def _is_down(self, dependency: str) -> bool:
        return self._trap is not None and self._trap.is_down(dependency)

    def _accept(
        self, dependency: str, host: str, port: int, requests: asyncio.StreamReader, client: asyncio.StreamWriter
    ) -> None:
        if self._is_down(dependency) and dependency not in self._speaks_http:
            client.close()
            return
        connection = _Connection(dependency, client)
        self._connections[connection] = task = asyncio.create_task(self._serve(connection, requests, host, port))
        task.add_done_callback(lambda _: self._remove(connection))

    def _remove(self, connection: _Connection) -> None:
        del self._connections[connection]
        if connection.trap is not None:
            connection.trap.is_abandoned = True
        connection.client.close()

    async def _serve(self, connection: _Connection, requests: asyncio.StreamReader, host: str, port: int) -> None:
        try:
            replies, server = await asyncio.open_connection(host, port)
        except OSError as error:
            cause = os.strerror(error.errno) if isinstance(error, ConnectionError) and error.errno else error
            self.errors[connection.dependency] = f"cannot connect to {host}:{port} ({cause})"
            return
        self.errors.pop(connection.dependency, None)
        connection.server = server
        with closing(server):
            async with asyncio.TaskGroup() as tasks:
                copying = tasks.create_task(self._copy_requests(connection, requests, server))
                await self._copy_replies(connection, replies)
                connection.server = None
                if connection.fate != "hold":  # a server may close a held connection because it seems idle
                    copying.cancel()

    async def _copy_requests(
        self, connection: _Connection, requests: asyncio.StreamReader, server: asyncio.StreamWriter
    ) -> None:
        try:
            while data := await requests.read(CHUNK_BYTES):
                if connection.is_answered and connection.fate is None:
                    self._begin_request(connection, data)
                if connection.fate in (None, "lose-reply"):
                    server.write(data)
                    await server.drain()
                elif connection.fate == "hold":
                    connection.hold(data)
            server.write_eof()  # the client may still wait for a reply
        except OSError:
            server.close()
        connection.server = None

    async def _copy_replies(self, connection: _Connection, replies: asyncio.StreamReader) -> None:
        with suppress(OSError):
            while (data := await replies.read(CHUNK_BYTES)) and connection.fate in (None, "hold"):
                connection.is_answered = True
                connection.client.write(data)
                await connection.client.drain()

    def _begin_request(self, connection: _Connection, data: bytes) -> None:
        dependency, trap, now_s = connection.dependency, self._trap, time.monotonic()
        request, connection.is_answered = Request(dependency, len(data)), False
        self._log.append((now_s, request))
        if _HTTP_REQUEST.match(data):
            self._speaks_http.add(dependency)
        if trap is not None and trap.count(request, connection, now_s, is_routine=request in self.routine):
            trap.hit = Hit(request, trap.numbers[dependency], time.time_ns() // 1_000_000)
            connection.fate, connection.trap = trap.action, trap
        if self._is_down(dependency):
            self._fail(connection)

    def _fail(self, connection: _Connection) -> None:
        connection.fate = "fail"
        if connection.dependency in self._speaks_http:
            # Closing before the body has arrived would reset the connection, and the client would miss the status.
            connection.client.write(UNAVAILABLE)
            connection.client.write_eof()
            return
        for other, task in self._connections.items():
            if other.dependency == connection.dependency:
                task.cancel()
