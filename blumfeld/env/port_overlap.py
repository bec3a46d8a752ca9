"""Detect a listener whose address overlaps the one that is about to be bound.

Linux refuses to bind 127.0.0.1:9092 while another socket listens on 0.0.0.0:9092, and the reverse. macOS and Windows
allow both, and deliver each connection to the more specific address, so one program would take the other's clients.

Invariant: the check only binds. It never listens, and never connects to the other program.
"""

from __future__ import annotations

import errno
import socket
from typing import Final

from blumfeld.env.platform import system

_ANY_IPV4: Final = "0.0.0.0"  # noqa: S104  never listened on
_LOOPBACKS: Final = {"": ("127.0.0.1", "::1"), _ANY_IPV4: ("127.0.0.1",), "::": ("::1",)}
"""The loopback addresses that each wildcard address includes."""


def check_no_overlap(host: str, port: int, *, owns_ipv6_wildcard: bool = False) -> None:
    """Raise OSError with EADDRINUSE if `port` is bound on an address that overlaps `host` (empty for all interfaces).

    For a specific host, the wildcard addresses are checked. For a wildcard, the loopback addresses are checked.
    `owns_ipv6_wildcard` means that the caller itself listens on `[::]` with this port, which KIP-797 allows.
    """
    if not port or not system.ALLOWS_OVERLAPPING_BINDS:
        return
    is_ipv6 = ":" in host
    # Java and Docker accept IPv4 connections on an IPv6 wildcard socket.
    wildcards = ("::",) if is_ipv6 else (_ANY_IPV4,) if owns_ipv6_wildcard else (_ANY_IPV4, "::")
    for address in _LOOPBACKS.get(host, wildcards):
        try:
            with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM) as probe:
                system.allow_rebinding(probe)
                if address == "::":
                    probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, is_ipv6)
                probe.bind((address, port))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:  # the real bind reports other errors, and IPv6 may be disabled
                raise
