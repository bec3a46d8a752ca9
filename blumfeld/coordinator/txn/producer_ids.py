"""Prefetch a producer ID, so that the transaction state machine never waits for the controller."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.env.shielding import shield
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.membership.controller_channel import ControllerChannel


class SpareProducerId:
    """A cache of one producer ID that was prefetched from the controller.

    Invariant: each ID is handed out only once.
    """

    def __init__(self, controller: ControllerChannel) -> None:
        self._controller = controller
        self._spare: int | None = None
        self._refill: asyncio.Task[None] | None = None

    @property
    def is_available(self) -> bool:
        return self._spare is not None

    def take(self) -> int | None:
        """Take the prefetched producer ID. If there is none, start fetching one and return None."""
        taken, self._spare = self._spare, None
        if taken is None:
            self._start_refill()
        return taken

    async def fetch(self) -> None:
        """Wait until a prefetched producer ID is available or the request to the controller has failed."""
        await shield(self._start_refill())

    async def stop(self) -> None:
        """Cancel any request in progress."""
        if self._refill is not None:
            self._refill.cancel()
            await asyncio.wait([self._refill])

    def _start_refill(self) -> asyncio.Task[None]:
        if self._refill is None or self._refill.done():
            self._refill = asyncio.get_running_loop().create_task(self._fetch())
        return self._refill

    async def _fetch(self) -> None:
        if self._spare is None:
            try:
                result = await self._controller.next_producer_id()
            except ControllerUnavailable:
                return
            if not isinstance(result, ErrorCode):
                self._spare = result
