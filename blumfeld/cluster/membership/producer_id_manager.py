"""Producer ids for idempotent producers, allocated in blocks from the controller (KIP-730).

Invariants:
- Each id is handed out at most once in the cluster. Ids left in a block when the broker stops are never used.
- At most one block is requested at a time. If that request raises an exception, all waiting callers receive it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.protocol.messages.allocate_producer_ids import AllocateProducerIdsResponse


class ProducerIdManager:
    """Assigns producer ids from blocks that the broker obtains from the controller.

    Args:
        allocate: requests a new block from the controller (AllocateProducerIds).
    """

    def __init__(self, allocate: Callable[[], Awaitable[AllocateProducerIdsResponse]]) -> None:
        self._allocate = allocate
        self._next = 0
        self._end = 0
        self._refill = asyncio.Lock()
        self._failure: Exception | None = None
        """The exception raised by the last attempt to allocate a block, if it failed."""

    def take(self) -> int | None:
        """Return the next id of the current block, or None if the block is exhausted."""
        if self._next == self._end:
            return None
        self._next += 1
        return self._next - 1

    async def _try_to_allocate(self) -> AllocateProducerIdsResponse:
        self._failure = None
        try:
            return await self._allocate()
        except Exception as error:
            self._failure = error
            raise

    async def next(self) -> int | ErrorCode:
        """Return an unused producer id, requesting a new block from the controller if necessary.

        If the controller rejects the request, return its error code instead.
        """
        while (producer_id := self.take()) is None:
            allocation_in_progress = self._refill.locked()
            async with self._refill:
                if self._next < self._end:
                    continue  # an earlier waiter has allocated a block
                if allocation_in_progress and self._failure is not None:
                    raise self._failure
                block = await self._try_to_allocate()
                if block.error_code != ErrorCode.NONE:
                    return ErrorCode(block.error_code)
                self._next = block.producer_id_start
                self._end = block.producer_id_start + block.producer_id_len
        return producer_id
