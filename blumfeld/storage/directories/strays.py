"""Stray logs: directories named `topic-N.<unique>-stray`, as in Apache Kafka, that are kept on disk but not served.

`Quarantine` creates them, and states the cause in the file `stray-cause`.

Invariant: the broker deletes a stray log only if its unique part ends in `-expires-<time in ms>`. The time is in the
name, so that no damaged or unsynced file can change it. Earlier releases and Apache Kafka never use such names.
"""

from __future__ import annotations

import errno
import logging
import re
import threading
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.storage.directories.checkpoint import PARTITION_METADATA, decode_partition_metadata
from blumfeld.storage.log.leader_epoch_cache import MalformedCheckpoint
from blumfeld.storage.segment.log_segment import LOG_SUFFIX

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk

_logger = logging.getLogger("blumfeld.storage.strays")

STRAY: Final = "-stray"
CAUSE_FILE: Final = "stray-cause"
ADVICE: Final = "Restore the stray log with `blumfeld recover strays`, or delete it if its records are not needed"
RECORD_SUFFIXES: Final = (LOG_SUFFIX, ".checkpoint")
DISK_FULL: Final = (errno.ENOSPC, errno.EDQUOT)
SKIP_PROPERTY: Final = "blumfeld.stray.skip.partitions"
HEADROOM_BYTES: Final = 1 << 20
"""The space that a copy leaves free, so that the checkpoints and indexes of other logs can still be written."""
_EXPIRY_MS: Final = 7 * 86_400_000
_EXPIRY: Final = re.compile(rf"-expires-([0-9]{{1,14}})({STRAY})?$")
_MAX_NAME_LENGTH: Final = 255
_MIN_COUNTED_BYTES: Final = 64 << 10
"""The least that a stray log counts toward the size limit. This bounds their number, since Apache Kafka loads each."""
_RESERVE_BYTES: Final = 1 << 30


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


def record_bytes(disk: Disk, path: str) -> int:
    """Return the total size of the files with records in a directory, including damaged ones."""
    names = (name for name in disk.list(path) if any(suffix in name for suffix in RECORD_SUFFIXES))
    return sum(disk.size(f"{path}/{name}") for name in names)


def expiry_suffix(now_ms: int) -> str:
    """Return the part of a name that makes a new stray log or metadata backup expire."""
    return f"-expires-{now_ms + _EXPIRY_MS}"


def expiry_ms(path: str) -> int | None:
    """Return the time at which a stray log or metadata backup expires, or None if it is permanent."""
    return int(match[1]) if (match := _EXPIRY.search(path)) else None


class _Expiring(NamedTuple):
    expires_ms: int
    path: str
    size_bytes: int
    topic_id: bytes | None


class ExpiringStrays:
    """Tracks the stray logs in the directory `root` that expire, and deletes them oldest first. This is thread-safe."""

    def __init__(self, disk: Disk, root: str) -> None:
        self._disk = disk
        self.root = root
        self.max_bytes = 1 << 30
        """The size limit. As with retention.bytes, the oldest stray log is deleted if the others reach the limit."""
        self.skippable: frozenset[str] = frozenset()
        """The partitions that may continue without a permanent stray log that does not fit."""
        self.copying = threading.Lock()
        """Held by a recovery thread while it copies and truncates, so that no two copies count on the same room."""
        self._strays: dict[str, _Expiring] = {}
        self._deleting = threading.Lock()

    def __len__(self) -> int:
        return len(self._strays)

    def track(self, path: str) -> bool:
        """Start tracking a stray log if it expires, and return whether it does. Raises OSError."""
        expires_ms = expiry_ms(path)
        if expires_ms is not None:
            size_bytes = max(record_bytes(self._disk, path), _MIN_COUNTED_BYTES)
            self._strays[path] = _Expiring(expires_ms, path, size_bytes, read_topic_id(self._disk, path))
        return expires_ms is not None

    def expire_topics(self, topic_ids: Collection[bytes]) -> None:
        """Make the next `delete_due` delete the tracked stray logs of these topics."""
        for stray in list(self._strays.values()):
            if stray.topic_id in topic_ids:
                self._strays[stray.path] = stray._replace(expires_ms=0)

    def delete_due(self, now_ms: int) -> None:
        """Delete the stray logs that have expired, exceed the size limit, or occupy a nearly full disk. This blocks."""
        oldest_first = [] if self._deleting.locked() else sorted(self._strays.values())
        newer_bytes = sum(stray.size_bytes for stray in oldest_first)
        for stray in oldest_first:
            newer_bytes -= stray.size_bytes
            if stray.expires_ms <= now_ms:
                self._delete(stray.path, logging.INFO, "it has expired or its topic was deleted")
            elif newer_bytes >= self.max_bytes:
                self._delete(stray.path, logging.INFO, f"newer stray logs have reached {self.max_bytes} bytes")
            elif self._disk.free_bytes(self.root) < min(_RESERVE_BYTES, self._disk.total_bytes(self.root) // 10):
                self._delete(stray.path, logging.WARNING, "the disk is nearly full")
            else:
                break

    def retry_if_full(self, write: Callable[[], object], error: OSError | None = None) -> None:
        """Call `write`, and repeat it with one stray log fewer as long as it fails because the disk is full.

        Pass `error` if the first attempt has already failed. Raises OSError.
        """
        while True:
            if error is not None:
                oldest = min(self._strays.copy().values(), default=None)
                if oldest is None or error.errno not in DISK_FULL:
                    raise error
                self._delete(oldest.path, logging.WARNING, "the disk is full")
            try:
                write()
            except OSError as failure:
                error = failure
            else:
                return

    def make_room(self, directory: str, size_bytes: int) -> None:
        """Raise ENOSPC unless `directory` has room for `size_bytes`. Delete stray logs first if that helps."""

        def check(reclaimable_bytes: int = 0) -> None:
            if self._disk.free_bytes(directory) + reclaimable_bytes < size_bytes + HEADROOM_BYTES:
                raise OSError(errno.ENOSPC, "No space left on device", directory)

        check(sum(stray.size_bytes for stray in self._strays.copy().values()))
        self.retry_if_full(check)

    def _delete(self, path: str, level: int, reason: str) -> None:
        with self._deleting:
            try:
                if self._disk.exists(path):  # An operator may have renamed it to keep it.
                    self._disk.remove_tree(path)
                    _logger.log(level, "Deleted %s because %s", path, reason)
            except OSError as error:
                _logger.warning("Cannot delete %s until the next start: %s", path, error)
            self._strays.pop(path, None)
