"""Manages the top-level files of a log directory: the lock, meta.properties, checkpoints and clean shutdown marker.

Checkpoints are written only when they change. This module tracks what each file on disk contains, because recovery
after a crash depends on the files and not on the state in memory.

Invariants:
- One process at a time uses the directory (`.lock`), and it belongs to one cluster and node (`meta.properties`).
- `.kafka_cleanshutdown` is removed before any log is opened, and written only after all logs are closed.
- The directory is synced at startup before its checkpoints are used, because the previous process may have stopped
  between renaming a checkpoint and syncing it.
- A recovery point on disk never exceeds the durable data. The recovery point is lowered before its log is truncated. It
  is removed before a deleted partition's name is reused for a new log. In both cases, checkpoint writes that were
  queued earlier are skipped.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING

from blumfeld.env.disk import DiskBusy, absolute_path, make_durable_directories
from blumfeld.protocol.primitives import uuid_from_text, uuid_to_text
from blumfeld.storage.coordinator_logs import recordable_start
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.directories.checkpoint import TopicPartition
from blumfeld.storage.directories.contents import has_metadata_records, has_partition_logs
from blumfeld.storage.directories.data_format import DATA_FORMAT, DATA_FORMAT_KEY, data_format_error
from blumfeld.storage.directories.log_directory import LogDirectory
from blumfeld.storage.directories.strays import list_strays
from blumfeld.storage.errors import CorruptLog, StorageError
from blumfeld.storage.log.leader_epoch_cache import MalformedCheckpoint

if TYPE_CHECKING:
    from blumfeld.env.disk import Lock
    from blumfeld.env.entropy import Entropy
    from blumfeld.storage.log.unified_log import Log

_logger = logging.getLogger("blumfeld.storage.data_directory")

_CHECKPOINTS = (
    checkpoint.RECOVERY_POINTS,
    checkpoint.LOG_START_OFFSETS,
    checkpoint.HIGH_WATERMARKS,
    checkpoint.CLEANER_OFFSETS,
)


class ManagedLogDirectory(LogDirectory):
    """A log directory with its top-level files. `written` holds the contents of the checkpoints on disk."""

    _lock: Lock | None = None
    clean_epoch: int | None = None
    """The broker epoch stored by the previous clean shutdown, or None after an unclean shutdown."""
    found_logs = opened_logs = 0
    """The number of logs that the startup has found, and has opened so far, for progress reports."""
    damaged: dict[TopicPartition, CorruptLog]
    """The logs that could not be opened. They keep their checkpoint entries and prevent a clean shutdown marker."""

    @cached_property
    def absolute_path(self) -> str:
        """The path that the Admin API reports."""
        return absolute_path(self.path)

    def has_path(self, path: str) -> bool:
        """Return whether `path` is this directory's absolute path or its entry in log.dirs."""
        return absolute_path(path) == self.absolute_path

    def open(self, cluster_id: str, node_id: int, entropy: Entropy) -> None:
        """Lock the directory, verify its identity and read its checkpoints. May raise `StorageError` or OSError."""
        self.written: dict[str, dict[TopicPartition, int]] = {}
        self.damaged = {}
        self.deleted_at_start: set[TopicPartition] = set()
        """The partitions whose log directory was marked as deleted (`-delete`) at startup.

        Their entries in the checkpoint files may be outdated.
        """
        self._write_lock = threading.Lock()
        self._version = 0
        self._written_versions = dict.fromkeys(_CHECKPOINTS, 0)
        """The sequence number of the contents that were last written to each checkpoint file."""
        make_durable_directories(self.disk, self.path)
        self._acquire_lock()
        try:
            self._check_meta_properties(cluster_id, node_id, entropy)
            self.clean_epoch = self._consume_clean_shutdown()
            self.disk.sync_directory(self.path)
            for name in _CHECKPOINTS:
                self.written[name] = self._read_checkpoint(name)
        except BaseException:
            self.unlock()
            raise
        self.before_truncation = self.lower_checkpoints

    def _acquire_lock(self) -> None:
        try:
            self._lock = self.disk.lock(f"{self.path}/{checkpoint.LOCK}")
        except DiskBusy as error:
            raise StorageError(
                f"log directory {self.path} is in use by another process (its {checkpoint.LOCK} file is "
                "locked). Stop the other broker, or set log.dirs to a different directory"
            ) from error

    def _check_meta_properties(self, cluster_id: str, node_id: int, entropy: Entropy) -> None:
        """Verify the data format and the IDs in `meta.properties`, and create or complete the file if necessary."""
        path = f"{self.path}/{checkpoint.META_PROPERTIES}"
        stored = checkpoint.decode_properties(self.disk.read_file(path)) if self.disk.exists(path) else {}
        if message := data_format_error(stored.get(DATA_FORMAT_KEY), path):
            raise StorageError(message)
        expected = {"cluster.id": cluster_id, "node.id": str(node_id)}
        if "broker.id" in stored:
            stored.setdefault("node.id", stored.pop("broker.id"))
        for name, value in expected.items():
            if stored.get(name, value) != value:
                advice = self._advise_emptying() if name == "cluster.id" else ""
                raise StorageError(
                    f"log directory {self.path} belongs to {name} {stored[name]} according to {path}, but "
                    f"this broker has {name} {value}. Use the original configuration, or set log.dirs to a "
                    f"different directory; nothing was changed{advice}"
                )
        try:
            self.id = uuid_from_text(stored["directory.id"]) if "directory.id" in stored else entropy.uuid()
        except ValueError as error:
            raise StorageError(f"{path}: directory.id {stored['directory.id']!r} is not a valid ID: {error}") from error
        updated = {**stored, **expected, "version": "1", "directory.id": uuid_to_text(self.id)}
        updated[DATA_FORMAT_KEY] = str(DATA_FORMAT)
        if updated != stored:
            self.disk.write_file_atomically(path, checkpoint.encode_properties(updated))

    def _advise_emptying(self) -> str:
        """Return further advice for a directory of another cluster, unless it may hold records of a topic."""
        with suppress(OSError):
            if has_partition_logs(self.disk, self.path) or any(list_strays(self.disk, self.path)):
                return ""
            if has_metadata_records(self.disk, self.path):
                return (
                    ". The directory has no partition logs, but it has the other cluster's metadata. Empty the "
                    "directory only if you no longer need that cluster"
                )
            return ". The directory has no logs. If it was formatted with the wrong ID, empty it and start again"
        return ""

    def try_read_id(self) -> None:
        """Try to read the ID of a directory that failed to open, so that it can be reported as offline."""
        with suppress(OSError, ValueError):
            stored = checkpoint.decode_properties(self.disk.read_file(f"{self.path}/{checkpoint.META_PROPERTIES}"))
            self.id = uuid_from_text(stored.get("directory.id", ""))

    def _consume_clean_shutdown(self) -> int | None:
        path = f"{self.path}/{checkpoint.CLEAN_SHUTDOWN}"
        if not self.disk.exists(path):
            return None
        epoch = checkpoint.decode_clean_shutdown(self.disk.read_file(path))
        self.disk.remove(path)
        # `rm -r log-dir/*` leaves the hidden marker behind. Without the checkpoint, missing logs cannot be detected.
        return epoch if self.disk.exists(f"{self.path}/{checkpoint.RECOVERY_POINTS}") else -1

    def _read_checkpoint(self, name: str) -> dict[TopicPartition, int]:
        path = f"{self.path}/{name}"
        try:
            return checkpoint.decode_offsets(self.disk.read_file(path))
        except FileNotFoundError:
            return {}
        except MalformedCheckpoint as error:
            _logger.warning("Ignoring malformed checkpoint %s: %s", path, error)
            return {}

    # Checkpoints
    def next_version(self) -> int:
        """Return a new version number for the offsets that the caller is about to write to a checkpoint file.

        A worker thread writes the file later. It uses the number to avoid overwriting newer offsets with older ones.
        """
        self._version += 1
        return self._version

    def write_checkpoint(self, name: str, offsets: dict[TopicPartition, int], as_of: int | None = None) -> None:
        """Write a checkpoint file durably, unless its contents are unchanged or already outdated.

        A worker thread must pass `as_of`, the `next_version` value from when the offsets were collected. The write is
        skipped if newer contents have been written since.
        """
        with self._write_lock:
            version = self.next_version() if as_of is None else as_of
            if version > self._written_versions[name]:
                self._written_versions[name] = version
                self._replace(name, offsets)

    def _replace(self, name: str, offsets: dict[TopicPartition, int]) -> None:
        if self.written[name] != offsets:
            self.disk.write_file_atomically(f"{self.path}/{name}", checkpoint.encode_offsets(offsets))
            self.written[name] = offsets

    def checkpoint_recovery(
        self, logs: Iterable[Log], *, closed: bool = False
    ) -> list[tuple[str, dict[TopicPartition, int]]]:
        """Collect the recovery points and log start offsets that will be written to the checkpoint files.

        Pass `closed=True` if the logs are already closed and their indexes are durable. The recovery points are then
        the exact log end offsets.
        """
        points = self._damaged_entries(checkpoint.RECOVERY_POINTS)
        starts = self._damaged_entries(checkpoint.LOG_START_OFFSETS)
        for log in logs:
            key = (log.topic, log.partition)
            points[key] = log.recovery_point if closed else log.checkpoint_point
            start = recordable_start(log)
            if start > log.segments[0].base_offset or (start and log.names_changed):
                starts[key] = start  # Also needed until segment deletions are durable.
        return [(checkpoint.RECOVERY_POINTS, points), (checkpoint.LOG_START_OFFSETS, starts)]

    def checkpoint_high_watermarks(self, logs: Iterable[Log]) -> list[tuple[str, dict[TopicPartition, int]]]:
        """Collect the high watermarks that will be written to the checkpoint file."""
        marks = self._damaged_entries(checkpoint.HIGH_WATERMARKS)
        marks.update({(log.topic, log.partition): log.high_watermark for log in logs})
        return [(checkpoint.HIGH_WATERMARKS, marks)]

    def _damaged_entries(self, name: str) -> dict[TopicPartition, int]:
        written = self.written[name]
        return {key: written[key] for key in self.damaged if key in written}

    def lower_checkpoints(self, log: Log, offset: int) -> None:
        """Lower a log's checkpoints on disk before the log is truncated to `offset`.

        This applies to the checkpointed recovery point, log start offset and cleaner offset.
        """
        key = (log.topic, log.partition)
        before = max(offset - 1, 0)  # Recovery must scan the truncated segment even if it ends exactly at `offset`.
        with self._write_lock:
            self._invalidate_queued_writes()
            for name, bound in (
                (checkpoint.RECOVERY_POINTS, before),
                (checkpoint.LOG_START_OFFSETS, offset),
                (checkpoint.CLEANER_OFFSETS, offset),
            ):
                if self.written[name].get(key, -1) > bound:
                    self._replace(name, {**self.written[name], key: bound})

    def checkpointed_end(self, key: TopicPartition) -> int:
        """Return a lower bound on a partition's log end offset, according to the checkpoint files.

        This is the recovery point or, after a clean shutdown, the high watermark if that is higher. It is 0 if the
        checkpoints do not list the partition.
        """
        flushed = self.written[checkpoint.RECOVERY_POINTS].get(key, 0)
        if self.clean_epoch is None:
            return flushed
        return max(flushed, self.written[checkpoint.HIGH_WATERMARKS].get(key, 0))

    def expected_logs(self) -> list[TopicPartition]:
        """Return the partitions that should have a log here, because the checkpoints show that they had records."""
        flushed, committed = self.written[checkpoint.RECOVERY_POINTS], self.written[checkpoint.HIGH_WATERMARKS]
        if self.clean_epoch is not None:
            return [key for key in {**flushed, **committed} if self.checkpointed_end(key)]
        # A crash can leave the lines of a deleted log behind. The high watermarks are rewritten soonest.
        return [key for key in flushed if flushed[key] and committed.get(key) and key not in self.deleted_at_start]

    def durable_start(self, log: Log) -> int:
        """Return the log start offset that both the checkpoint on disk and the log's own record have reached."""
        checkpointed = self.written[checkpoint.LOG_START_OFFSETS].get((log.topic, log.partition), 0)
        return checkpointed if log.extent is None else min(checkpointed, log.extent.start_offset)

    def cleaner_offset(self, log: Log) -> int:
        """Return the checkpointed offset below which `log` was compacted, or 0."""
        return self.written[checkpoint.CLEANER_OFFSETS].get((log.topic, log.partition), 0)

    def remove_from_checkpoints(self, key: TopicPartition, existing: Callable[[], Iterable[TopicPartition]]) -> None:
        """Remove a partition's old checkpoint entries before a new log is created for that partition.

        `existing` returns the partitions that have a log. When a checkpoint file is rewritten, the entries of all
        partitions without a log are removed too. Recreating many partitions therefore needs only one write.
        """
        with self._write_lock:
            self._invalidate_queued_writes()
            outdated = [name for name in _CHECKPOINTS if key in self.written[name]]
            if outdated:
                known = {*existing(), *self.damaged} - {key}
                for name in outdated:
                    self._replace(name, {other: o for other, o in self.written[name].items() if other in known})

    def _invalidate_queued_writes(self) -> None:
        """Make worker threads skip the checkpoint writes that are already queued, because those are outdated."""
        self._written_versions = dict.fromkeys(_CHECKPOINTS, self.next_version())
        self.high_watermarks_moved = True

    # Shutdown
    def mark_clean(self, broker_epoch: int) -> None:
        """Write the clean shutdown marker, unless a log is damaged or the directory has failed.

        The directory must be synced, all logs closed and all checkpoints written first.
        """
        if self.damaged or self.error is not None:
            return
        path = f"{self.path}/{checkpoint.CLEAN_SHUTDOWN}"
        recovery_points = f"{self.path}/{checkpoint.RECOVERY_POINTS}"
        if not self.disk.exists(recovery_points):
            self.disk.write_file_atomically(recovery_points, checkpoint.encode_offsets({}))
        self.disk.write_file_atomically(path, checkpoint.encode_clean_shutdown(broker_epoch))

    def unlock(self) -> None:
        """Release the directory lock."""
        lock, self._lock = self._lock, None
        if lock is not None:
            lock.release()
