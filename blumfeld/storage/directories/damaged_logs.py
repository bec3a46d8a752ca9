"""Detects and tracks the logs that have lost records, and reopens them when the loss is accepted.

Invariant: a log with damaged flushed data is neither opened nor recreated. `LogManager.create` raises `CorruptLog`
until the caller accepts the loss or removes the log.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.storage.causes import DeletionCause, StrayCause
from blumfeld.storage.directories import checkpoint, strays
from blumfeld.storage.directories.log_loader import open_intact_part
from blumfeld.storage.directories.managed_log_directory import ManagedLogDirectory
from blumfeld.storage.directories.quarantine import Quarantine
from blumfeld.storage.directories.stored_logs import StoredLog
from blumfeld.storage.errors import CorruptLog, IncompleteLog, NoRoomForCopy
from blumfeld.storage.log import new_logs, segment_check, verification
from blumfeld.storage.segment.files import TOO_MANY_OPEN_FILES
from blumfeld.storage.segment.log_segment import LOG_SUFFIX

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk
    from blumfeld.storage.directories.checkpoint import TopicPartition
    from blumfeld.storage.errors import SegmentAltered
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.log_manager import LogManager

_logger = logging.getLogger("blumfeld.storage.manager")

_VERIFIED_BYTES = 32 << 20
"""The approximate number of bytes that the startup check for damaged batches may read.

The limit applies to all logs together, and keeps the check from delaying the start.
"""


class DamagedLogs:
    """The damaged logs of one log manager. Each directory lists its own in `ManagedLogDirectory.damaged`."""

    def __init__(self, manager: LogManager, disk: Disk) -> None:
        self._manager = manager
        self._disk = disk
        self.found_bytes = 0
        """The total size of the logs that were found at startup."""

    def damage_of(self, topic: str, partition: int) -> CorruptLog | None:
        """Return the error that prevented opening a partition's log, or None if the log is not damaged."""
        for directory in self._manager.directories:
            if (topic, partition) in directory.damaged:
                return directory.damaged[topic, partition]
        return None

    def verify(
        self, topic: str, partition: int, overrides: Mapping[str, str], *, leader_epoch: int, was_lost: bool
    ) -> None:
        """Check a log found at startup for missing segments and damaged batches.

        A damaged log is closed. `leader_epoch` is the partition's current leader epoch. `was_lost` is true if the
        broker already reported at an earlier startup that this replica had lost records. Raises OSError.
        """
        key, log = (topic, partition), self._manager.get(topic, partition)
        if log is None or not self._manager.is_unconfigured(log):
            return
        log_dir = log.log_dir
        assert isinstance(log_dir, ManagedLogDirectory)
        max_bytes = _VERIFIED_BYTES * log.size // max(self.found_bytes, 1)
        is_compacted = self._manager.log_configs.of(overrides).compact
        try:
            if log_dir.clean_epoch is not None or was_lost:
                verification.check_start(log)
            verification.check_batches(log, max_bytes)
            verification.check_last_batch(log, leader_epoch, is_compacted=is_compacted)
            verification.check_continuity(log, log.gaps, max_bytes)
        except CorruptLog as damage:
            self._manager.detach(log)
            log.abandon()
            log_dir.damaged[key] = damage
        except OSError as error:
            log_dir.fail(error, f"verifying {log.topic_partition}")
            raise

    def has_all_segments(self, log: Log) -> bool:
        """Return whether every segment file of an open log exists. If one does not, the log is closed soon."""
        try:
            names = set(self._disk.list(log.directory)) if log.is_on_disk else set()
            for segment in log.segments:
                if segment.size and segment.data.path.rpartition("/")[2] not in names:
                    segment_check.check(log, segment)  # The cleaner may only have renamed the file.
        except OSError as error:
            if error.errno not in TOO_MANY_OPEN_FILES:
                log.log_dir.fail(error, f"checking {log.topic_partition}")
            return False
        return True

    def mark_lost(self, stored: StoredLog, message: str) -> None:
        """Mark a partition as damaged because its log was renamed to a stray log.

        `LogManager.create` then raises `CorruptLog` instead of replacing the missing records with an empty log.
        """
        self._manager.log_dir_of(stored).damaged[stored.topic, stored.partition] = IncompleteLog(message)

    def close_altered(self, error: SegmentAltered) -> bool:
        """Close a log whose segment file another program has changed, and mark the partition as damaged.

        Return False if the log is not the partition's current log, or no longer is. If the whole log directory
        has disappeared, for example because it was unmounted, take it offline instead and return False.
        """
        log, log_dir = error.log, error.log.log_dir
        assert isinstance(log_dir, ManagedLogDirectory)
        key = (log.topic, log.partition)
        if self._manager.get(*key) is not log:
            return False
        if not self._disk.exists(path := f"{log_dir.path}/{checkpoint.META_PROPERTIES}"):
            log_dir.fail(OSError(errno.ENOENT, "No such file or directory", path), f"checking {log.topic_partition}")
            return False
        _logger.error(
            "%s. %s has lost records of the segment at offset %d. Exclude %s from tools such as logrotate: its .log "
            "files hold the records of topics",
            error.strerror,
            log.topic_partition,
            error.base_offset,
            log_dir.path,
        )
        self._manager.detach(log)
        with log.files_lock:
            log.deleted = True  # Worker threads must stop writing to the directory, which a new log may open.
            log.abandon()
        if self._disk.exists(f"{log.directory}/{error.base_offset:020}{LOG_SUFFIX}"):
            what, intact_offset = "was changed by another program", min(error.base_offset, log.sealed_to)
        else:  # A gap needs no scan.
            end = next((s.base_offset for s in log.segments if s.base_offset > error.base_offset), log.log_end_offset)
            what, intact_offset = f"has no segment for offsets {error.base_offset} to {end - 1}", log.sealed_to
        log_dir.damaged[key] = IncompleteLog(f"{log.directory} {what}", intact_offset=intact_offset)
        self._set_aside_future(log, error.base_offset)
        try:  # Without the end offset, a restart would take the loss of unflushed records for an ordinary crash.
            for name, offset in (
                (checkpoint.RECOVERY_POINTS, log.log_end_offset),
                (checkpoint.LOG_START_OFFSETS, log.log_start_offset),
            ):
                log_dir.write_checkpoint(name, {**log_dir.written[name], key: offset})
        except OSError as failure:
            log_dir.fail(failure, f"recording that {log.topic_partition} has lost records")
        return True

    def accept_loss(self, topic: str, partition: int) -> None:
        """Accept the loss of records in a log that is damaged or offline, so that the log can be created again.

        The intact part of a damaged log is opened, and the rest is saved as a stray log. A future log that ends beyond
        the intact part also becomes a stray log. Raises OSError.
        """
        key = (topic, partition)
        for stored in self._manager.stored_logs(key):
            if stored.log is not None and stored.log.offline:
                self._manager.detach(stored.log)
                stored.log.abandon()
        for stored in self.stored(key):
            log_dir = self._manager.log_dir_of(stored)
            if (
                not self._manager.has_log(key)
                and not log_dir.offline
                and self._disk.exists(f"{log_dir.path}/{topic}-{partition}")
            ):
                self._open_intact_part(log_dir, key)
            if key in log_dir.damaged:
                self._manager.remove(stored, StrayCause.DAMAGED_LOG)

    def set_aside(self, stored: StoredLog, cause: StrayCause) -> None:
        """Make a log a stray log, so that its partition can be replicated again.

        Raises `NoRoomForCopy` if the new replica would not fit beside it, and OSError.
        """
        key, log_dir = (stored.topic, stored.partition), self._manager.log_dir_of(stored)
        if isinstance(damage := log_dir.damaged.get(key), NoRoomForCopy):
            raise damage
        path = f"{log_dir.path}/{stored.topic}-{stored.partition}"
        is_kept = log_dir.offline or Quarantine(log_dir, key, cause).make_room_to_replace(path)
        self._manager.remove(stored, cause if is_kept else DeletionCause.NO_ROOM)

    def _open_intact_part(self, log_dir: ManagedLogDirectory, key: TopicPartition) -> None:
        try:
            log = open_intact_part(log_dir, key, log_dir.damaged[key], self._manager.found_config)
            # Do this first: the lowered checkpoints no longer show the loss.
            self._set_aside_future(log, log.log_end_offset)
            self._manager.before_truncation(log, log.log_end_offset)
            points = log_dir.written[checkpoint.RECOVERY_POINTS]
            if points.get(key, 0) > log.checkpoint_point:  # `close_altered` has raised it over unflushed records.
                log_dir.write_checkpoint(checkpoint.RECOVERY_POINTS, {**points, key: log.checkpoint_point})
        except NoRoomForCopy:
            raise
        except CorruptLog as error:
            _logger.warning("Cannot recover any part of the damaged log of %s-%d: %s", *key, error)
        except OSError as error:
            log_dir.fail(error, f"recovering {key[0]}-{key[1]}")
            raise
        else:
            del log_dir.damaged[key]
            self._manager.attach(log)

    def _set_aside_future(self, log: Log, lost_from: int) -> None:
        """Keep a future log that ends beyond `lost_from` as a stray log, because the move would remove its records."""
        future = self._manager.futures.get(log.topic, log.partition) if self._manager.has_futures else None
        if future is None or not future.size or future.log_end_offset <= lost_from:
            return
        self._manager.remove(StoredLog.of(future), StrayCause.SUPERSEDED)
        try:
            self._disk.sync_directory(future.log_dir.path)
        except OSError as error:
            future.log_dir.fail(error, f"renaming the future log of {log.topic_partition}")

    def mark_recreated(self, log: Log, leader_epoch: int) -> None:
        """Create the files of an empty log that replaces a lost one, and record its leader epoch.

        If the lost log reappears, the recorded epoch makes the broker prefer the new log. The new log is flushed in the
        background.
        """
        log.assign_epoch(leader_epoch, log.log_end_offset)
        try:
            new_logs.create_on_disk(log)
        except OSError as error:
            log.log_dir.fail(error, f"creating {log.topic_partition}")
            raise
        self._manager.maintenance.flush_in_background(log, log.log_end_offset)

    def lost_end_offset(self, topic: str, partition: int) -> int:
        """Return the end offset that a damaged log had at the last clean shutdown.

        Return -1 if the offset is unknown.
        """
        key = (topic, partition)
        for directory in self._manager.online_directories():
            if key in directory.damaged and directory.clean_epoch is not None:
                return directory.checkpointed_end(key)
        return -1

    def had_records(self, topic: str, partition: int) -> bool:
        """Return whether the checkpoints show that a damaged log had records."""
        key = (topic, partition)
        return any(key in each.damaged and each.checkpointed_end(key) > 0 for each in self._manager.directories)

    def stored(self, only: TopicPartition | None) -> list[StoredLog]:
        """Return the damaged logs of one partition, or of all partitions."""
        found = []
        for directory in self._manager.directories:
            for key in directory.damaged if only is None else directory.damaged.keys() & {only}:
                topic_id = None
                with suppress(OSError):  # a log without a topic id is never deleted
                    topic_id = strays.read_topic_id(self._disk, f"{directory.path}/{key[0]}-{key[1]}")
                found.append(StoredLog(*key, topic_id, -1, directory.id, None))
        return found
