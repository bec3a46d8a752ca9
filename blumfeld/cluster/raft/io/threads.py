"""Worker threads for the Raft replica's blocking disk operations, which must not block the event loop.

The threads are created on first use. With an in-memory disk there are none: the work runs in a later iteration of the
event loop, so callers see the same ordering.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from blumfeld.concurrency.executor import ThreadPool

if TYPE_CHECKING:
    from blumfeld.env.threads import Threads as Source

WORKERS = 3
"""The number of threads. Three can be busy at once: a log flush, an election state write and a snapshot write."""

Then = Callable[[Any], None]
Otherwise = Callable[[BaseException], None]


class Threads:
    """Runs blocking work off the event loop.

    Args:
        source: creates the thread pool.
        volatile: whether the disk is in memory and never blocks.
        on_error: receives the exceptions of work that has no `otherwise` callback.
    """

    def __init__(self, source: Source, *, volatile: bool, on_error: Otherwise) -> None:
        self._volatile = volatile
        self._on_error = on_error
        self._pool = ThreadPool(source, "raft", WORKERS)

    @property
    def used(self) -> bool:
        """Whether the thread pool has been created."""
        return self._pool.is_started

    def run(
        self,
        work: Callable[..., Any],
        *arguments: Any,
        then: Then | None = None,
        otherwise: Otherwise | None = None,
    ) -> None:
        """Run `work`, then call `then` with its result or `otherwise` with its exception.

        The callbacks run on the event loop, and never before this method returns.
        """
        loop = asyncio.get_running_loop()
        if self._volatile:
            loop.call_soon(self._run_here, loop, work, arguments, then, otherwise)
            return
        future = self._pool.do(work, *arguments)
        future.add_done_callback(lambda done: self._done(done, then, otherwise))

    def result_of(self, work: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
        """Run blocking `work` in the background and return a future for its result."""
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

        def then(result: Any) -> None:
            if not future.done():
                future.set_result(result)

        def otherwise(error: BaseException) -> None:
            if not future.done():
                future.set_exception(error)

        self.run(work, *arguments, then=then, otherwise=otherwise)
        return future

    async def close(self) -> None:
        """Wait for the running work to finish, and shut the thread pool down."""
        await self._pool.close()

    def _run_here(
        self,
        loop: asyncio.AbstractEventLoop,
        work: Callable[..., Any],
        arguments: tuple[Any, ...],
        then: Then | None,
        otherwise: Otherwise | None,
    ) -> None:
        future: asyncio.Future[Any] = loop.create_future()
        try:
            future.set_result(work(*arguments))
        except Exception as error:  # noqa: BLE001  reported through the future, as it would be from a thread
            future.set_exception(error)
        self._done(future, then, otherwise)

    def _done(self, future: asyncio.Future[Any], then: Then | None, otherwise: Otherwise | None) -> None:
        if future.cancelled():
            return
        error = future.exception()
        if error is not None:
            (otherwise or self._on_error)(error)
        elif then is not None:
            then(future.result())
