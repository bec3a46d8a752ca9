"""Await results that are either ready or pending. Handlers return a ready result directly, to save a task."""

from collections.abc import Awaitable
from typing import TypeVar

T = TypeVar("T")


async def maybe_await(result: T | Awaitable[T]) -> T:
    """Return a value, awaiting it first if it is awaitable."""
    return await result if isinstance(result, Awaitable) else result
