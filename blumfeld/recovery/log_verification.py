"""Consistency checks for `blumfeld dump-log --verify`.

Each file is checked by itself and against the other files of its directory. Every batch is decoded and nothing is
modified. Files that are merely left over, for example from a deletion, are not reported as problems.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from blumfeld.env import paths
from blumfeld.env.disk import RealDisk
from blumfeld.protocol.batch import CorruptBatch, RecordBatch
from blumfeld.protocol.primitives import uuid_from_text
from blumfeld.protocol.records import ControlType, control_type, read_records
from blumfeld.recovery.log_files import (
    Item,
    NotALogFileError,
    UnreadableFileError,
    base_offset_of,
    read,
    suffix_of,
)
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.log import max_timestamps
from blumfeld.storage.log.log_config import LogConfig
from blumfeld.storage.producer_state.state_manager import ProducerStates, replay
from blumfeld.storage.segment.scan import BadBatch, scan

_LOG_SUFFIX, _SNAPSHOT_SUFFIX = ".log", ".checkpoint"
_SEGMENT_SUFFIXES = (_LOG_SUFFIX, ".index", ".timeindex", ".txnindex")
_BOOTSTRAP_FILE = "bootstrap.checkpoint"
"""The batches that formatting writes, which belong to no log."""
_LEFTOVER_SUFFIXES = (".deleted", ".cleaned", ".part")
"""Suffixes of files left by an interrupted deletion, compaction or snapshot. The next start removes these files."""
_DEFAULTS = LogConfig()


class Problem(NamedTuple):
    """A problem that `dump-log --verify` found: the path of the file and a description."""

    path: str
    what: str


class SegmentSummary:
    """The offsets, timestamps, epochs and aborted transactions found in one log segment.

    Verification compares them with the indexes and checkpoint files.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self.base_offset = base_offset_of(path)
        self.end_offset = self.base_offset
        self.last_offset_by_position: dict[int, int] = {}
        """The last offset of each batch, by file position."""
        self.max_timestamp_by_offset: dict[int, int] = {}
        """The largest timestamp up to and including each batch, by the batch's last offset."""
        self.epochs: list[tuple[int, int]] = []
        """The (leader epoch, base offset) of the first batch of each leader epoch."""
        self.aborted: list[tuple[int, int, int]] = []
        self.abort_markers: set[tuple[int, int]] = set()
        """The (producer ID, offset) of each abort marker."""
        self.has_gaps = False
        """Whether the segment has offset gaps, as it does after compaction."""
        self.is_complete = False
        """Whether the segment could be read to its end."""


ProgressCallback = Callable[[int], object]
"""A progress callback, called with the size of each batch that was read."""


def verify(targets: Sequence[str], on_read: ProgressCallback) -> Iterator[Problem]:
    """Yield the problems in the given files and directories. Directories are verified recursively."""
    disk = RealDisk()
    for path in targets:
        if disk.is_directory(path):
            yield from _verify_directory(disk, path, on_read)
        elif suffix_of(path) == _LOG_SUFFIX:
            yield from _verify_segment(SegmentSummary(path), ProducerStates(), on_read)
        else:
            yield from _verify_file(path)


def data_bytes(targets: Sequence[str]) -> int:
    """Return the total size of the log segments that `verify` would read."""
    disk = RealDisk()
    total = 0
    for path in targets:
        if disk.is_directory(path):
            total += data_bytes(
                [paths.join(path, name) for name in disk.list(path) if not name.endswith(_LEFTOVER_SUFFIXES)]
            )
        elif suffix_of(path) == _LOG_SUFFIX:
            total += disk.size(path)
    return total


def without_records(targets: Sequence[str]) -> list[str]:
    """Return the targets to warn about after `verify` found no problem, because it read no records in them.

    A pattern such as `data/*` or `orders-0/*` also matches empty partitions and indexes. So if any target has
    records, only directories without a segment are returned.
    """
    disk = RealDisk()
    files = {target: list(_verified_files(disk, target)) for target in targets}
    unread = [target for target in files if not any(map(_has_batch, files[target]))]
    if len(unread) < len(files):
        return [path for path in unread if disk.is_directory(path) and _LOG_SUFFIX not in map(suffix_of, files[path])]
    # A file such as meta.properties never has records, and was verified completely.
    return [
        path for path in unread if disk.is_directory(path) or suffix_of(path) in _SEGMENT_SUFFIXES or not files[path]
    ]


def _verified_files(disk: RealDisk, path: str) -> Iterator[str]:
    """Yield the files at or below a path that `verify` opens."""
    if disk.is_directory(path):
        for name in disk.list(path):
            child = paths.join(path, name)
            if disk.is_directory(child) or not name.endswith(_LEFTOVER_SUFFIXES):
                yield from _verified_files(disk, child)
    elif suffix_of(path) == _LOG_SUFFIX or not path.endswith(_LEFTOVER_SUFFIXES):
        yield path


def _has_batch(path: str) -> bool:
    """Return whether a file starts with a batch of a log. A copied segment can have any name."""
    try:
        first = next(read(path), None)
    except (UnreadableFileError, OSError):  # another kind of file, or one that a running broker has deleted
        return False
    return first is not None and first["kind"] == "batch" and paths.name(path) != _BOOTSTRAP_FILE


def _verify_file(path: str) -> Iterator[Problem]:
    if path.endswith(_LEFTOVER_SUFFIXES):
        return
    is_snapshot = suffix_of(path) == _SNAPSHOT_SUFFIX
    try:
        entries = list(read(path, records=is_snapshot))
    except (UnreadableFileError, OSError) as error:
        yield Problem(path, str(error).removeprefix(f"{path}: "))
        return
    for item in entries:
        if item["kind"] == "batch" and not item["valid"]:
            yield Problem(path, f"batch {item['base_offset']} at byte {item['position']}: CRC mismatch")
    if is_snapshot:
        yield from _verify_metadata_snapshot(path, entries)
    if suffix_of(path) == checkpoint.META_PROPERTIES:
        yield from _verify_meta_properties(path)
    for first, second in pairwise(entries):
        if first["kind"] in ("index entry", "time entry") and not _is_ascending(first, second):
            yield Problem(path, f"entries are not in ascending order: {_format_entry(first)}, {_format_entry(second)}")
    for item in entries:
        if item["kind"] == "damage":
            yield Problem(path, f"at byte {item['position']}: {item['reason']}")


def _verify_metadata_snapshot(path: str, entries: list[Item]) -> Iterator[Problem]:
    """Yield a problem for a missing header or footer in a metadata snapshot."""
    descriptions = [item.get("means", "") for item in entries if item["kind"] == "record"]
    if not descriptions or not descriptions[0].startswith(ControlType.SNAPSHOT_HEADER.name):
        yield Problem(path, "the snapshot does not start with a header record")
    if not descriptions or not descriptions[-1].startswith(ControlType.SNAPSHOT_FOOTER.name):
        yield Problem(path, "the snapshot does not end with a footer record")


def _verify_meta_properties(path: str) -> Iterator[Problem]:
    values = checkpoint.decode_properties(RealDisk().read_file(path))
    node_id = values.get("node.id", values.get("broker.id", ""))
    if not node_id.isdigit():
        yield Problem(path, f"node.id {node_id!r} is not a valid node ID")
    try:
        uuid_from_text(values.get("directory.id", ""))
    except ValueError as error:
        if "directory.id" in values:
            yield Problem(path, f"directory.id {values['directory.id']!r} is not a valid UUID: {error}")


def _is_ascending(first: Item, second: Item) -> bool:
    if first["kind"] == "index entry":
        return bool(first["offset"] < second["offset"] and first["position"] < second["position"])
    return bool(first["timestamp"] < second["timestamp"] and first["offset"] <= second["offset"])


def _format_entry(item: Item) -> str:
    return ", ".join(f"{name} {value}" for name, value in item.items() if name != "kind")


def _verify_directory(
    disk: RealDisk, directory: str, on_read: ProgressCallback
) -> Generator[Problem, None, int | None]:
    """Yield the problems in a directory tree.

    The generator returns the directory's log end offset, or None if the directory has no log.
    """
    names = disk.list(directory)
    ends: dict[str, int] = {}
    data = sorted(name for name in names if name.endswith(_LOG_SUFFIX) and name[:20].isdigit())
    for name in names:
        path = paths.join(directory, name)
        if disk.is_directory(path):
            end = yield from _verify_directory(disk, path, on_read)
            if end is not None:
                ends[name] = end
        elif name not in data and not name.endswith(_LEFTOVER_SUFFIXES):
            try:
                next(read(path), None)
            except NotALogFileError:
                continue
            except UnreadableFileError as error:
                yield Problem(path, str(error).removeprefix(f"{path}: "))
                continue
            yield from _verify_file(path)
    yield from _verify_checkpoints(disk, directory, ends)
    if not data:
        return None
    states = ProducerStates(base_offset_of(data[0]))
    segments: list[SegmentSummary] = []
    for name in data:
        segment = SegmentSummary(paths.join(directory, name))
        if segments and segment.base_offset < segments[-1].end_offset:
            yield Problem(
                segment.path,
                f"the segment starts below offset {segments[-1].end_offset}, so it overlaps an earlier segment "
                f"(the first segment is {data[0]})",
            )
        segments.append(segment)
        yield from _verify_snapshot(disk, directory, segment.base_offset, states, complete=segments[0].base_offset == 0)
        yield from _verify_segment(segment, states, on_read)
        yield from _verify_indexes(disk, segment)
    complete = segments[0].base_offset == 0
    yield from _verify_snapshot(disk, directory, segments[-1].end_offset, states, complete=complete)
    yield from _verify_epochs(disk, directory, segments)
    yield from _verify_gaps(disk, directory, segments)
    return segments[-1].end_offset


def _verify_gaps(disk: RealDisk, directory: str, segments: list[SegmentSummary]) -> Iterator[Problem]:
    """Yield a problem for each offset gap between consecutive segments, unless the log was compacted."""
    name = paths.name(directory)
    compacted = _items(disk, paths.join(paths.parent(directory), checkpoint.CLEANER_OFFSETS))
    if any(segment.has_gaps for segment in segments):
        return
    if any(f"{item['topic']}-{item['partition']}" == name for item in compacted):
        return
    for before, after in pairwise(segments):
        if before.is_complete and before.end_offset < after.base_offset:
            missing = f"offsets {before.end_offset} to {after.base_offset - 1}"
            yield Problem(
                after.path, f"{missing} are missing before this segment; a segment file may have been deleted"
            )


def _verify_checkpoints(disk: RealDisk, directory: str, ends: dict[str, int]) -> Iterator[Problem]:
    """Yield a problem for each checkpointed offset that is beyond the end offset of its partition."""
    for name, action in (
        (checkpoint.RECOVERY_POINTS, "was flushed"),
        (checkpoint.LOG_START_OFFSETS, "was deleted"),
        (checkpoint.CLEANER_OFFSETS, "was compacted"),
    ):
        path = paths.join(directory, name)
        for item in _items(disk, path):
            log = f"{item['topic']}-{item['partition']}"
            if ends.get(log, item["offset"]) < item["offset"]:
                yield Problem(
                    path,
                    f"{log} {action} up to {item['offset']}, but ends at {ends[log]}: the checkpointed offset is "
                    "beyond the log end offset",
                )


def _verify_segment(segment: SegmentSummary, states: ProducerStates, on_read: ProgressCallback) -> Iterator[Problem]:
    """Yield the problems in the batches of a log segment, and fill in `segment` while reading them."""
    file = RealDisk().open(segment.path, read_only=True)
    largest = -1
    try:
        for position, _, data in scan(file, 0, file.size):
            batch = RecordBatch(data)
            for problem in _batch_problems(batch, segment):
                yield Problem(segment.path, f"batch {batch.base_offset} at byte {position}: {problem}")
            on_read(len(data))
            segment.has_gaps = segment.has_gaps or batch.base_offset > segment.end_offset
            segment.end_offset = batch.next_offset
            largest = max(largest, max_timestamps.of_batch(batch, _DEFAULTS))
            segment.last_offset_by_position[position] = batch.last_offset
            segment.max_timestamp_by_offset[batch.last_offset] = largest
            if not segment.epochs or batch.leader_epoch > segment.epochs[-1][0]:
                segment.epochs.append((batch.leader_epoch, batch.base_offset))
            if batch.is_control and batch.record_count and control_type(batch) is ControlType.ABORT:
                segment.abort_markers.add((batch.producer_id, batch.last_offset))
            completed = replay(states, batch)
            if completed is not None and completed[0].aborted:
                transaction = completed[0]
                segment.aborted.append((transaction.producer_id, transaction.first_offset, transaction.last_offset))
        segment.is_complete = True
    except BadBatch as error:
        yield Problem(segment.path, f"at byte {error.position}: {error.reason}")
    except CorruptBatch as error:
        yield Problem(segment.path, str(error))
    finally:
        file.close()


def _batch_problems(batch: RecordBatch, segment: SegmentSummary) -> Iterator[str]:
    if not batch.is_valid_crc():
        yield "CRC mismatch"
        return
    if batch.base_offset < segment.end_offset:
        yield f"the base offset must be at least {segment.end_offset}"
    if segment.epochs and batch.leader_epoch < segment.epochs[-1][0]:
        yield (
            f"leader epoch {batch.leader_epoch} is lower than leader epoch {segment.epochs[-1][0]} of an earlier batch"
        )
    try:
        records = list(read_records(batch))
    except CorruptBatch as error:
        yield str(error)
        return
    offsets = [record.offset for record in records]
    if offsets != sorted(set(offsets)) or (
        offsets and not batch.base_offset <= offsets[0] <= offsets[-1] <= batch.last_offset
    ):
        yield f"record offsets {offsets[:1]}…{offsets[-1:]} are out of order or outside the batch's offset range"
    if records and batch.max_timestamp != max(record.timestamp for record in records):
        yield f"the header's max timestamp {batch.max_timestamp} differs from the largest timestamp of the records"


def _verify_indexes(disk: RealDisk, segment: SegmentSummary) -> Iterator[Problem]:
    stem = segment.path.removesuffix(_LOG_SUFFIX)
    for item in _items(disk, stem + ".index"):
        if segment.last_offset_by_position.get(item["position"]) != item["offset"]:
            yield Problem(
                stem + ".index",
                f"invalid index entry for byte {item['position']}: no batch that ends at offset {item['offset']} "
                "starts at that byte",
            )
    for item in _items(disk, stem + ".timeindex"):
        if segment.max_timestamp_by_offset.get(item["offset"]) != item["timestamp"]:
            yield Problem(
                stem + ".timeindex",
                f"invalid entry: {item['timestamp']} is not the largest timestamp up to offset {item['offset']}",
            )
    yield from _verify_aborted(disk, segment, stem + ".txnindex")


def _verify_aborted(disk: RealDisk, segment: SegmentSummary, path: str) -> Iterator[Problem]:
    """Yield the mismatches between a segment's aborted transactions and its transaction index.

    The first offset in an index entry may be lower than the transaction's first offset in the log. This is not a
    mismatch, because compaction can remove the transaction's earlier batches.
    """
    listed = {(item["producer_id"], item["last_offset"]): item["first_offset"] for item in _items(disk, path)}
    for producer_id, first, last in segment.aborted:
        if listed.get((producer_id, last), last) > first:
            yield Problem(
                path,
                f"producer {producer_id}: offsets {first} to {last} were aborted, but are not listed in this index",
            )
    for (producer_id, last), first in sorted(listed.items()):
        if (producer_id, last) not in segment.abort_markers:
            yield Problem(
                path,
                f"producer {producer_id}: no marker at {last} aborts offsets {first} to {last}, but this transaction "
                "index lists those offsets as aborted",
            )


def _items(disk: RealDisk, path: str) -> list[Item]:
    try:
        return list(read(path)) if disk.exists(path) else []
    except UnreadableFileError:
        return []  # already reported


def _verify_snapshot(
    disk: RealDisk, directory: str, offset: int, states: ProducerStates, *, complete: bool
) -> Iterator[Problem]:
    """Yield the mismatches between a producer state snapshot and the state replayed from the log."""
    path = paths.join(directory, f"{offset:020}.snapshot")
    for item in _items(disk, path):
        producer_id, sequence, last = item["producer_id"], item["last_sequence"], item["last_offset"]
        producer = states.by_id.get(producer_id)
        if last >= offset:
            yield Problem(
                path, f"producer {producer_id} has last offset {last}, which is not below the snapshot offset {offset}"
            )
        elif producer is not None and complete and last >= 0:
            later = producer.last_offset > last
            if later or (producer.last_offset == last and producer.last_sequence != sequence):
                yield Problem(
                    path,
                    f"producer {producer_id} wrote sequence {producer.last_sequence} at offset {producer.last_offset}, "
                    f"but the snapshot has sequence {sequence} at offset {last}",
                )


def _verify_epochs(disk: RealDisk, directory: str, segments: list[SegmentSummary]) -> Iterator[Problem]:
    path = paths.join(directory, "leader-epoch-checkpoint")
    entries = {item["epoch"]: item["start_offset"] for item in _items(disk, path)}
    if not entries:
        return
    ends = [*list(entries.values())[1:], None]
    for segment in segments:
        for epoch, offset in segment.epochs:
            if epoch not in entries:
                # epochs below the first entry belong to deleted records
                if epoch < max(entries) and offset >= min(entries.values()):
                    yield Problem(
                        path, f"leader epoch {epoch} of the batch at offset {offset} is not listed in this checkpoint"
                    )
                continue
            end = ends[list(entries).index(epoch)]
            if end is not None and offset >= end:
                yield Problem(
                    path,
                    f"leader epoch {epoch} has a batch at offset {offset}, but this checkpoint starts the next epoch "
                    f"at offset {end}",
                )
