"""Write directly to a transport's socket, so that file contents can be sent with zero-copy `sendfile`.

The socket's descriptor is duplicated because the event loop does not allow watching a descriptor that a transport uses.
The connection closes only when both descriptors are closed. To keep responses in order, the caller must write only
while the transport's write buffer is empty.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.env.descriptors import is_reserved_descriptor

if TYPE_CHECKING:
    from blumfeld.env.disk import Buffer

_HAS_SENDFILE = hasattr(os, "sendfile")
_MSG_MORE = getattr(socket, "MSG_MORE", 0)
_TCP_NOTSENT_LOWAT: Final[int] = getattr(socket, "TCP_NOTSENT_LOWAT", 0)
MAX_UNSENT_BYTES: Final = 256 << 10
"""The limit on unsent bytes that the kernel buffers per socket (TCP_NOTSENT_LOWAT). Without it, a client that does not
read would have megabytes queued, which delays other clients.
"""

LOCAL_SEND_BUFFER_BYTES: Final = 256 << 10
"""The send buffer size for a peer on the same host (Linux doubles the value).

For a local peer, the kernel does the receive-side work inside our send call or the peer's read call. With default
buffers it processes up to 4 MiB at a time and monopolizes the CPU. Remote peers may need that much data in flight.
"""


class DirectSocket:
    """A non-blocking socket with its own duplicate of the transport's descriptor."""

    __slots__ = ("_loop", "_prepared_for_large_send", "_socket", "_watching", "descriptor")

    def __init__(self, original: socket.socket, loop: asyncio.AbstractEventLoop) -> None:
        self.descriptor = os.dup(original.fileno())
        self._socket = socket.socket(original.family, original.type, original.proto, self.descriptor)
        self._loop = loop
        self._watching = self._prepared_for_large_send = False
        if _TCP_NOTSENT_LOWAT:
            with suppress(OSError):  # not a TCP socket, or the option is unsupported
                self._socket.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, MAX_UNSENT_BYTES)

    def send(self, data: Buffer, *, more: bool) -> int:
        """Send data and return the number of bytes accepted. Raise BlockingIOError if the send buffer is full.

        `more` tells the kernel that more data follows immediately (MSG_MORE).
        """
        return self._socket.send(data, _MSG_MORE if more else 0)

    def prepare_large_send(self) -> None:
        """Limit the socket's send buffer (SO_SNDBUF) before a large response is sent.

        Do nothing unless the peer is on the same host.
        """
        if not self._prepared_for_large_send:
            self._prepared_for_large_send = True
            with suppress(OSError):  # the peer has disconnected
                if self._socket.getpeername()[:1] == self._socket.getsockname()[:1]:
                    self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, LOCAL_SEND_BUFFER_BYTES)

    def watch(self, callback: Callable[[], None]) -> None:
        """Call `callback` in every event loop iteration in which the socket is writable, until `unwatch` is called."""
        if not self._watching:
            self._watching = True
            self._loop.add_writer(self.descriptor, callback)

    def unwatch(self) -> None:
        """Stop calling the callback passed to `watch`."""
        if self._watching:
            self._watching = False
            self._loop.remove_writer(self.descriptor)

    def close(self) -> None:
        """Close the duplicate descriptor. The connection stays open."""
        self.unwatch()
        self._socket.close()


def direct_socket(transport: asyncio.BaseTransport, loop: asyncio.AbstractEventLoop) -> DirectSocket | None:
    """Return a `DirectSocket` for the transport.

    Return None if the connection uses TLS, the platform has no `sendfile`, or few file descriptors are left.
    """
    if not _HAS_SENDFILE or transport.get_extra_info("sslcontext") is not None:
        return None
    original = transport.get_extra_info("socket")
    if original is None:
        return None
    try:
        direct = DirectSocket(original, loop)
    except OSError:
        return None
    if is_reserved_descriptor(direct.descriptor):
        direct.close()
        return None
    return direct
