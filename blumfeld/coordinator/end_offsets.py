"""Look up high watermarks and log start offsets, for computing the lag of groups.

Offsets of local leaders are read directly; those of remote leaders are requested with ListOffsets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.concurrency import budgets
from blumfeld.concurrency.time_slicing import unhurried
from blumfeld.coordinator.broker_pool import OtherBrokers
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.offsets import list_offsets_request
from blumfeld.rpc.errors import LinkError

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.sources import Config
    from blumfeld.env.environment import Env

_Place: TypeAlias = tuple[bytes, int]
"""A topic ID and a partition index."""
LATEST: Final = -1
EARLIEST: Final = -2


class PartitionEnds:
    """A lookup service for partition offsets. `listener` is the name of the inter-broker listener."""

    def __init__(self, env: Env, config: Config, replicas: ReplicaManager, listener: str) -> None:
        self._replicas = replicas
        self._timeout_ms = config.int("request.timeout.ms")
        self._brokers = OtherBrokers(env, replicas.membership, listener, "partition-ends")

    async def of(self, places: Iterable[_Place], *, timeout_ms: float | None = None) -> dict[_Place, int]:
        """Return the high watermark of each partition, omitting those whose leader does not respond."""
        return await self._look_up(places, LATEST, lambda partition: partition.high_watermark, timeout_ms)

    async def starts(self, places: Iterable[_Place], *, timeout_ms: float | None = None) -> dict[_Place, int]:
        """Return the log start offset of each partition, omitting those whose leader does not respond."""
        return await self._look_up(places, EARLIEST, lambda partition: partition.log_start_offset, timeout_ms)

    async def _look_up(
        self, places: Iterable[_Place], what: int, own: Callable[[Partition], int], timeout_ms: float | None
    ) -> dict[_Place, int]:
        found: dict[_Place, int] = {}
        elsewhere: dict[int, list[_Place]] = {}
        async for place in unhurried(places, budgets.END_OFFSET_PARTITIONS):
            partition = self._replicas.find(*place)
            registration = self._replicas.image.topics.partition(*place)
            if partition is not None and partition.is_leader:
                found[place] = own(partition)
            elif registration is not None and registration.leader >= 0:
                elsewhere.setdefault(registration.leader, []).append(place)
        timeout_ms = self._timeout_ms if timeout_ms is None else timeout_ms
        await asyncio.gather(*(self._ask(broker, some, what, timeout_ms, found) for broker, some in elsewhere.items()))
        return found

    async def stop(self) -> None:
        """Close the connections to other brokers."""
        self._brokers.close()

    async def _ask(
        self, broker: int, places: Sequence[_Place], what: int, timeout_ms: float, found: dict[_Place, int]
    ) -> None:
        """Request offsets from one broker in batches and add them to `offsets`. Stop at the first failed request."""
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                for first in range(0, len(places), budgets.END_OFFSET_PARTITIONS):
                    await self._ask_some(
                        broker, places[first : first + budgets.END_OFFSET_PARTITIONS], what, timeout_ms, found
                    )
        except (LinkError, ProtocolError, TimeoutError):
            return

    async def _ask_some(
        self, broker: int, places: Sequence[_Place], what: int, timeout_ms: float, found: dict[_Place, int]
    ) -> None:
        by_name: dict[str, tuple[bytes, list[int]]] = {}
        for topic_id, index in places:
            topic = self._replicas.image.topics.get_by_id(topic_id)
            if topic is not None:
                by_name.setdefault(topic.name, (topic_id, []))[1].append(index)
        request = list_offsets_request(((name, indexes) for name, (_, indexes) in by_name.items()), what)
        response = await self._brokers.ask(broker, request, timeout_ms)
        for answered in response.topics:
            topic_id = by_name[answered.name][0]
            for answer in answered.partitions:
                if not answer.error_code:
                    found[topic_id, answer.partition_index] = answer.offset
