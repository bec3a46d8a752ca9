"""Moves records into a stray log. Records that have no `DeletionCause` can leave a log in no other way.

Invariant: unless the cause is in `UNSYNCED`, a file or byte range is durable in the stray log before it leaves the log.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Self

from blumfeld.env.disk import make_durable_directories
from blumfeld.storage.causes import EXPIRING, UNSYNCED, DeletionCause, StrayCause
from blumfeld.storage.directories import strays
from blumfeld.storage.directories.checkpoint import PARTITION_METADATA, encode_partition_metadata
from blumfeld.storage.segment.log_segment import DELETED
from blumfeld.storage.segment.scan import CHUNK_BYTES

if TYPE_CHECKING:
    from blumfeld.storage.directories.log_directory import LogDirectory
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.strays")


class Quarantine:
    """A context manager that collects records in one stray log, which it creates on first use and reports on exit.

    If the log directory keeps no stray logs, the records are dropped. So are records with an `UNSYNCED` cause that do
    not fit on the disk, which would delete their stray log anyway. All methods may raise OSError.
    """

    def __init__(
        self, log_dir: LogDirectory, key: tuple[str, int], cause: StrayCause, topic_id: bytes | None = None
    ) -> None:
        self._log_dir, self._key, self._cause, self._topic_id = log_dir, key, cause, topic_id
        self._disk, self._strays = log_dir.disk, log_dir.strays
        self._sync = cause not in UNSYNCED
        self._keeps = log_dir.keeps_strays
        self._path = ""

    @classmethod
    def of(cls, log: Log, cause: StrayCause) -> Self:
        """Return a quarantine for a part of `log`."""
        return cls(log.log_dir, (log.topic, log.partition), cause, log.topic_id)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if self._path and error_type is None:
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
        self._strays.retry_if_full(partial(self._write_cause, sync=False))

    def take_files(self, paths: list[str]) -> None:
        """Take those of the closed files that exist. Files without records are deleted."""
        for path in filter(self._disk.exists, paths):
            if self._keeps and path.endswith(strays.RECORD_SUFFIXES) and self._disk.size(path):
                self._disk.rename(path, self._target(path))
                self._sync_names()
            else:
                self._disk.remove(path)

    def take_segment(self, segment: Segment) -> None:
        """Take a segment that other threads may still read. Its indexes are deleted after file.delete.delay.ms."""
        log_dir = self._log_dir
        segment.close_handles()
        target = None
        if self._keeps and segment.size:
            with self._dropping_if_full():
                target = self._target(segment.data.path)
        dropped = DeletionCause.EXPIRED if log_dir.keeps_strays else DeletionCause.IN_MEMORY
        cause = DeletionCause.NO_RECORDS if self._keeps else dropped
        for path in segment.rename("", DELETED, data_path=target):
            if path != target:
                log_dir.schedule_deletion(path, log_dir.clock.time_ms() + segment.config.file_delete_delay_ms, cause)
        self._sync_names()

    def copy(self, segment: Segment, start: int, end: int, name: str) -> None:
        """Copy a byte range of a segment, which the caller is about to truncate, to the file `name`.

        Runs of zeros take no space, because a preallocated segment can end with a gigabyte of them.
        """
        if self._keeps:
            with self._dropping_if_full():
                self._copy(segment, start, end, name)

    @contextmanager
    def _dropping_if_full(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if self._cause not in UNSYNCED or error.errno not in strays.DISK_FULL:
                raise
            message = "Removing records of %s-%d because %s. The disk is too full to keep them in a stray log"
            _logger.warning(message, *self._key, self._cause.value)
            self._strays.abandon(self._path)
            self._keeps, self._path = False, ""

    def _copy(self, segment: Segment, start: int, end: int, name: str) -> None:
        file = None
        try:
            for position in range(start, end, CHUNK_BYTES):
                chunk = bytes(segment.data.use().read_at(position, min(CHUNK_BYTES, end - position)))
                if chunk.count(0) < len(chunk):
                    file = file or self._disk.open(self._target(name), create=True)
                    self._strays.retry_if_full(partial(file.write_at, position - start, chunk))
            if file is not None:
                file.preallocate(end - start)
                if self._sync:
                    file.sync()
                self._sync_names()
        finally:
            if file is not None:
                file.close()

    def _target(self, path: str) -> str:
        """Return the path that a file gets in the stray log, and create the stray log if necessary."""
        if not self._path:
            self._path = self._unused_path()
            self._strays.retry_if_full(self._create)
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
