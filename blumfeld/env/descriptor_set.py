"""An epoll set for polling many sockets separately from the event loop's own selector.

A caller that adds a socket must ensure that no other code reads from the socket while it is in the set. The set is
available only on Linux.
"""

from __future__ import annotations

import asyncio
import os
import select
from collections.abc import Callable
from contextlib import suppress
from typing import Any

_select: Any = select  # the attributes for epoll exist only on Linux
read_into: Any = getattr(os, "readv", None)
"""Read a descriptor into buffers. Returns the byte count (0 at EOF) or raises BlockingIOError if there is no data."""


class DescriptorSet:
    """An epoll set of non-blocking socket descriptors."""

    __slots__ = ("_epoll", "_loop", "_watching")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._epoll = _select.epoll()
        self._loop = loop
        self._watching = False

    def watch(self, callback: Callable[[], None]) -> None:
        """Call `callback` in every event loop iteration in which a socket is readable, until `unwatch` is called."""
        if not self._watching:
            self._watching = True
            self._loop.add_reader(self._epoll.fileno(), callback)

    def unwatch(self) -> None:
        """Stop calling the callback passed to `watch`."""
        if self._watching:
            self._watching = False
            self._loop.remove_reader(self._epoll.fileno())

    def add(self, descriptor: int) -> None:
        """Add a descriptor to the set, which takes ownership of it. Raise OSError if registration fails."""
        self._epoll.register(descriptor, _select.EPOLLIN)

    def remove(self, descriptor: int) -> None:
        """Remove a descriptor from the epoll set and close the descriptor."""
        with suppress(OSError):  # registration may have failed
            self._epoll.unregister(descriptor)
        os.close(descriptor)

    def ready(self, limit: int) -> list[int]:
        """Return up to `limit` descriptors that are readable or at EOF, without blocking.

        If more than `limit` descriptors are ready, the next call returns the remaining ones first.
        """
        return [descriptor for descriptor, _ in self._epoll.poll(0, limit)]

    def close(self) -> None:
        """Stop calling the callback passed to `watch`, and close the epoll set."""
        self.unwatch()
        self._epoll.close()


def create_descriptor_set(loop: asyncio.AbstractEventLoop) -> DescriptorSet | None:
    """Create a `DescriptorSet`, or return None if the platform has no epoll."""
    return DescriptorSet(loop) if hasattr(select, "epoll") else None
