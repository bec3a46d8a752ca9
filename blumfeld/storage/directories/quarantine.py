"""Moves records into a stray log. Records that have no `DeletionCause` can leave a log in no other way.

Invariants:
- Unless the cause is in `UNSYNCED`, a file or byte range is durable in the stray log before it leaves the log.
- Whatever needs room is written before any record leaves the log, so a lack of room leaves the log unchanged.
- A stray log never has a partial copy. A copy is written as a `.tmp` file of the log, which the next start deletes.
- After an error, only copies whose source is intact are deleted. Segments that were moved are originals, and stay.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Self

from blumfeld.env.disk import lacks_inodes, make_durable_directories, room_advice
from blumfeld.env.paths import parent
from blumfeld.storage.causes import EXPIRING, UNSYNCED, DeletionCause, StrayCause
from blumfeld.storage.directories import strays
from blumfeld.storage.directories.checkpoint import PARTITION_METADATA, encode_partition_metadata
from blumfeld.storage.errors import NoRoomForCopy
from blumfeld.storage.segment.log_segment import DELETED
from blumfeld.storage.segment.scan import CHUNK_BYTES

if TYPE_CHECKING:
    from blumfeld.storage.directories.log_directory import LogDirectory
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.strays")


class Quarantine:
    """A context manager that collects records in one stray log, which it creates on first use and reports on exit.

    If the log directory keeps no stray logs, the records are dropped. So are records that do not fit on the disk, if
    their stray log would expire or the operator has consented. Otherwise the first use raises `NoRoomForCopy`. All
    methods may raise OSError.
    """

    def __init__(
        self, log_dir: LogDirectory, key: tuple[str, int], cause: StrayCause, topic_id: bytes | None = None
    ) -> None:
        self._log_dir, self._key, self._cause, self._topic_id = log_dir, key, cause, topic_id
        self._disk, self._strays = log_dir.disk, log_dir.strays
        self._sync = cause not in UNSYNCED
        self._keeps = log_dir.keeps_strays
        self._path = ""
        self._intact_offset = 0
        self._copies: list[str] = []
        self._source: tuple[Segment, int] | None = None
        """The segment that `_copies` were taken from, and its size at that time."""

    @classmethod
    def of(cls, log: Log, cause: StrayCause) -> Self:
        """Return a quarantine for a part of `log`."""
        quarantine = cls(log.log_dir, (log.topic, log.partition), cause, log.topic_id)
        quarantine._intact_offset = log.recovery_point
        return quarantine

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(error, Exception):
            self._undo()
        if self._path and error is None:
            self._strays.track(self._path)
            _logger.log(
                logging.WARNING if self._sync else logging.INFO,
                "Moved records of %s-%d to %s (%d bytes) because %s. %s",
                *self._key,
                self._path,
                strays.record_bytes(self._disk, self._path),
                self._cause.value,
                "This stray log expires within seven days" if self._cause in EXPIRING else strays.ADVICE,
            )

    def take_log(self, path: str) -> None:
        """Take the whole directory of a closed log."""
        self._path = self._unused_path()
        with self._log_dir.lock:
            self._disk.rename(path, self._path)
            self._log_dir.on_renamed(path, self._path)
        try:
            self._strays.retry_if_full(partial(self._write_cause, sync=False))
        except OSError as error:
            if error.errno not in strays.DISK_FULL:  # The records are safe without the note.
                raise

    def make_room_to_replace(self, path: str) -> bool:
        """Check that the log at `path` can be replicated again while it is kept as a stray log.

        Return False if there is no room, and the operator has consented to deleting it.
        """
        size = strays.record_bytes(self._disk, path) if self._keeps and self._disk.exists(path) else 0
        try:
            if size:
                self._strays.make_room(self._log_dir.path, size)
        except OSError as error:
            self._skip_or_refuse(error, size)
            return False
        return True

    def take_files(self, paths: list[str]) -> None:
        """Take those of the closed files that exist. Files without records are deleted."""
        for path in filter(self._disk.exists, paths):
            if path.endswith(strays.RECORD_SUFFIXES) and self._disk.size(path) and self.prepare():
                self._disk.rename(path, self._target(path))
                self._sync_names()
            else:
                self._disk.remove(path)

    def take_segment(self, segment: Segment) -> None:
        """Take a segment that other threads may still read. Its indexes are deleted after file.delete.delay.ms."""
        log_dir = self._log_dir
        segment.close_handles()
        target = self._target(segment.data.path) if segment.size and self.prepare() else None
        dropped = DeletionCause.NO_ROOM if log_dir.keeps_strays else DeletionCause.IN_MEMORY
        cause = DeletionCause.NO_RECORDS if self._keeps else dropped
        for path in segment.rename("", DELETED, data_path=target):
            if path != target:
                log_dir.schedule_deletion(path, log_dir.clock.time_ms() + segment.config.file_delete_delay_ms, cause)
        self._sync_names()

    def prepare(self) -> bool:
        """Create the stray log if necessary, and return whether records are kept."""
        if self._keeps and not self._path:
            try:
                self._check_room(0)
                self._open()
            except OSError as error:
                self._skip_or_refuse(error, 0)
                self._keeps = False
        return self._keeps

    def copy(self, segment: Segment, parts: Sequence[tuple[int, int, str]]) -> None:
        """Copy all or none of a segment's byte ranges, each given as a start, an end and a file name.

        Call this first, and truncate the segment before the context exits. Runs of zeros take no space, because a
        preallocated segment can end with a gigabyte of them.
        """
        assert not self._path, "the copy must precede the moves"
        found = [(start, _end_of_data(segment, start, end), end, name) for start, end, name in parts if self._keeps]
        size = sum(data_end - start for start, data_end, _, _ in found)
        if not size:
            return
        self._source = segment, segment.size
        try:
            self._check_room(size)
            names = {}
            for start, data_end, end, name in found:
                if start < data_end:
                    self._copies.append(path := f"{parent(segment.data.path)}/stray-copy-{start}.tmp")
                    self._write_copy(segment, range(start, data_end), end - start, path)
                    names[path] = name
            self._open()
            for path, name in names.items():
                self._copies.append(target := self._target(name))
                self._disk.rename(path, target)
            self._sync_names()
        except OSError as error:
            self._skip_or_refuse(error, size)

    def _write_copy(self, segment: Segment, data: range, size: int, path: str) -> None:
        file = self._disk.open(path, create=True)
        try:
            file.truncate(0)
            for position in data[::CHUNK_BYTES]:
                chunk = bytes(segment.data.use().read_at(position, min(CHUNK_BYTES, data.stop - position)))
                if chunk.count(0) < len(chunk):
                    self._strays.retry_if_full(partial(file.write_at, position - data.start, chunk))
            file.preallocate(size)
            if self._sync:
                file.sync()
        finally:
            file.close()

    def _check_room(self, copied_bytes: int) -> None:
        directory = self._log_dir.path
        self._strays.make_room(directory, copied_bytes)
        if lacks_inodes(self._disk, directory):
            raise OSError(errno.ENOSPC, "No inodes left on device", directory)

    def _open(self) -> None:
        self._path = self._unused_path()
        self._strays.retry_if_full(self._create)

    def _undo(self) -> None:
        """Delete the copies unless their source was truncated, and the stray log unless it has other records."""
        disk, path, copies = self._disk, self._path, self._copies
        self._path, self._copies = "", []
        with suppress(OSError):  # The caller reports the error that came first.
            if self._source is not None and disk.size(self._source[0].data.path) >= self._source[1]:
                for copy in filter(disk.exists, copies):
                    disk.remove(copy)
            if path and not strays.record_bytes(disk, path):
                disk.remove_tree(path)

    def _skip_or_refuse(self, error: OSError, size: int) -> None:
        """Clean up after an error, and return only if it was a lack of room for a stray log that may be skipped."""
        self._undo()
        if error.errno not in strays.DISK_FULL:
            raise error
        disk, directory, name = self._disk, self._log_dir.path, f"{self._key[0]}-{self._key[1]}"
        needed, free = size + strays.HEADROOM_BYTES, disk.free_bytes(directory)
        shortage = f"{directory} has {free} bytes free" if free < needed else f"{directory} refused to store it"
        if lacks_inodes(disk, directory):
            shortage = f"{directory} has no inodes left"
        problem = f"The records of {name} belong in a stray log because {self._cause.value}"
        problem += f". That needs {needed} bytes, but {shortage}"
        if self._cause in EXPIRING or name in self._strays.skippable:
            _logger.warning("%s. Continuing without the copy", problem)
            return
        if not self._log_dir.id:  # The metadata log cannot be offline on its own.
            raise error
        raise NoRoomForCopy(
            f"{problem}. No records were removed, and only this replica is offline. {room_advice(disk, directory)}, "
            "then restart this broker. To continue without the copy and lose its records, restart this broker "
            f"with {strays.SKIP_PROPERTY}={name} and remove that property afterwards",
            intact_offset=self._intact_offset,
        ) from error

    def _target(self, path: str) -> str:
        """Return the path that a file gets in the stray log."""
        return f"{self._path}/{path.rpartition('/')[2]}"

    def _create(self) -> None:
        if self._sync:
            make_durable_directories(self._disk, self._strays.root)
        self._disk.make_directories(self._path)
        if self._topic_id is not None:
            contents = encode_partition_metadata(self._topic_id)
            self._disk.write_file_atomically(f"{self._path}/{PARTITION_METADATA}", contents, self._sync)
        self._write_cause(sync=self._sync)
        if self._sync:
            self._disk.sync_directory(self._strays.root)

    def _write_cause(self, *, sync: bool) -> None:
        self._disk.write_file_atomically(f"{self._path}/{strays.CAUSE_FILE}", f"{self._cause.value}\n".encode(), sync)

    def _sync_names(self) -> None:
        if self._path and self._sync:
            self._disk.sync_directory(self._path)

    def _unused_path(self) -> str:
        """Return a path whose unique part is based on the time, so that a partition's stray logs sort by age."""
        now_ms = self._log_dir.clock.time_ms()
        suffix = strays.expiry_suffix(now_ms) if self._cause in EXPIRING else ""
        names = (strays.stray_name(*self._key, f"{number:032x}{suffix}") for number in count(now_ms << 64))
        return next(path for name in names if not self._disk.exists(path := f"{self._strays.root}/{name}"))


def _end_of_data(segment: Segment, start: int, end: int) -> int:
    """Return the position after the last byte in a range that is not zero, or `start` if there is none."""
    for position in reversed(range(start, end, CHUNK_BYTES)):
        chunk = bytes(segment.data.use().read_at(position, min(CHUNK_BYTES, end - position)))
        if chunk.count(0) < len(chunk):
            return position + len(chunk.rstrip(b"\0"))
    return start
