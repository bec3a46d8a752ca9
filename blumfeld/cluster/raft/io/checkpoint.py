"""Snapshot files in Kafka's checkpoint format (KIP-630), named `<end offset>-<epoch>.checkpoint`.

A file has a header control batch (with KRaftVersion and Voters if kraft.version is 1), data batches and a footer
control batch. Offsets start at 0, and all batches have the snapshot's epoch.

A file is written as `.checkpoint.part`, synced and renamed, so a file without that suffix is complete. A snapshot from
the leader is first renamed to `.checkpoint.fetched`, which means that it is complete but the log has yet to be reset to
its end offset.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.raft.io.batches import RECORD_VERSION, voter_controls, voters_in
from blumfeld.cluster.raft.io.recovery import SnapshotInfo
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.env import paths
from blumfeld.protocol.batch import PREFIX_SIZE, CorruptBatch, RecordBatch
from blumfeld.protocol.messages.control_records import SnapshotFooterRecord, SnapshotHeaderRecord
from blumfeld.protocol.records import (
    ControlType,
    Record,
    build_batch,
    control_batch,
    read_control_records,
    read_records,
)

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.voters import VoterSet
    from blumfeld.env.disk import Disk, File

SUFFIX = ".checkpoint"
PARTIAL = ".part"
FETCHED = ".fetched"
BOOTSTRAP_FILE = "bootstrap.checkpoint"
"""The file with the records that the first controller of a new cluster writes to the metadata log."""
_NAME = re.compile(r"(\d{20})-(\d{10})\.checkpoint(\.part|\.deleted)?")
_MAX_BATCH_RECORDS = 1024
_MAX_BATCH_BYTES = 1 << 20


def file_name(id_: OffsetAndEpoch) -> str:
    """Return the file name of a complete snapshot."""
    return f"{id_.offset:020d}-{id_.epoch:010d}{SUFFIX}"


def parse_name(name: str) -> tuple[OffsetAndEpoch, bool] | None:
    """Parse a checkpoint file name into its snapshot id and whether the snapshot is complete.

    Return None if the name is not that of a checkpoint file.
    """
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    return OffsetAndEpoch(int(match[1]), int(match[2])), match[3] is None


class SnapshotContents(NamedTuple):
    """The data that is written to a snapshot."""

    voters: VoterSet
    kraft_version: int
    last_contained_log_timestamp: int
    records: Iterable[bytes]


def write(
    disk: Disk, directory: str, id_: OffsetAndEpoch, contents: SnapshotContents, *, now_ms: int, name: str | None = None
) -> None:
    """Write a snapshot durably. This blocks, so call it in a thread. `name` overrides the default file name."""
    path = paths.join(directory, name or file_name(id_))
    try:
        file = disk.open(path + PARTIAL, create=True)
        try:
            file.truncate(0)
            for batch in _batches(id_, contents, now_ms):
                file.append(batch)
            file.sync()
        finally:
            file.close()
        disk.rename(path + PARTIAL, path)
    except Exception:
        with suppress(OSError):  # remove the partial file, because the disk may be full
            disk.remove(path + PARTIAL)
        raise
    disk.sync_directory(directory)


def _batches(id_: OffsetAndEpoch, contents: SnapshotContents, now_ms: int) -> Iterator[bytes]:
    header = SnapshotHeaderRecord(
        version=RECORD_VERSION, last_contained_log_timestamp=contents.last_contained_log_timestamp
    )
    controls = [(ControlType.SNAPSHOT_HEADER, header.encode(RECORD_VERSION))]
    if contents.kraft_version > 0:
        controls += voter_controls(contents.voters, contents.kraft_version)
    yield control_batch(controls, base_offset=0, timestamp=now_ms, leader_epoch=id_.epoch)
    offset = len(controls)
    pending: list[Record] = []
    size = 0
    for value in contents.records:
        pending.append(Record(offset, now_ms, None, value))
        offset += 1
        size += len(value)
        if len(pending) == _MAX_BATCH_RECORDS or size >= _MAX_BATCH_BYTES:
            yield build_batch(pending, base_offset=pending[0].offset, leader_epoch=id_.epoch)
            pending, size = [], 0
    if pending:
        yield build_batch(pending, base_offset=pending[0].offset, leader_epoch=id_.epoch)
    footer = SnapshotFooterRecord(version=RECORD_VERSION).encode(RECORD_VERSION)
    yield control_batch(
        [(ControlType.SNAPSHOT_FOOTER, footer)], base_offset=offset, timestamp=now_ms, leader_epoch=id_.epoch
    )


class Checkpoint:
    """A reader for a snapshot file. It implements `listener.Snapshot`."""

    def __init__(self, disk: Disk, path: str, id_: OffsetAndEpoch) -> None:
        """Open a snapshot file and read its header.

        Raises CorruptBatch if the header is missing or invalid, and OSError if the file cannot be read.
        """
        self._disk = disk
        self._path = path
        self._id = id_
        first = next(self._raw_batches(), None)
        if first is None or not first.is_control:
            raise CorruptBatch(f"{path} does not begin with a control batch")
        record, kind = read_control_records(first)[0]
        if kind is not ControlType.SNAPSHOT_HEADER:
            raise CorruptBatch(f"{path} does not begin with a snapshot header")
        header = SnapshotHeaderRecord.decode(record.value or b"", RECORD_VERSION)
        self._timestamp = header.last_contained_log_timestamp
        voters, kraft_version = voters_in(first)
        self.info = SnapshotInfo(voters, kraft_version or 0)

    @property
    def id(self) -> OffsetAndEpoch:
        return self._id

    @property
    def last_contained_log_timestamp(self) -> int:
        return self._timestamp

    def batches(self) -> Iterator[Sequence[bytes]]:
        """Yield the record values of each data batch. Raises CorruptBatch for an invalid batch or a missing footer."""
        complete = False
        for batch in self._raw_batches():
            if batch.is_control:
                complete = any(kind is ControlType.SNAPSHOT_FOOTER for _, kind in read_control_records(batch))
            else:
                yield [record.value or b"" for record in read_records(batch)]
        if not complete:
            raise CorruptBatch(f"{self._path} has no footer")

    def verify(self) -> None:
        """Read the whole snapshot, and raise CorruptBatch if it is damaged."""
        for _ in self.batches():
            pass

    def _raw_batches(self) -> Iterator[RecordBatch]:
        file = self._disk.open(self._path, read_only=True)
        try:
            position = 0
            while position < file.size:
                batch = RecordBatch(_read_batch(file, position))
                if not batch.is_valid_crc():
                    raise CorruptBatch(f"{self._path}: {batch!r} has an invalid CRC")
                yield batch
                position += batch.length
        finally:
            file.close()


def _read_batch(file: File, position: int) -> bytes:
    prefix = bytes(file.read_at(position, PREFIX_SIZE))
    length = int.from_bytes(prefix[8:12], "big", signed=True) + PREFIX_SIZE if len(prefix) == PREFIX_SIZE else 0
    if not PREFIX_SIZE < length <= file.size - position:
        raise CorruptBatch(f"{file.path}: incomplete batch at byte {position}")
    return bytes(file.read_at(position, length))


def scan_snapshots(disk: Disk, directory: str) -> dict[OffsetAndEpoch, SnapshotInfo]:
    """Return the complete snapshots in `directory`.

    Snapshot files that are partial or marked for deletion are removed.

    Only the latest snapshot and the bootstrap checkpoint are opened; the voter sets of the others are reported as None.
    Raises CorruptBatch or OSError.
    """
    found: dict[OffsetAndEpoch, SnapshotInfo] = {}
    for name in disk.list(directory):
        parsed = parse_name(name)
        if parsed is not None and parsed[1]:
            found[parsed[0]] = SnapshotInfo(None, 0)
        elif parsed is not None:
            disk.remove(paths.join(directory, name))
    for id_ in {OffsetAndEpoch(0, 0), max(found, default=OffsetAndEpoch(0, 0))} & found.keys():
        found[id_] = Checkpoint(disk, paths.join(directory, file_name(id_)), id_).info
    return found


def find_fetched_snapshot(disk: Disk, directory: str) -> OffsetAndEpoch | None:
    """Return the id of a fetched snapshot whose installation was interrupted, or None if there is none."""
    fetched = [parse_name(n.removesuffix(FETCHED)) for n in disk.list(directory) if n.endswith(FETCHED)]
    return max((parsed[0] for parsed in fetched if parsed is not None), default=None)
