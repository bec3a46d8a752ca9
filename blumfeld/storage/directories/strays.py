"""Stray logs: partition directories that are kept on disk but not served.

A log becomes a stray when the broker cannot use it but cannot be sure that its records are safe to delete. Its
directory is renamed to `topic-N.<unique>-stray`, as in Apache Kafka. Records that are cut off the end of a log, but may
have been acknowledged, are also saved in a `-stray` directory.

Invariant: the broker never changes or deletes a stray log, except to remove the `.deleted` files that were already
scheduled for deletion before the rename.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.storage.directories.checkpoint import (
    PARTITION_METADATA,
    decode_partition_metadata,
    encode_partition_metadata,
)
from blumfeld.storage.log.leader_epoch_cache import MalformedCheckpoint
from blumfeld.storage.segment.log_segment import LOG_SUFFIX
from blumfeld.storage.segment.scan import CHUNK_BYTES

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk
    from blumfeld.storage.directories.log_directory import LogDirectory
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.strays")

STRAY: Final = "-stray"
ADVICE: Final = "Restore the stray log with `blumfeld recover strays`, or delete it if its records are not needed"
_MAX_NAME_LENGTH: Final = 255


class StrayLog(NamedTuple):
    """A stray log on disk. `first_offset` is the base offset of its first segment, or -1 if it has none."""

    path: str
    topic: str
    partition: int
    topic_id: bytes | None
    size_bytes: int
    first_offset: int


def stray_name(topic: str, partition: int, unique: str) -> str:
    """Return the directory name of a stray log. A long topic name is shortened to fit 255 characters."""
    suffix = f"-{partition}.{unique}{STRAY}"
    return topic[: _MAX_NAME_LENGTH - len(suffix)] + suffix


def read_topic_id(disk: Disk, directory: str) -> bytes | None:
    """Return the topic id in a partition directory, or None if `partition.metadata` is missing or malformed."""
    try:
        return decode_partition_metadata(disk.read_file(f"{directory}/{PARTITION_METADATA}"))
    except (FileNotFoundError, MalformedCheckpoint):
        return None


def list_strays(disk: Disk, log_dir: str) -> list[StrayLog]:
    """Return the stray logs in one log directory, sorted by name. Raises OSError."""
    found = (describe(disk, log_dir, name) for name in disk.list(log_dir))
    return [stray for stray in found if stray is not None]


def describe(disk: Disk, log_dir: str, name: str) -> StrayLog | None:
    """Return the stray log called `name`.

    Return None if that directory entry is not a stray log. Raises OSError.
    """
    path = f"{log_dir}/{name}"
    topic, _, partition = name.rpartition(".")[0].rpartition("-")
    if not (name.endswith(STRAY) and topic and partition.isdecimal() and disk.is_directory(path)):
        return None
    segments = [file for file in disk.list(path) if file.endswith(LOG_SUFFIX) and file[:20].isdecimal()]
    size_bytes = sum(disk.size(f"{path}/{file}") for file in segments)
    first_offset = int(segments[0][:20]) if segments else -1
    return StrayLog(path, topic, int(partition), read_topic_id(disk, path), size_bytes, first_offset)


def rename_to_stray(log_dir: LogDirectory, path: str, topic: str, partition: int, reason: str) -> None:
    """Rename the closed log at `path` to a stray log and log a warning. Raises OSError."""
    name = _unused_name(log_dir, topic, partition)
    target = f"{log_dir.path}/{name}"
    with log_dir.lock:
        log_dir.disk.rename(path, target)
        log_dir.on_renamed(path, target)
    stray = describe(log_dir.disk, log_dir.path, name)
    assert stray is not None
    _logger.warning("Renamed %s to %s (%d bytes) because %s. %s", path, target, stray.size_bytes, reason, ADVICE)


def _unused_name(log_dir: LogDirectory, topic: str, partition: int) -> str:
    """Return an unused stray log name. The name is based on the time, so that stray logs sort by age."""
    number = log_dir.clock.time_ms() << 64
    while log_dir.disk.exists(f"{log_dir.path}/{stray_name(topic, partition, f'{number:032x}')}"):
        number += 1
    return stray_name(topic, partition, f"{number:032x}")


class SavedTail:
    """A new stray log that receives the records truncated from the end of `log`. All methods may raise OSError."""

    def __init__(self, log: Log) -> None:
        log_dir = log.log_dir
        self._disk = disk = log_dir.disk
        self.path = f"{log_dir.path}/{_unused_name(log_dir, log.topic, log.partition)}"
        disk.make_directories(self.path)
        if log.topic_id is not None:
            disk.write_file_atomically(f"{self.path}/{PARTITION_METADATA}", encode_partition_metadata(log.topic_id))
        disk.sync_directory(log_dir.path)

    def segment_path(self, base_offset: int) -> str:
        """Return the path that a segment with this base offset has in the stray log."""
        return f"{self.path}/{base_offset:020}{LOG_SUFFIX}"

    def copy(self, segment: Segment, start: int, end: int, base_offset: int, suffix: str = "") -> None:
        """Durably copy a byte range of a segment into the stray log.

        The range reaches from `start` to `end`. The new segment file is named after `base_offset`.
        """
        if start >= end:
            return
        target = self._disk.open(self.segment_path(base_offset) + suffix, create=True)
        try:
            for position in range(start, end, CHUNK_BYTES):
                target.append(segment.data.use().read_at(position, min(CHUNK_BYTES, end - position)))
            target.sync()
        finally:
            target.close()
        self._disk.sync_directory(self.path)

    def move(self, path: str, base_offset: int) -> None:
        """Move a whole segment file into the stray log."""
        self._disk.rename(path, self.segment_path(base_offset))
        self._disk.sync_directory(self.path)
