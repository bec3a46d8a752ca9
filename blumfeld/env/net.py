"""Listen for and open TCP connections on the running event loop.

A failed connection attempt raises `ConnectionRefusedError` if nothing listens on the port, `TimeoutError` if the peer
does not respond in time, `UnknownHost` if the name does not resolve, and another `OSError` otherwise.

Invariant: the event loop receives only IP addresses. Given a host name, the loop would resolve it in a thread that can
delay the loop's shutdown.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from blumfeld.env.port_overlap import check_no_overlap
from blumfeld.env.resolver import Resolver

if TYPE_CHECKING:
    from ssl import SSLContext

    from blumfeld.env.disk import Buffer

P = TypeVar("P", bound=asyncio.BaseProtocol)

DEFAULT_BACKLOG = 50  # Kafka's socket.listen.backlog.size
SYSTEM_DEFAULT = -1
"""The buffer size value that leaves the size to the operating system's auto-tuning."""
SERVERS_PER_SOCKET: Final = 4
"""The number of asyncio servers that accept connections from each listening socket.

uvloop accepts one connection per server in each event loop iteration. With a single server, new connections to a busy
broker would wait for hundreds of iterations.
"""


def parts_writer(transport: asyncio.WriteTransport) -> Callable[[Sequence[Buffer]], None]:
    """Return a function that writes several buffers to a transport with one system call.

    uvloop does that without a copy. asyncio's own `writelines` is unsafe in many releases since Python 3.12: it does
    not pause the protocol, so its buffer has no limit (CVE-2024-12254), and it spins on an empty last part.
    """
    if type(transport).__module__ == "asyncio.selector_events":
        return lambda parts: transport.write(b"".join(parts))
    return transport.writelines


class Listener(Protocol):
    """A listening socket. `port` is the assigned port if port 0 was requested."""

    host: str
    port: int

    async def close(self) -> None:
        """Stop accepting connections and close the listening socket. Established connections stay open."""
        ...


class Network(Protocol):
    """The interface for listening for and opening TCP connections."""

    async def listen(
        self,
        host: str,
        port: int,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        *,
        backlog: int = DEFAULT_BACKLOG,
        tls: SSLContext | None = None,
        receive_buffer: int = SYSTEM_DEFAULT,
    ) -> Listener:
        """Listen on `host` (empty for all interfaces) and `port` (0 for any free port).

        `receive_buffer` is the size of each connection's socket receive buffer (SO_RCVBUF).
        """
        ...

    async def connect(
        self,
        host: str,
        port: int,
        protocol_factory: Callable[[], P],
        timeout: float,  # noqa: ASYNC109  a timeout must be distinguished from a refused connection
        *,
        tls: SSLContext | None = None,
    ) -> tuple[asyncio.Transport, P]:
        """Open a connection within `timeout` seconds.

        Raise ConnectionRefusedError, TimeoutError, UnknownHost or another OSError on failure, and ValueError if the
        host is malformed.
        """
        ...

    @property
    def names(self) -> Resolver:
        """The host name resolver."""
        ...


class RealListener:
    """A listening address that is served by one or more asyncio servers."""

    def __init__(self, host: str, servers: Sequence[asyncio.Server]) -> None:
        self.host = host
        self.port: int = servers[0].sockets[0].getsockname()[1]
        self._servers = servers

    async def close(self) -> None:
        for server in self._servers:
            server.close()  # wait_closed() would also wait for open connections
        await asyncio.sleep(0)


class RealNetwork:
    """TCP networking on the running event loop (asyncio or uvloop)."""

    __slots__ = ("_ipv6_wildcards", "names")

    def __init__(self) -> None:
        self.names = Resolver()
        self._ipv6_wildcards: dict[int, asyncio.Server] = {}  # by port

    async def listen(
        self,
        host: str,
        port: int,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        *,
        backlog: int = DEFAULT_BACKLOG,
        tls: SSLContext | None = None,
        receive_buffer: int = SYSTEM_DEFAULT,
    ) -> Listener:
        # With port 0, bind only one address: each socket would otherwise get a different port.
        addresses = await self._usable_addresses(host) if host else ["0.0.0.0"] if port == 0 else None  # noqa: S104
        if addresses is not None and port == 0:
            addresses = sorted(addresses, key=lambda address: ":" in address)[:1]
        own = self._ipv6_wildcards.get(port)
        for address in addresses or [""]:
            check_no_overlap(address, port, owns_ipv6_wildcard=own is not None and own.is_serving())
        loop = asyncio.get_running_loop()
        server = await loop.create_server(protocol_factory, addresses, port, backlog=backlog, ssl=tls)
        if not server.sockets:  # asyncio skips an address whose family the system lacks
            server.close()
            raise OSError(errno.EAFNOSUPPORT, os.strerror(errno.EAFNOSUPPORT))
        if addresses == ["::"]:
            self._ipv6_wildcards[server.sockets[0].getsockname()[1]] = server
        if receive_buffer != SYSTEM_DEFAULT:
            for bound in server.sockets:  # accepted sockets inherit the option
                bound.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        servers = [server]
        if type(loop).__module__ == "uvloop":
            for bound in list(server.sockets) * (SERVERS_PER_SOCKET - 1):
                duplicate = socket.socket(fileno=os.dup(bound.fileno()))
                servers.append(await loop.create_server(protocol_factory, sock=duplicate, backlog=backlog, ssl=tls))
        return RealListener(host, servers)

    async def connect(
        self,
        host: str,
        port: int,
        protocol_factory: Callable[[], P],
        timeout: float,  # noqa: ASYNC109
        *,
        tls: SSLContext | None = None,
    ) -> tuple[asyncio.Transport, P]:
        phase = "resolve"
        try:
            async with asyncio.timeout(timeout):
                addresses = await self._usable_addresses(host)
                phase = "answer"
                return await _connect_to_any(addresses, host, port, protocol_factory, tls)
        except TimeoutError:
            raise TimeoutError(f"{host} did not {phase} within {timeout:g} s") from None

    async def _usable_addresses(self, host: str) -> list[str]:
        """Resolve `host`. A hosts file can list `::1` although IPv6 is disabled; use the other addresses then."""
        addresses = await self.names.addresses(host)
        if len(addresses) > 1 and "::1" in addresses and not self.names.is_local_address("::1"):
            return [address for address in addresses if address != "::1"]
        return addresses


async def _connect_to_any(
    addresses: list[str], host: str, port: int, protocol_factory: Callable[[], P], tls: SSLContext | None
) -> tuple[asyncio.Transport, P]:
    """Connect to the first of the addresses that accepts a connection.

    If all attempts fail, raise the first error that is not a ConnectionRefusedError. If every attempt was refused,
    raise ConnectionRefusedError.
    """
    loop = asyncio.get_running_loop()
    failed: OSError | None = None
    for address in addresses:
        try:
            return await loop.create_connection(
                protocol_factory, address, port, ssl=tls, server_hostname=host if tls else None
            )
        except OSError as error:
            if failed is None or isinstance(failed, ConnectionRefusedError):
                failed = error
    assert failed is not None, "a resolved name has at least one address"
    raise failed
