"""Reserve the highest file descriptor numbers for files, so that sockets cannot exhaust the descriptors.

A rejected connection can be retried, but a log that cannot open a file takes its whole log directory offline.
"""

from __future__ import annotations

import asyncio
import os
from typing import Final

from blumfeld.env.platform import system

RESERVED_DESCRIPTORS: Final = 64


def is_reserved_descriptor(descriptor: int) -> bool:
    """Return whether a new file descriptor's number is so close to the process's limit that it is reserved for files.

    The OS always assigns the lowest free number, so a high number means that the process has few descriptors left.
    """
    limit = system.open_file_limit()
    return limit is not None and descriptor >= limit - min(RESERVED_DESCRIPTORS, limit // 4)


def duplicate_socket_descriptor(transport: asyncio.BaseTransport) -> int:
    """Return a duplicate of the file descriptor of a transport's socket.

    Return -1 if the transport has no socket, uses TLS, or the process has used about two thirds of its descriptor
    limit. The remaining descriptors are left for new connections and files.
    """
    socket = transport.get_extra_info("socket")
    if socket is None or transport.get_extra_info("sslcontext") is not None:
        return -1
    try:
        descriptor = os.dup(socket.fileno())
    except OSError:
        return -1
    if is_reserved_descriptor(descriptor * 3 // 2):
        os.close(descriptor)
        return -1
    return descriptor
