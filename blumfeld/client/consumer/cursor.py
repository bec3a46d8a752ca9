"""Read a topic repeatedly, each time from where the previous read ended."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.position import LogChanged

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from blumfeld.client.cluster import ClusterClient


class _Logs(NamedTuple):
    """The identity of a topic's logs. If it changes, records that were read earlier may no longer exist."""

    topic_id: bytes
    leader_epochs: dict[int, int]
    start_offsets: dict[int, int]


class Cursor:
    """A position in each partition of a topic.

    The cursor starts again if the topic is recreated, its records are deleted, or a new leader may have truncated a
    log. It cannot notice compaction.

    Args:
        partition: The partition to read, or None for all.
        offset: The offset to start from in each partition, or None for the earliest.
        first_offsets: Returns, for a topic ID, the offset in each partition below which records are skipped.
        consumer: A consumer to read with instead of a new one. Its own isolation level applies.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        topic: str,
        partition: int | None = None,
        offset: int | None = None,
        *,
        read_committed: bool,
        first_offsets: Callable[[bytes], Mapping[int, int]] = lambda topic_id: {},
        consumer: Consumer | None = None,
    ) -> None:
        self._first_offsets = first_offsets
        self._cluster = cluster
        self._consumer = consumer or Consumer(cluster, read_committed=read_committed)
        self._topic = topic
        self._partitions = None if partition is None else [partition]
        self._offset = offset
        self._logs: _Logs | None = None
        self._positions: dict[int, int] = {}

    def rewind(self) -> None:
        """Make the next read start again."""
        self._logs = None

    async def read(self) -> tuple[list[Consumed], bool]:
        """Read up to the current end. Return the records, and whether the read started at the beginning."""
        previous, self._logs = self._logs, None  # a read that fails leaves the positions undefined
        logs, ends = await self._cluster.retry(self._describe)
        if is_complete := logs != previous:
            starts = logs.start_offsets
            self._positions = dict(starts) if self._offset is None else dict.fromkeys(starts, self._offset)
            for partition, first in self._first_offsets(logs.topic_id).items():
                if 0 <= self._positions.get(partition, -1) < first:
                    self._positions[partition] = first
        try:
            records = [record async for record in self._consumer.records(self._topic, self._positions, stop_at=ends)]
        except LogChanged:
            return await self.read()
        self._logs = logs
        return records, is_complete

    async def _describe(self) -> tuple[_Logs, dict[int, int]]:
        metadata = await self._cluster.topic(self._topic, leading=self._partitions)
        starts = await self._consumer.offsets_now(metadata, self._partitions, EARLIEST)
        ends = await self._consumer.offsets_now(metadata, self._partitions, LATEST)
        epochs = {partition.partition_index: partition.leader_epoch for partition in metadata.partitions}
        return _Logs(metadata.topic_id, epochs, starts), ends
