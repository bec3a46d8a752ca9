"""Checks the files of a metadata log before they are opened, without changing them.

Opening a log truncates it at the first invalid batch. That is correct if a crash interrupted the write of the batch,
but not if the batch was damaged later. This module distinguishes the two cases by the offset in the `flushed-offset`
file: an invalid batch below that offset is damage. A power failure can leave that file stale, so an invalid batch at or
above the offset may be damage too. The caller therefore backs up the log before it truncates it.

A batch's CRC does not cover its base offset, length, leader epoch and magic byte. These fields are checked against the
neighbouring batches: offsets have no gaps, and only a control batch starts a new epoch.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT
from blumfeld.cluster.raft.io import checkpoint, marker_files
from blumfeld.cluster.raft.io.files import segment_files, snapshot_files
from blumfeld.cluster.raft.io.recovery import InconsistentLogError
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.batch import ATTRIBUTES_AT
from blumfeld.protocol.checksum import crc32c
from blumfeld.storage.segment.scan import BadBatch, scan

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk

_CONTROL = 0x20


class DamagedLogError(InconsistentLogError):
    """Raised when metadata that was already flushed to disk is damaged or missing."""


class Verified(NamedTuple):
    """The result of verifying a metadata log that can be opened."""

    start_offset: int
    """The offset at which the contiguous part of the log starts."""
    possible_damage: str | None = None
    """The location and cause of the first invalid batch, if there is one."""
    invalid_offset: int | None = None
    """The offset of the first invalid batch, if there is one. The log must be truncated to this offset."""


def verify(disk: Disk, directory: str) -> Verified:
    """Check the newest metadata snapshot and all log segments for damage.

    A gap in the log below the newest snapshot is not damage: after a power failure, an old segment that retention had
    deleted can reappear. Raises DamagedLogError, CorruptBatch or OSError.
    """
    snapshots = snapshot_files(disk, directory)
    latest = max(snapshots, default=BOOTSTRAP_SNAPSHOT)
    if snapshots:
        checkpoint.Checkpoint(disk, snapshots[latest], latest).verify()
    if checkpoint.find_fetched_snapshot(disk, directory) is not None:
        return Verified(0)  # the snapshot replaces the log
    flushed = marker_files.read(disk, directory, marker_files.FLUSHED)
    walk = _Walk(disk, flushed or marker_files.START)
    durable = max(walk.flushed.offset, latest.offset)
    start_offset = 0
    segments = segment_files(disk, directory)
    for base_offset, path in segments:
        if walk.offset < base_offset <= latest.offset:  # retention removed the segments before it
            start_offset, walk.offset, walk.epoch = base_offset, base_offset, None
        try:
            walk.read(path)
        except BadBatch as error:
            if walk.offset < durable or (flushed is None and _looks_flushed(disk, path, error.position, walk.offset)):
                raise DamagedLogError(
                    f"{path} is damaged {error}; the metadata record at offset {walk.offset} had been flushed "
                    "but is now unreadable"
                ) from error
            return Verified(start_offset, f"{path} is invalid {error}", walk.offset)
    if max(walk.offset, latest.offset) < durable:
        raise DamagedLogError(
            f"the log is damaged: it ends at offset {walk.offset}, but had been flushed up to offset {durable}"
        )
    return Verified(start_offset)


class _Walk:
    """Verifies the segments of a metadata log in order, tracking the offset and epoch expected next."""

    def __init__(self, disk: Disk, flushed: OffsetAndEpoch) -> None:
        self._disk = disk
        self.flushed = flushed
        self.offset = 0
        self.epoch: int | None = None

    def read(self, path: str) -> None:
        """Verify the CRC, offset and leader epoch of every batch in one segment. Raises BadBatch."""
        file = self._disk.open(path, read_only=True)
        try:
            for position, header, data in scan(file, 0, file.size):
                first, _, epoch, _, crc, attributes, last_delta = header[:7]
                if crc32c(data[ATTRIBUTES_AT:]) != crc:
                    raise BadBatch(position, "CRC mismatch")
                if first != self.offset:
                    raise BadBatch(position, f"found offset {first}, expected {self.offset}")
                end = first + last_delta + 1
                previous = epoch if self.epoch is None else self.epoch
                is_in_order = epoch == previous or (epoch > previous and bool(attributes & _CONTROL))
                if epoch < 0 or not is_in_order or (end == self.flushed.offset and epoch != self.flushed.epoch):
                    raise BadBatch(position, f"unexpected leader epoch {epoch}")
                self.offset, self.epoch = end, epoch
        finally:
            file.close()


def _looks_flushed(disk: Disk, path: str, position: int, offset: int) -> bool:
    """Guess whether an invalid batch is corrupted data rather than an interrupted write.

    Only a log without a `flushed-offset` file needs the guess. It comes from an earlier release or from Apache Kafka.
    """
    from blumfeld.cluster.raft.io.salvage import is_interrupted_write

    return not is_interrupted_write(disk.read_file(path), position, offset)
