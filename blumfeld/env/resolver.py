"""Resolve host names and find this host's own name and addresses.

The system resolver cannot be interrupted and can block for half a minute if a DNS server does not respond. Each lookup
therefore runs in its own daemon thread, because the event loop's executor threads would delay process exit.

A slow lookup can outlast the connection attempt that started it, so its result is kept for the next attempts. The
results of other lookups are not kept, because a restarted container can have a new address.

Invariant: at most one lookup per name is in flight, so repeated connection attempts to a peer use one thread.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, TypeAlias

from blumfeld.env.shielding import shield
from blumfeld.env.threads import run_in_daemon_thread

DISCARD_PORT = 9
SLOW_LOOKUP_S = 1.0
SLOW_RESULT_TTL_S = 30.0
"""How long the result of a slow lookup is kept. Apache Kafka's JVM keeps every result for this long."""
_Result: TypeAlias = Any
_Work: TypeAlias = Callable[[str], _Result]


class UnknownHost(OSError):
    """A host name could not be resolved."""


class Resolver:
    """An asynchronous host name resolver that shares concurrent lookups of the same name."""

    __slots__ = ("_lookups",)

    def __init__(self) -> None:
        self._lookups: dict[tuple[_Work, str], asyncio.Future[_Result]] = {}

    async def addresses(self, host: str) -> list[str]:
        """Return the IP addresses of a host in order of preference. An IP address resolves to itself.

        Raise UnknownHost if the name does not resolve, and ValueError if it is malformed.
        """
        return [host] if is_ip_address(host) else list(await self._look_up(_addresses, host))

    async def canonical_host_name(self) -> str:
        """Return this host's canonical name (`hostname -f`). Raise UnknownHost if its name does not resolve."""
        return str(await self._look_up(_canonical_name, socket.gethostname()))

    def is_local_address(self, address: str) -> bool:
        """Return whether an IP address belongs to one of this host's interfaces."""
        with suppress(OSError), _udp_socket(address) as probe:
            probe.bind((address, 0))
            return True
        return False

    def source_address_for(self, address: str) -> str | None:
        """Return the local address used to reach `address`, or None if there is no route. No packet is sent."""
        with suppress(OSError), _udp_socket(address) as probe:
            probe.connect((address, DISCARD_PORT))
            return str(probe.getsockname()[0])
        return None

    async def _look_up(self, work: _Work, host: str) -> _Result:
        loop = asyncio.get_running_loop()
        key = (work, host)
        future = self._lookups.get(key)
        if future is None or future.get_loop() is not loop:
            future = self._lookups[key] = run_in_daemon_thread(partial(_run, work, host), f"look up {host}")
            future.add_done_callback(partial(self._done, key, loop.time()))
        return await shield(future, expected=(OSError, UnicodeError))

    def _done(self, key: tuple[_Work, str], started_s: float, done: asyncio.Future[_Result]) -> None:
        loop = done.get_loop()
        has_succeeded = not done.cancelled() and done.exception() is None
        if has_succeeded and loop.time() - started_s >= SLOW_LOOKUP_S:
            loop.call_later(SLOW_RESULT_TTL_S, self._discard, key, done)
        else:
            self._discard(key, done)

    def _discard(self, key: tuple[_Work, str], done: asyncio.Future[_Result]) -> None:
        if self._lookups.get(key) is done:
            del self._lookups[key]


def is_ip_address(host: str) -> bool:
    """Return whether `host` is an IP address rather than a host name."""
    for family in (socket.AF_INET, socket.AF_INET6):
        with suppress(OSError, ValueError):
            socket.inet_pton(family, host.partition("%")[0])
            return True
    return False


def _udp_socket(address: str) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)


def _run(work: _Work, host: str) -> _Result:
    try:
        return work(host)
    except socket.gaierror as failure:
        raise UnknownHost(f"the name {host} does not resolve ({failure.strerror})") from failure


def _addresses(host: str) -> list[str]:
    address_info = socket.getaddrinfo(_encoded(host), None, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(str(entry[4][0]) for entry in address_info))


def _canonical_name(host: str) -> str:
    address_info = socket.getaddrinfo(_encoded(host), None, type=socket.SOCK_STREAM, flags=socket.AI_CANONNAME)
    return address_info[0][3] or host


def _encoded(host: str) -> str | bytes:
    """Encode an ASCII host name as bytes, to avoid importing the IDNA codec, which is slower than the lookup."""
    return host.encode() if host.isascii() else host
