"""An answer that is worked for only when somebody awaits it.

Handlers wrap what coordinators answer, and the wrapping may be dropped before it begins: its client has gone. Then
nothing is begun. (Of a coroutine inside, Python would complain that it was never awaited.)
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from typing import Any, Generic, TypeVar

R = TypeVar("R")


class Later(Generic[R]):
    """Awaiting it calls `ask` and awaits what that gives. To be awaited once."""

    __slots__ = ("_ask",)

    def __init__(self, ask: Callable[[], Awaitable[R]]) -> None:
        self._ask = ask

    def __await__(self) -> Generator[Any, None, R]:
        return self._ask().__await__()
