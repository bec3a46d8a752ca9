"""The snapshot generator, which writes the metadata image to a snapshot when one is due.

Every node with a copy of the metadata log has a generator. It is a Raft listener and must be registered after the
loader. The Raft driver writes the file and then cleans the log.

Invariants:
- A snapshot ends at the end of a committed batch and outside any metadata transaction.
- At most one snapshot is written at a time.
- The generator checks whether a snapshot is due only when records are committed.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Iterable, Sequence
from typing import TYPE_CHECKING, Protocol

from blumfeld.cluster.metadata.versions import encode_record
from blumfeld.cluster.raft.listener import OffsetAndEpoch

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.metadata.loader import MetadataLoader
    from blumfeld.cluster.raft.listener import CommittedBatch, LeaderAndEpoch, Snapshot

_log = logging.getLogger("blumfeld.cluster.snapshots")


class SnapshotWriter(Protocol):
    """The part of `RaftDriver` that the snapshot generator uses."""

    @property
    def snapshot_due(self) -> bool: ...

    def write_snapshot(
        self, snapshot_id: OffsetAndEpoch, last_contained_log_timestamp: int, records: Iterable[bytes]
    ) -> Awaitable[bool]: ...


class SnapshotGenerator:
    """A Raft listener that writes metadata snapshots when they are due.

    Args:
        writer: the Raft driver, which writes the file.
        loader: provides the committed metadata image.
    """

    def __init__(self, writer: SnapshotWriter, loader: MetadataLoader) -> None:
        self._writer = writer
        self._loader = loader
        self._write_task: asyncio.Task[None] | None = None

    def on_commit(self, batches: Sequence[CommittedBatch]) -> None:
        """Start writing a snapshot if one is due."""
        if not batches or self._write_task is not None or self._loader.in_transaction or not self._writer.snapshot_due:
            return
        image = self._loader.image
        if image.offset == batches[-1].last_offset:
            self._write_task = asyncio.get_running_loop().create_task(self._write(image, batches[-1].timestamp_ms))

    def on_load_snapshot(self, snapshot: Snapshot) -> None:
        """Ignore a loaded snapshot, which is already on disk."""
        del snapshot

    def on_leader_change(self, leader: LeaderAndEpoch) -> None:
        """Ignore the leader change, because every node writes its own snapshots."""
        del leader

    async def stop(self) -> None:
        """Wait for the snapshot in progress, if there is one."""
        if self._write_task is not None:
            await self._write_task

    async def _write(self, image: MetadataImage, timestamp_ms: int) -> None:
        version = image.features.metadata_version
        snapshot_id = OffsetAndEpoch(image.offset + 1, image.epoch)
        try:
            await self._writer.write_snapshot(
                snapshot_id, timestamp_ms, (encode_record(record, version) for record in image.to_records())
            )
        except OSError as error:
            _log.warning("Could not write a metadata snapshot at offset %d: %s", snapshot_id.offset, error)
        finally:
            self._write_task = None
