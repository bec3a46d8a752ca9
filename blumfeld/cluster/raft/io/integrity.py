"""Checks the files of a metadata log before they are opened, without changing them.

Opening a log truncates it at the first invalid batch. That is correct if a crash interrupted the write of the batch,
but not if the batch was damaged later. This module distinguishes the two cases by the offset in the `flushed-offset`
file: an invalid batch below that offset is damage. A power failure can leave that file stale, so an invalid batch at or
above the offset may be damage too. The caller therefore backs up the log before it truncates it.

A batch's CRC does not cover its base offset, length, leader epoch and magic byte. These fields are checked against the
neighbouring batches: offsets have no gaps, and only a control batch starts a new epoch.

An idle quorum retains a million no-op batches, which only a lagging replica will read. Of a segment that the newest
snapshot covers, the startup therefore checks only the tail. The rest is checked before it is first sent to a replica.
"""

from __future__ import annotations

from contextlib import closing, suppress
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT
from blumfeld.cluster.raft.io import checkpoint, marker_files
from blumfeld.cluster.raft.io.files import segment_files, snapshot_files
from blumfeld.cluster.raft.io.recovery import InconsistentLogError
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.batch import ATTRIBUTES_AT, BASE_OFFSET, CONTROL_FLAG, LAST_OFFSET_DELTA, LEADER_EPOCH
from blumfeld.protocol.checksum import crc32c
from blumfeld.storage.segment.log_segment import INDEX_SUFFIX, LOG_SUFFIX
from blumfeld.storage.segment.scan import BadBatch, scan, scan_checked

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk


class DamagedLogError(InconsistentLogError):
    """Raised when metadata that was already flushed to disk is damaged or missing."""


class DeferredSegment(NamedTuple):
    """A segment of which only the tail was checked. `epoch` is the epoch of the batch before the segment."""

    path: str
    offsets: range
    epoch: int

    def verify(self, disk: Disk) -> None:
        """Check all batches of the segment. Raises BadBatch or OSError."""
        walk = _Walk(disk, marker_files.START)
        walk.offset, walk.epoch = self.offsets.start, self.epoch
        walk.read(self.path)


class Verified(NamedTuple):
    """The result of verifying a metadata log that can be opened."""

    start_offset: int
    """The offset at which the contiguous part of the log starts."""
    possible_damage: str | None = None
    """The location and cause of the first invalid batch, if there is one."""
    invalid_offset: int | None = None
    """The offset of the first invalid batch, if there is one. The log must be truncated to this offset."""
    deferred: tuple[DeferredSegment, ...] = ()


def verify(disk: Disk, directory: str) -> Verified:
    """Check the newest metadata snapshot and the log segments for damage.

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
    for index, (base_offset, path) in enumerate(segments):
        if walk.offset < base_offset <= latest.offset:  # retention removed the segments before it
            start_offset, walk.offset, walk.epoch = base_offset, base_offset, None
        end_offset = segments[index + 1][0] if index + 1 < len(segments) else None
        if end_offset is not None and end_offset <= latest.offset and walk.defer(path, range(base_offset, end_offset)):
            continue
        try:
            walk.read(path)
        except BadBatch as error:
            if walk.offset < durable or (flushed is None and _looks_flushed(disk, path, error.position, walk.offset)):
                raise DamagedLogError(
                    f"{path} is damaged {error}; the metadata record at offset {walk.offset} had been flushed "
                    "but is now unreadable"
                ) from error
            return Verified(start_offset, f"{path} is invalid {error}", walk.offset, tuple(walk.deferred))
    if max(walk.offset, latest.offset) < durable:
        raise DamagedLogError(
            f"the log is damaged: it ends at offset {walk.offset}, but had been flushed up to offset {durable}"
        )
    return Verified(start_offset, deferred=tuple(walk.deferred))


class _Walk:
    """Verifies the segments of a metadata log in order, tracking the offset and epoch expected next."""

    def __init__(self, disk: Disk, flushed: OffsetAndEpoch) -> None:
        self._disk = disk
        self.flushed = flushed
        self.offset = 0
        self.epoch: int | None = None
        self.deferred: list[DeferredSegment] = []

    def defer(self, path: str, offsets: range) -> bool:
        """Skip a segment if its tail shows that it holds exactly `offsets`, and return whether it was skipped.

        The segments in which the log and its last epoch begin are not skipped, because `history.py` reads from them.
        """
        if self.epoch is None or self.offset != offsets.start or (tail := _read_tail(self._disk, path)) is None:
            return False
        if tail.offset != offsets.stop or tail.epoch < self.epoch or self.epoch < self.flushed.epoch <= tail.epoch:
            return False
        self.deferred.append(DeferredSegment(path, offsets, self.epoch))
        self.offset, self.epoch = tail
        return True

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
                is_in_order = epoch == previous or (epoch > previous and bool(attributes & CONTROL_FLAG))
                if epoch < 0 or not is_in_order or (end == self.flushed.offset and epoch != self.flushed.epoch):
                    raise BadBatch(position, f"unexpected leader epoch {epoch}")
                self.offset, self.epoch = end, epoch
        finally:
            file.close()


def _read_tail(disk: Disk, path: str) -> OffsetAndEpoch | None:
    """Return a segment's end, as read from its last index entry on, or None if the index or the tail is unusable."""
    with suppress(FileNotFoundError, BadBatch):
        if position := int.from_bytes(disk.read_file(path.removesuffix(LOG_SUFFIX) + INDEX_SUFFIX)[-4:], "big"):
            with closing(disk.open(path, read_only=True)) as file:
                if headers := [header for _, header, _ in scan_checked(file, position, file.size)]:
                    last = headers[-1]
                    return OffsetAndEpoch(last[BASE_OFFSET] + last[LAST_OFFSET_DELTA] + 1, last[LEADER_EPOCH])
    return None


def _looks_flushed(disk: Disk, path: str, position: int, offset: int) -> bool:
    """Guess whether an invalid batch is corrupted data rather than an interrupted write.

    Only a log without a `flushed-offset` file needs the guess. It comes from an earlier release or from Apache Kafka.
    """
    from blumfeld.cluster.raft.io.salvage import is_interrupted_write

    return not is_interrupted_write(disk.read_file(path), position, offset)
