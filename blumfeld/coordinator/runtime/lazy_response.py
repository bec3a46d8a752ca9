"""An awaitable that starts its work only when it is awaited.

If the client has disconnected, a handler may drop a coordinator's response without awaiting it. With a plain coroutine,
Python would then warn that the coroutine was never awaited.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from typing import Any, Generic, TypeVar

R = TypeVar("R")


class LazyResponse(Generic[R]):
    """An awaitable that calls `start` and awaits the result. Await it only once."""

    __slots__ = ("_start",)

    def __init__(self, start: Callable[[], Awaitable[R]]) -> None:
        self._start = start

    def __await__(self) -> Generator[Any, None, R]:
        return self._start().__await__()
