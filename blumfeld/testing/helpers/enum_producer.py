"""Share a transactional ID that is an enum member with clients that spell it differently.

The member means its value, but confluent-kafka uses `str(member)`, which is called the alias here. A test that gives
one member to both expects the producers to fence each other, although the broker sees two IDs.

Invariant: the alias is never created on the broker, so a test without such a client sees only the value.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.client.admin.transactions import Transactions
from blumfeld.client.errors import ClientError
from blumfeld.client.producer.transactional import MaxVersions, TransactionalProducer
from blumfeld.rpc.errors import UnsupportedByPeer
from blumfeld.rpc.node_client import NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

_STEP_S: Final = 0.1
_CHECK_TIMEOUT_S: Final = 2.0
_UNAVAILABLE: Final = (ClientError, NodeConnectionError, TimeoutError, UnsupportedByPeer)
"""The errors that must not fail a test of the value, for example on a cluster whose ACLs allow only that ID."""


class EnumProducer(TransactionalProducer):
    """A producer that also fences the producers of its alias, and is fenced by them.

    While its transaction is open, `watchers` has the task that waits for such a producer.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        name: str,
        alias: str,
        timeout_ms: int,
        watchers: dict[EnumProducer, asyncio.Task[None]],
    ) -> None:
        super().__init__(cluster, name, timeout_ms=timeout_ms)
        self._alias = alias
        self._alias_at_begin: tuple[int, int] | None = None
        self._follows_alias = False
        self._watchers = watchers
        self._lock = asyncio.Lock()

    async def begin(self) -> None:
        self._follows_alias = False
        await super().begin()
        with suppress(*_UNAVAILABLE):
            if await self._producer_of(self._alias):
                await self._fence(self._alias)
            self._alias_at_begin = await self._producer_of(self._alias)
            self._follows_alias = True

    async def end(self, *, committed: bool) -> None:
        await self.follow_alias()
        await self.stop_watching()
        await super().end(committed=committed)

    async def follow_alias(self) -> None:
        """Fence this producer, which aborts its transaction, if another one has begun under the alias."""
        with suppress(*_UNAVAILABLE):
            async with asyncio.timeout(_CHECK_TIMEOUT_S), self._lock:
                if self._follows_alias and await self._producer_of(self._alias) not in (None, self._alias_at_begin):
                    if await self._producer_of(self.transactional_id) == (self._id, self._epoch):
                        await self._fence(self.transactional_id)
                    self._follows_alias = False

    async def stop_watching(self) -> None:
        if task := self._watchers.pop(self, None):
            async with self._lock:  # so that no request is interrupted
                task.cancel()
            await asyncio.wait([task])

    async def _ensure_initialized(self) -> MaxVersions:
        max_versions = await super()._ensure_initialized()
        await self.follow_alias()
        if self not in self._watchers:
            self._watchers[self] = asyncio.create_task(self._watch())
        return max_versions

    async def _watch(self) -> None:
        """Follow the alias while the test waits for another client, which the open transaction may block."""
        with suppress(TimeoutError):
            async with asyncio.timeout(self._timeout_ms / 1000):
                while self._follows_alias:
                    await asyncio.sleep(_STEP_S)
                    await self.follow_alias()
        self._watchers.pop(self, None)

    async def _producer_of(self, name: str) -> tuple[int, int] | None:
        found = await Transactions(self._cluster).find(name, include_hanging=False)
        return (found.producer_id, found.producer_epoch) if found else None

    async def _fence(self, name: str) -> None:
        await TransactionalProducer(self._cluster, name, timeout_ms=self._timeout_ms).begin()
