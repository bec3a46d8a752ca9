"""Selection of free ports for listeners that are configured with port 0.

Ports are chosen below the ephemeral range, so that no outgoing connection can take a broker's port while it restarts. A
process also reserves each TCP port that it has recently chosen, by binding the UDP port with the same number. The
operating system releases the UDP port when the process exits. The reservation keeps concurrent Blumfeld processes, such
as parallel tests, from choosing a broker's port while that broker is still starting or is temporarily down.
"""

from __future__ import annotations

import errno
import socket
from collections import deque

from blumfeld.env.entropy import SystemEntropy
from blumfeld.env.platform import system
from blumfeld.env.port_overlap import check_no_overlap

FIRST_PORT = 12_000
LAST_PORT = 31_999
MAX_ATTEMPTS = 200
MAX_CLAIMS = 64

_claims: deque[int] = deque()
"""The file descriptors of this process's port reservations, oldest first."""


def free_port(host: str, taken: set[int] | None = None) -> int:
    """Return a free port on `host`.

    Ports in `taken` and ports that a Blumfeld process has reserved are skipped. So are ports that are in use on `::1`,
    where clients of `localhost` would reach the other program. Raises OSError if no port is found.
    """
    entropy = SystemEntropy()
    for _ in range(MAX_ATTEMPTS):
        port = FIRST_PORT + entropy.randrange(LAST_PORT - FIRST_PORT + 1)
        if (taken is None or port not in taken) and is_free(host, port) and not _is_used_on_ipv6(port) and _claim(port):
            return port
    raise OSError(f"No free port found on {host} between {FIRST_PORT} and {LAST_PORT}")


def is_free(host: str, port: int) -> bool:
    """Return whether a listener can bind the address now."""
    return bind_error(host, port) is None


def bind_error(host: str, port: int) -> OSError | None:
    """Return the error that a listener would get if it bound the address now, or None."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            system.allow_rebinding(probe)
            check_no_overlap(host, port)
            probe.bind((host, port))
    except OSError as error:
        return error
    return None


def _is_used_on_ipv6(port: int) -> bool:
    error = bind_error("::1", port)
    return error is not None and error.errno == errno.EADDRINUSE  # other errors mean that IPv6 is disabled


def _claim(port: int) -> bool:
    """Try to reserve `port` so that no other Blumfeld process chooses it, and return whether that succeeded.

    The reservation lasts until this process exits or has reserved `MAX_CLAIMS` newer ports.
    """
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as claim:
            claim.bind(("127.0.0.1", port))
            _claims.append(claim.detach())
    except OSError as error:
        return error.errno != errno.EADDRINUSE  # other errors mean that UDP or the loopback interface is unavailable
    if len(_claims) > MAX_CLAIMS:
        socket.close(_claims.popleft())
    return True
