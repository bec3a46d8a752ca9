"""Manages a broker's log directories and the logs in them.

The log manager opens, creates, flushes, checkpoints, cleans and closes logs. Topic IDs and configs are passed in by the
caller. It runs on the event loop and hands blocking work to an executor. `open` and `close` do their blocking work
directly, and may be called in another thread while the manager is otherwise unused.

Invariants:
- A partition has one current log, in one directory. `futures` holds the logs that will replace current ones.
- After a disk error a directory is offline until restart. Its logs are no longer returned; other directories continue.
- A log with damaged flushed data is neither opened nor recreated. `create` raises `CorruptLog` until the caller
  accepts the loss or removes the log.
- Retention and compaction skip a log found at startup until `create` has given it its topic's configuration.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, TypeAlias

from blumfeld.concurrency import budgets
from blumfeld.env.threads import RealThreads
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.storage.cleaner.log_cleaner import LogCleaner
from blumfeld.storage.directories import checkpoint, strays
from blumfeld.storage.directories.checkpoint import LOCK, TopicPartition
from blumfeld.storage.directories.log_directory import DISK_FULL, full_disk_advice
from blumfeld.storage.directories.log_loader import (
    METADATA_TOPIC,
    deleted_name,
    load_directory,
    mark_missing_logs,
    open_intact_part,
)
from blumfeld.storage.directories.managed_log_directory import ManagedLogDirectory
from blumfeld.storage.directories.memory_bound import MemoryBound
from blumfeld.storage.directories.stored_logs import StoredLog
from blumfeld.storage.errors import CorruptLog, IncompleteLog, StorageError
from blumfeld.storage.log import new_logs, retention, verification
from blumfeld.storage.log.flush import GroupCommit
from blumfeld.storage.log.unified_log import FUTURE, Log
from blumfeld.storage.log_config_cache import LogConfigCache
from blumfeld.storage.schedule import Schedule
from blumfeld.storage.segment.timestamp_check import TimestampChecker

if TYPE_CHECKING:
    from concurrent.futures import Executor, Future

    from blumfeld.config.kafka_config import Config
    from blumfeld.env.clock import Clock
    from blumfeld.env.disk import Disk
    from blumfeld.env.entropy import Entropy
    from blumfeld.env.threads import Threads
    from blumfeld.storage.directories.future_logs import FutureLogs
    from blumfeld.storage.directories.log_directory import LogDirectory
    from blumfeld.storage.log.log_config import LogConfig

_logger = logging.getLogger("blumfeld.storage.manager")

Checkpoints: TypeAlias = Iterable[tuple[str, dict[TopicPartition, int]]]
"""The offsets to write to each checkpoint file, as pairs of a file name and the offsets by partition."""

_THREADS = 4
_INDEX_BYTES = 64 << 20
_RESERVED_IDS = 100  # Lower directory IDs have special meanings, such as unassigned or lost (KIP-858).
_MAX_PREFERRED = 10_000
_VERIFIED_BYTES = 32 << 20
"""The approximate number of bytes that the startup check for damaged batches may read.

The limit applies to all logs together, and keeps the check from delaying the start.
"""
ALL_DIRECTORIES = "*"


class LogManager:
    """The logs and log directories of one broker."""

    def __init__(
        self,
        config: Config,
        disk: Disk,
        clock: Clock,
        entropy: Entropy,
        *,
        executor: Executor | None = None,
        threads: Threads | None = None,
    ) -> None:
        """Initialize the manager. `executor` runs flushes and deletions; the default is a pool from `threads`."""
        self._config = config
        self._disk = disk
        self._clock = clock
        self._entropy = entropy
        self._threads = threads if threads is not None else RealThreads()
        self._own_executor = executor is None
        self._executor = executor if executor is not None else self._threads.pool(_THREADS, "storage")
        self._commit = GroupCommit(self._executor)
        self._memory = _memory_bound(config, disk)
        self._logs: dict[TopicPartition, Log] = {}
        self._unconfigured: set[Log] = set()
        """Logs found at startup that still have the broker's default configuration instead of their topic's."""
        self._found_bytes = 0
        self._futures: FutureLogs | None = None
        self._counts: dict[int, int] | None = None
        """The cached number of logs per directory, keyed by `id(directory)`.

        None means that the counts must be recomputed.
        """
        self._preferred: dict[TopicPartition, ManagedLogDirectory] = {}
        """The requested directory of each log that does not exist yet."""
        self._log_configs = LogConfigCache(config)
        self._retention_queue: list[Log] = []
        self._timestamp_checker = TimestampChecker(self._executor, self._continue_retention)
        self._cleaner = LogCleaner(config, clock, self._executor.submit)
        self.wake: Callable[[Callable[[], None]], object] | None = None
        """A function that schedules a call on the event loop from any thread.

        It lets compaction, retention and checkpointing continue without waiting for the log manager's next periodic
        run.
        """
        self._removals: dict[Log, None] = {}
        """The logs that have segments below their log start offset."""
        self.directories: list[ManagedLogDirectory] = []
        self._is_open = False
        """Whether all logs have been opened. If not, the state is incomplete and must not be checkpointed."""
        self.clean_shutdown_broker_epoch = -1
        """The broker epoch stored by the last clean shutdown, or -1. It is sent as PreviousBrokerEpoch."""
        self.on_directory_failure: Callable[[bytes], None] | None = None
        """Called, from any thread, with the ID of a directory that has gone offline."""
        self._schedule = Schedule(
            clock,
            [
                (1_000, self._flush_due),
                (config.int("replica.high.watermark.checkpoint.interval.ms"), self._checkpoint_high_watermarks),
                (config.int("log.flush.offset.checkpoint.interval.ms"), self._checkpoint_recovery),
                (config.int("log.retention.check.interval.ms"), self._begin_retention),
                (config.int("producer.id.expiration.check.interval.ms"), self._expire_producers),
            ],
        )

    # Startup
    def open(self, cluster_id: str, node_id: int) -> None:
        """Lock and identify all log directories, then open their logs. This blocks.

        Raises:
            StorageError: A directory is in use or belongs to another cluster or node, or no directory is usable.
        """
        paths = self._config.log_dirs
        for path in paths:
            directory = self._directory(path, len(paths))
            try:
                directory.open(cluster_id, node_id, self._entropy)
            except OSError as error:
                if len(paths) == 1:
                    self._abort_startup()
                    fix = _fix_for(path, error)
                    raise StorageError(f"log directory {path} cannot be used: {error}. {fix}") from error
                directory.try_read_id()
                directory.fail(error, "opening it")
            except StorageError:
                self._abort_startup()
                raise
            self.directories.append(directory)
            directory.before_truncation = self._before_truncation
            directory.before_create = self._before_create
        self._check_identities()
        epochs = {directory.clean_epoch for directory in self._online()}
        epoch = epochs.pop() if len(epochs) == 1 else None
        self.clean_shutdown_broker_epoch = -1 if epoch is None else epoch
        for directory in self._online():
            count = self._config.int("num.recovery.threads.per.data.dir")
            for log in load_directory(directory, self._log_configs.default, self._threads, count):
                self._adopt(log)
            self._cleaner.checkpoints.update(directory.written[checkpoint.CLEANER_OFFSETS])
        self._check_online()
        found = [*self._logs.values(), *self._extra_logs()]
        mark_missing_logs(self._online(), found)
        self._unconfigured.update(found)
        self._found_bytes = sum(log.size for log in found)
        self._is_open = True

    def _abort_startup(self) -> None:
        """Undo a startup that failed before any log was loaded.

        This restores the clean shutdown markers and unlocks the log directories.
        """
        for directory in self._online():
            if directory.clean_epoch is not None:
                with suppress(OSError):
                    directory.mark_clean(directory.clean_epoch)
        self.release()

    def _before_truncation(self, log: Log, offset: int) -> None:
        assert isinstance(log.log_dir, ManagedLogDirectory)
        log.log_dir.lower_checkpoints(log, offset)
        if not log.directory.endswith(FUTURE):
            self._cleaner.on_truncated(log.topic, log.partition, offset)
        if self._futures is not None and self._logs.get((log.topic, log.partition)) is log:
            self._futures.truncate(log.topic, log.partition, offset)

    def _before_create(self, log: Log) -> None:
        assert isinstance(log.log_dir, ManagedLogDirectory)
        self._remove_from_checkpoints((log.topic, log.partition), log.log_dir)

    def _remove_from_checkpoints(self, key: TopicPartition, log_dir: ManagedLogDirectory) -> None:
        log_dir.remove_from_checkpoints(key, lambda: self._keys(log_dir))

    def _directory(self, path: str, count: int) -> ManagedLogDirectory:
        directory = ManagedLogDirectory(
            path.rstrip("/"),
            self._disk,
            self._clock,
            max_open_files=max(16, self._config.int("blumfeld.max.open.files") // count),
            max_index_bytes=_INDEX_BYTES // count,
            jitter=self._entropy.randrange,
        )
        directory.memory = self._memory
        directory.on_failure = self._on_directory_failure
        directory.on_roll = self._on_roll
        return directory

    def _check_identities(self) -> None:
        ids = [directory.id for directory in self._online()]
        if len(set(ids)) < len(ids):
            self._abort_startup()
            raise StorageError(
                "two entries of log.dirs have the same directory.id in meta.properties. One is probably a copy "
                "of the other; remove it from log.dirs"
            )
        self._check_online()

    def _check_online(self) -> None:
        if not self._online():
            self.release()
            causes = [f"{d.path}: {d.error}. {_fix_for(d.path, d.error)}" for d in self.directories if d.error]
            raise StorageError(f"no directory in log.dirs can be used: {'. '.join(causes)}")

    def _adopt(self, log: Log) -> None:
        key = (log.topic, log.partition)
        if key in self._logs or log.directory.endswith(FUTURE):
            self.futures.register_loaded(log)
        else:
            self._logs[key] = log

    # Looking up, creating and deleting logs
    def get(self, topic: str, partition: int) -> Log | None:
        """Return the log of a partition, or None if there is none or its directory is offline."""
        log = self._logs.get((topic, partition))
        return log if log is not None and log.log_dir.error is None else None

    def logs(self) -> Iterator[Log]:
        """Return an iterator over all current logs in online directories."""
        return iter([log for log in self._logs.values() if log.log_dir.error is None])

    def create(
        self,
        topic: str,
        partition: int,
        topic_id: bytes,
        overrides: Mapping[str, str] | None = None,
        *,
        directory_id: bytes | None = None,
        holds_data: bool = False,
    ) -> Log:
        """Return a partition's log with the topic's configuration applied, creating it if necessary.

        A new log is placed in the assigned directory `directory_id`. Without an assignment, it is placed in the
        directory that was set with `prefer`, or else in the uncordoned directory with the fewest logs. If `holds_data`
        is true, the replica is known to have records. If those records may be in a directory that is offline or no
        longer in log.dirs, this method raises an error instead of creating an empty log.

        Raises:
            StorageError: No directory is online, or the log is damaged, is unavailable or has another topic ID.
            OSError: The disk failed.
        """
        key = (topic, partition)
        config = self._log_configs.of(overrides)
        log = self._logs.get(key)
        if log is None:
            if (damage := self.damage_of(topic, partition)) is not None:
                raise damage
            log = self._promote_future(key, holds_data)
            if log is None:
                return self._create_log(key, topic_id, config, self._choose_directory(key, directory_id, holds_data))
        elif holds_data:
            self._check_newest(log, directory_id)
        if log.log_dir.error is not None:
            raise StorageError(f"{log.topic_partition} is in log directory {log.log_dir.path}, which is offline")
        if log.topic_id is not None and log.topic_id != topic_id:
            raise StorageError(
                f"{log.directory} belongs to an earlier topic with the same name: its topic id is "
                f"{uuid_to_text(log.topic_id)}, not {uuid_to_text(topic_id)}"
            )
        if log.topic_id is None:
            log.topic_id = topic_id
            log.names_changed = True
        log.update_config(config)
        self._unconfigured.discard(log)
        for stored in self._damaged_logs(key):
            self.set_aside(stored, f"the log is damaged and the partition uses {log.directory} instead")
        return log

    # Logs that have lost records.
    def damage_of(self, topic: str, partition: int) -> CorruptLog | None:
        """Return the error that prevented opening a partition's log, or None if the log is not damaged."""
        for directory in self.directories:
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
        key, log = (topic, partition), self.get(topic, partition)
        if log is None or log not in self._unconfigured:
            return
        log_dir = log.log_dir
        assert isinstance(log_dir, ManagedLogDirectory)
        max_bytes = _VERIFIED_BYTES * log.size // max(self._found_bytes, 1)
        is_compacted = self._log_configs.of(overrides).compact
        maybe_compacted = log.log_end_offset if is_compacted else 0
        try:
            if log_dir.clean_epoch is not None or was_lost:
                verification.check_start(log)
            verification.check_batches(log, max_bytes)
            verification.check_last_batch(log, leader_epoch, is_compacted=is_compacted)
            verification.check_continuity(log, self._cleaner.checkpoints.get(key, maybe_compacted), max_bytes)
        except CorruptLog as damage:
            self._detach(log)
            log.abandon()
            log_dir.damaged[key] = damage
        except OSError as error:
            log_dir.fail(error, f"verifying {log.topic_partition}")
            raise

    def mark_lost(self, stored: StoredLog, message: str) -> None:
        """Mark a partition as damaged because its log was renamed to a stray log.

        `create` then raises `CorruptLog` instead of replacing the missing records with an empty log.
        """
        self._log_dir_of(stored).damaged[stored.topic, stored.partition] = IncompleteLog(message)

    def accept_loss(self, topic: str, partition: int) -> None:
        """Accept the loss of records in a log that is damaged or offline, so that the log can be created again.

        The intact part of a damaged log is opened, and the rest is saved as a stray log. A future log that ends beyond
        the intact part also becomes a stray log. Raises OSError.
        """
        key = (topic, partition)
        for stored in self.stored_logs(key):
            if stored.log is not None and stored.log.offline:
                self._detach(stored.log)
                stored.log.abandon()
        for stored in self._damaged_logs(key):
            log_dir = self._log_dir_of(stored)
            if (
                key not in self._logs
                and not log_dir.offline
                and self._disk.exists(f"{log_dir.path}/{topic}-{partition}")
            ):
                self._open_intact_part(log_dir, key)
            if key in log_dir.damaged:
                self.set_aside(stored, "the log is damaged and the partition continues without its records")

    def _open_intact_part(self, log_dir: ManagedLogDirectory, key: TopicPartition) -> None:
        try:
            log = open_intact_part(log_dir, key, log_dir.damaged[key], self._log_configs.default)
            self._set_aside_longer_future(log)  # Do this first: the lowered checkpoints no longer show the loss.
            self._before_truncation(log, log.log_end_offset)
        except CorruptLog as error:
            _logger.warning("Cannot recover any part of the damaged log of %s-%d: %s", *key, error)
        except OSError as error:
            log_dir.fail(error, f"recovering {key[0]}-{key[1]}")
            raise
        else:
            del log_dir.damaged[key]
            self._logs[key], self._counts = log, None
            self._unconfigured.add(log)  # Retention must wait for the topic's configuration.

    def _set_aside_longer_future(self, log: Log) -> None:
        """Keep a future log that ends beyond `log` as a stray log, because resuming the move would truncate it."""
        future = None if self._futures is None else self._futures.get(log.topic, log.partition)
        if future is None or not future.size or future.log_end_offset <= log.log_end_offset:
            return
        self.set_aside(StoredLog.of(future), f"it has records that {log.directory} has lost")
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
        self._executor.submit(_flush, log, log.log_end_offset)

    def lost_end_offset(self, topic: str, partition: int) -> int:
        """Return the end offset that a damaged log had at the last clean shutdown.

        Return -1 if the offset is unknown.
        """
        key = (topic, partition)
        for directory in self._online():
            if key in directory.damaged and directory.clean_epoch is not None:
                return directory.checkpointed_end(key)
        return -1

    def _create_log(self, key: TopicPartition, topic_id: bytes, config: LogConfig, log_dir: ManagedLogDirectory) -> Log:
        path = f"{log_dir.path}/{key[0]}-{key[1]}"
        if self.ignores_case:
            self._reserve_name(key)
        try:
            if config.preallocate or log_dir.checkpointed_end(
                key
            ):  # Stale entries would make it look lost after a crash.
                self._remove_from_checkpoints(key, log_dir)
            if config.preallocate:
                log = Log.open(path, config, self._disk, self._clock, topic_id=topic_id, log_dir=log_dir)
            else:
                log = Log.create_empty(path, config, topic_id, log_dir)
        except OSError as error:
            log_dir.fail(error, f"creating {key[0]}-{key[1]}")
            raise
        self._logs[key] = log
        if self._counts is not None:
            self._counts[id(log_dir)] += 1
        return log

    @cached_property
    def ignores_case(self) -> bool:
        """Whether a log directory is on a case-insensitive file system, as is usual on macOS and Windows."""
        return any(self._disk.exists(f"{directory.path}/{LOCK.upper()}") for directory in self._online())

    @cached_property
    def _by_lowercase_name(self) -> dict[TopicPartition, TopicPartition]:
        return {(topic.lower(), partition): (topic, partition) for topic, partition in self._logs}

    def _reserve_name(self, key: TopicPartition) -> None:
        """Reserve a new partition's directory name on a case-insensitive file system.

        Raise StorageError if the new name differs only in case from the name of an existing log. Two topics can have
        such names because a controller that runs on a case-sensitive file system accepts both.
        """
        lowercase = (key[0].lower(), key[1])
        other = self._by_lowercase_name.get(lowercase)
        if other is not None and other in self._logs:
            raise StorageError(
                f"cannot store {key[0]}-{key[1]} beside {other[0]}-{other[1]} on a case-insensitive file system. "
                "The topic names differ only in case; delete one of the topics"
            )
        self._by_lowercase_name[lowercase] = key

    def _promote_future(self, key: TopicPartition, holds_data: bool) -> Log | None:
        """Promote the future log of a partition whose current log is missing.

        Return the promoted log, or None if the partition has no future log.
        """
        if self._futures is None or key not in self._futures:
            return None
        offline = ", ".join(directory.path for directory in self.directories if directory.offline)
        if offline and holds_data:
            raise StorageError(
                f"{key[0]}-{key[1]} was being moved from log directory {offline}, which is offline. Repair the "
                "directory and restart the broker"
            )
        return self._futures.promote(*key)

    def _check_newest(self, log: Log, directory_id: bytes | None) -> None:
        """Raise an error if `log` may be an outdated copy of the partition.

        That is the case if the replica is assigned to another log directory, and that directory is offline or holds a
        damaged copy. A move to that directory may have completed, so its copy may be newer than `log`.
        """
        key = (log.topic, log.partition)
        for directory in self.directories:
            if directory.id != directory_id or directory is log.log_dir:
                continue
            if not directory.offline and key in directory.damaged:
                raise directory.damaged[key]
            if directory.offline:
                raise StorageError(
                    f"{log.topic_partition} was moved to log directory {directory.path}, which is offline. "
                    "Repair the directory, or remove it from log.dirs to use the possibly outdated copy in "
                    f"{log.log_dir.path}"
                )

    def _choose_directory(
        self, key: TopicPartition, directory_id: bytes | None, holds_data: bool
    ) -> ManagedLogDirectory:
        online = self._online()
        assigned = directory_id is not None and int.from_bytes(directory_id, "big") >= _RESERVED_IDS
        for directory in self.directories:
            if assigned and directory.id == directory_id:
                if directory.offline:
                    raise StorageError(f"log directory {directory.path} is offline")
                return directory
        if not online:
            raise StorageError("all log directories are offline")
        name = f"{key[0]}-{key[1]}"
        if len(online) < len(self.directories) and (assigned or holds_data):
            offline = ", ".join(directory.path for directory in self.directories if directory.offline)
            raise StorageError(
                f"{name} is not in any online log directory, and {offline} is offline. Repair the directory and "
                "restart the broker"
            )
        if assigned and holds_data:
            assert directory_id is not None
            raise StorageError(
                f"{name} is in the log directory with ID {uuid_to_text(directory_id)}, which is not in log.dirs. Add "
                "that directory to log.dirs and restart the broker"
            )
        preferred = self._preferred.pop(key, None)
        if len(online) == 1:
            return online[0]
        if preferred is not None and not preferred.offline:
            return preferred
        online = [directory for directory in online if not self.is_cordoned(directory)] or online[:1]
        counts = self._counts
        if counts is None:
            counts = dict.fromkeys(map(id, self.directories), 0)
            for log in (*self._logs.values(), *self._extra_logs()):
                counts[id(log.log_dir)] += 1
            if self._futures is None:
                self._counts = counts
        return min(online, key=lambda directory: counts[id(directory)])

    def cordoned_directory_ids(self) -> list[bytes]:
        """Return the IDs of the online directories that are cordoned."""
        return [directory.id for directory in self._online() if self.is_cordoned(directory)]

    def is_cordoned(self, directory: ManagedLogDirectory) -> bool:
        """Return whether a directory is cordoned, which means that it receives no new logs (KIP-1066)."""
        cordoned = self._config.list("cordoned.log.dirs")
        return directory.path in cordoned or ALL_DIRECTORIES in cordoned

    def stored_logs(self, key: TopicPartition | None = None) -> list[StoredLog]:
        """Return the current, future and damaged logs of one partition, or of all partitions."""
        if key is None:
            logs = [*self._logs.values(), *self._extra_logs()]
        else:
            logs = [self._logs[key]] if key in self._logs else []
            logs += () if self._futures is None else self._futures.of(key)
        return [*map(StoredLog.of, logs), *self._damaged_logs(key)]

    def _damaged_logs(self, only: TopicPartition | None) -> list[StoredLog]:
        found = []
        for directory in self.directories:
            for key in directory.damaged if only is None else directory.damaged.keys() & {only}:
                topic_id = None
                with suppress(OSError):  # a log without a topic id is never deleted
                    topic_id = strays.read_topic_id(self._disk, f"{directory.path}/{key[0]}-{key[1]}")
                found.append(StoredLog(*key, topic_id, -1, directory.id, None))
        return found

    def _log_dir_of(self, stored: StoredLog) -> ManagedLogDirectory:
        return next(directory for directory in self.directories if directory.id == stored.directory_id)

    def delete(self, topic: str, partition: int) -> None:
        """Stop serving a partition's logs now, and delete their files after file.delete.delay.ms."""
        for stored in self.stored_logs((topic, partition)):
            self.discard(stored)

    def discard(self, stored: StoredLog) -> None:
        """Close a log and delete its files after file.delete.delay.ms."""
        self._remove_stored(stored, None)

    def set_aside(self, stored: StoredLog, reason: str) -> None:
        """Close a log and rename it to a stray log, which is kept on disk but not served.

        A broker that keeps its logs in memory deletes the log instead.
        """
        self._remove_stored(stored, reason)

    def _remove_stored(self, stored: StoredLog, reason_to_keep: str | None) -> None:
        if stored.log is not None:
            self._detach(stored.log)
            self._dispose_log(stored.log, reason_to_keep)
            return
        key, log_dir = (stored.topic, stored.partition), self._log_dir_of(stored)
        del log_dir.damaged[key]
        path = f"{log_dir.path}/{stored.topic}-{stored.partition}"
        if not log_dir.offline and self._disk.exists(path):
            self._dispose_directory(log_dir, key, path, self._log_configs.default.file_delete_delay_ms, reason_to_keep)

    def _detach(self, log: Log) -> None:
        key = (log.topic, log.partition)
        self._unconfigured.discard(log)
        if self._logs.get(key) is log:
            del self._logs[key]
            if self.ignores_case:
                self._by_lowercase_name.pop((log.topic.lower(), log.partition), None)
            self._counts = None
            self._cleaner.remove(*key)
        if self._futures is not None:
            self._futures.detach(log)

    def _dispose_log(self, log: Log, reason_to_keep: str | None) -> None:
        """Close a log that is no longer registered, and either delete it or keep its files as a stray log."""
        self._unconfigured.discard(log)
        with log.files_lock:
            log.deleted = True
            log.abandon()
            if log.is_on_disk:
                key = (log.topic, log.partition)
                self._dispose_directory(
                    log.log_dir, key, log.directory, log.config.file_delete_delay_ms, reason_to_keep
                )

    def _dispose_directory(
        self, log_dir: LogDirectory, key: TopicPartition, path: str, delay_ms: int, reason_to_keep: str | None
    ) -> None:
        if log_dir.error is not None:
            return
        log_dir.high_watermarks_moved = True
        topic, partition = key
        try:
            if reason_to_keep is not None and log_dir.keeps_strays:
                strays.rename_to_stray(log_dir, path, topic, partition, reason_to_keep)
                return
            target = f"{log_dir.path}/{deleted_name(topic, partition, self._entropy.uuid().hex())}"
            self._disk.rename(path, target)
        except OSError as error:
            log_dir.fail(error, f"deleting {topic}-{partition}")
        else:
            log_dir.schedule_deletion(target, self._clock.time_ms() + delay_ms)

    def update_topic_config(self, topic: str, overrides: Mapping[str, str]) -> None:
        """Apply a topic's complete set of config overrides to all its logs."""
        config = self._log_configs.of(overrides)
        for log in self._logs.values():
            if log.topic == topic:
                log.update_config(config)

    def update_config(self, config: Config, overrides: Callable[[str], Mapping[str, str]]) -> None:
        """Apply a changed broker configuration to all logs. `overrides(topic)` returns a topic's own configs."""
        self._config = config
        self._log_configs = LogConfigCache(config, self._log_configs)
        self._cleaner.update_config(config)
        for log in self._logs.values():
            log.update_config(self._log_configs.of(overrides(log.topic)))

    # Moving logs between directories
    @property
    def futures(self) -> FutureLogs:
        """The registry of future logs, created on first use."""
        if self._futures is None:
            from blumfeld.storage.directories.future_logs import FutureLogs

            self._futures, self._counts = FutureLogs(self._logs, self._dispose_log), None
        return self._futures

    @property
    def has_futures(self) -> bool:
        """Whether any partition has had a future log or a duplicate `topic-N` directory since startup."""
        return self._futures is not None

    def _extra_logs(self) -> Iterable[Log]:
        return () if self._futures is None else self._futures.all()

    def prefer(self, topic: str, partition: int, directory: ManagedLogDirectory) -> None:
        """Set the preferred log directory for a partition whose log has not been created yet."""
        self._preferred.pop((topic, partition), None)
        self._preferred[topic, partition] = directory
        if len(self._preferred) > _MAX_PREFERRED:
            del self._preferred[next(iter(self._preferred))]

    def create_future(self, log: Log, directory: ManagedLogDirectory) -> Log:
        """Create an empty future log for `log` in another directory. Raises OSError."""
        key = (log.topic, log.partition)
        path = f"{directory.path}/{self.futures.name(*key, self._entropy.uuid().hex())}"
        try:
            self._remove_from_checkpoints(key, directory)
            future = Log.open(path, log.config, self._disk, self._clock, topic_id=log.topic_id, log_dir=directory)
        except OSError as error:
            directory.fail(error, f"creating {path}")
            raise
        self.futures.add(future)
        return future

    def is_compacting(self, log: Log) -> bool:
        """Return whether the log is being compacted. No new compaction starts while the log has a future log."""
        return self._cleaner.is_cleaning(log)

    def swap_future(self, topic: str, partition: int) -> Log:
        """Replace a partition's log with its future log, and return the new log.

        The future log must have caught up.
        """
        log = self.futures.swap(topic, partition)
        self._unconfigured.discard(log)
        log.log_dir.high_watermarks_moved = True
        self._cleaner.changed = True  # The cleaner checkpoint moves to the new directory.
        return log

    # Log directories
    def _online(self) -> list[ManagedLogDirectory]:
        return [directory for directory in self.directories if directory.error is None]

    def directory_ids(self) -> list[bytes]:
        """Return the IDs of the online directories, in the order of log.dirs."""
        return [directory.id for directory in self._online()]

    @property
    def first_directory_id(self) -> bytes:
        """The ID of the first directory in log.dirs, even if that directory is offline.

        The value is empty if the ID could not be read.
        """
        return self.directories[0].id

    def directory_of(self, log: Log) -> bytes:
        """Return the ID of the log directory that contains a log."""
        return log.log_dir.id

    def offline_directory_ids(self) -> list[bytes]:
        """Return the IDs of the offline directories, omitting those whose ID could not be read."""
        return [directory.id for directory in self.directories if directory.error is not None and directory.id]

    def _on_directory_failure(self, directory: LogDirectory) -> None:
        if self.on_directory_failure is not None and directory.id:
            self.on_directory_failure(directory.id)

    # Flushing
    def request_flush(self, log: Log, offset: int) -> Future[int]:
        """Flush a log up to `offset` in a worker thread, and return a future for the recovery point.

        Concurrent requests for one log share an fsync. If the log directory is offline or fails, the future raises the
        OSError that took it offline.
        """
        return self._commit.request(log, offset)

    def _on_roll(self, log: Log, base_offset: int) -> None:
        """Flush a rolled segment in the background, so that recovery need not scan it."""
        self._executor.submit(_flush, log, base_offset)

    # Periodic work
    def poll(self, now_ms: int) -> None:
        """Start the flushes, checkpoints, retention, compaction and deletions that are due, without blocking."""
        self._schedule.run(now_ms)
        self._run_retention()
        self._clean(now_ms)
        for directory in self._online():
            due_ms = directory.next_due_ms()
            if due_ms is not None and due_ms <= now_ms:
                self._executor.submit(directory.delete_due_files, now_ms)

    def _flush_due(self, now_ms: int) -> None:
        for directory in self._online():
            for log, since_ms in list(directory.dirty.items()):
                if log.recovery_point >= log.log_end_offset:
                    log.unflushed = False
                    del directory.dirty[log]
                elif now_ms - since_ms >= log.config.flush_ms:
                    directory.dirty[log] = now_ms
                    self._commit.request(log, log.log_end_offset)

    def _logs_in(self, directory: ManagedLogDirectory) -> list[Log]:
        return [log for log in (*self._logs.values(), *self._extra_logs()) if log.log_dir is directory]

    def _keys(self, directory: ManagedLogDirectory) -> list[TopicPartition]:
        """Return the partitions that have a log on disk in `directory`."""
        return [(log.topic, log.partition) for log in self._logs_in(directory) if log.is_on_disk]

    def _checkpoint_high_watermarks(self, now_ms: int) -> None:
        del now_ms
        for directory in self._online():
            if directory.high_watermarks_moved:
                directory.high_watermarks_moved = False
                self._collect_and_write_checkpoints(directory, directory.checkpoint_high_watermarks)

    def _checkpoint_recovery(self, now_ms: int) -> None:
        del now_ms
        for directory in self._online():
            self._collect_and_write_checkpoints(directory, directory.checkpoint_recovery)

    def _collect_and_write_checkpoints(
        self, directory: ManagedLogDirectory, collect: Callable[[list[Log]], Checkpoints]
    ) -> None:
        """Collect the checkpoint offsets of a directory's logs, and then write the checkpoint files.

        The logs are processed in groups, and the event loop runs between the groups. If a log is truncated during the
        collection, the write is skipped.
        """
        logs, as_of = self._logs_in(directory), directory.next_version()
        collected: dict[str, dict[TopicPartition, int]] = {}

        def collect_batch() -> None:
            batch_size = len(logs) if self.wake is None else budgets.CHECKPOINT_LOGS
            for name, offsets in collect(logs[-batch_size:]):
                collected.setdefault(name, {}).update(offsets)
            del logs[-batch_size:]
            if logs and self.wake is not None:
                self.wake(lambda: None if self.wake is None else collect_batch())
            else:
                self._write(directory, collected.items(), as_of)

        collect_batch()

    def _write(self, directory: ManagedLogDirectory, checkpoints: Checkpoints, as_of: int) -> None:
        for name, offsets in checkpoints:
            # Large checkpoints are compared in the worker thread.
            if len(offsets) > budgets.CHECKPOINT_LOGS or directory.written[name] != offsets:
                self._executor.submit(_write_checkpoint, directory, name, offsets, as_of)

    def _clean(self, now_ms: int) -> None:
        """Start or continue log compaction, and write the cleaner's checkpoints if they have changed."""
        cleaner = self._cleaner
        if not cleaner.needs_poll(now_ms):
            return
        logs, futures = self._configured_logs(), self._futures
        if futures is not None:
            logs = (log for log in logs if (log.topic, log.partition) not in futures)
        cleaner.poll(logs, now_ms, self._step_done if self.wake is not None else None)
        if cleaner.changed:
            cleaner.changed = False
            for directory in self._online():
                offsets = {key: cleaner.checkpoints[key] for key in self._keys(directory) if key in cleaner.checkpoints}
                self._write(directory, [(checkpoint.CLEANER_OFFSETS, offsets)], directory.next_version())

    def _step_done(self) -> None:
        """Schedule the compaction to continue on the event loop. This is called in the cleaner thread."""
        wake = self.wake
        if wake is not None:
            wake(self._continue_cleaning)

    def _continue_cleaning(self) -> None:
        if self.wake is not None:  # Otherwise the manager is closing, possibly in another thread.
            self._clean(self._clock.time_ms())

    def _begin_retention(self, now_ms: int) -> None:
        del now_ms
        self._retention_queue = list(self._configured_logs())

    def _configured_logs(self) -> Iterator[Log]:
        return (log for log in self.logs() if log not in self._unconfigured)

    def _run_retention(self) -> None:
        """Run retention and segment deletion for one time slice, and schedule another slice if work remains."""
        now_ms, deadline = self._clock.time_ms(), self._clock.monotonic() + budgets.DEFAULT_SLICE_S
        checked = self._timestamp_checker.collect()
        self._retention_queue += [log for log in checked if self.get(log.topic, log.partition) is log]
        has_more = self._apply_retention(now_ms, deadline) or self._remove_segments(deadline)
        if not self._retention_queue:
            self._timestamp_checker.start()
        if has_more:
            self._continue_retention()

    def _continue_retention(self) -> None:
        """Schedule another time slice of retention on the event loop. This is thread-safe."""
        wake = self.wake
        if wake is not None:
            wake(lambda: None if self.wake is None else self._run_retention())

    def _apply_retention(self, now_ms: int, deadline: float) -> bool:
        """Apply retention to the logs in the retention queue, stopping when `deadline` has passed.

        Return whether the queue still contains logs.
        """
        if not self._retention_queue:
            return False
        while self._retention_queue and self._clock.monotonic() <= deadline:
            log = self._retention_queue.pop()
            if not log.deleted and log.log_dir.error is None:
                try:
                    retention.apply(log, now_ms, self._timestamp_checker.add)
                except OSError as error:
                    log.log_dir.fail(error, f"applying retention to {log.topic_partition}")
                if retention.has_pending_deletions(log) and log not in self._removals:
                    self._removals[log] = None
        if not self._retention_queue and self._removals:
            self._checkpoint_recovery(now_ms)
        return bool(self._retention_queue)

    def _remove_segments(self, deadline: float) -> bool:
        """Delete the segments below each log's checkpointed log start offset, stopping when `deadline` has passed.

        Return True if some segments were deleted and more are waiting.
        """
        deleted_count = 0
        for log in list(self._removals):
            if self._clock.monotonic() > deadline:
                break
            if self._may_remove(log):
                try:
                    deleted_count += retention.remove(log)
                except OSError as error:
                    log.log_dir.fail(error, f"deleting segments of {log.topic_partition}")
            if not self._may_remove(log):
                del self._removals[log]
        return deleted_count > 0 and bool(self._removals)

    def _may_remove(self, log: Log) -> bool:
        return not log.deleted and log.log_dir.error is None and retention.has_pending_deletions(log)

    def _expire_producers(self, now_ms: int) -> None:
        for log in self.logs():
            if log.producers.by_id or log.producers.verifications:
                log.expire_producers(now_ms)

    # Shutdown
    def close(self, broker_epoch: int = -1) -> None:
        """Close all logs, then write the checkpoints and the clean shutdown marker. This blocks."""
        self.wake = None
        self._timestamp_checker.close()
        self._cleaner.close()
        if self._own_executor:
            self._executor.shutdown(wait=True)
        if self._futures is not None:
            with suppress(OSError):  # The error has taken that log directory offline.
                self._futures.finish()
        for directory in self._online() if self._is_open else ():
            logs = self._logs_in(directory)
            try:
                self._close_logs(logs)
                for name, offsets in (
                    *directory.checkpoint_recovery(logs, closed=True),
                    *directory.checkpoint_high_watermarks(logs),
                ):
                    directory.write_checkpoint(name, offsets)
                directory.mark_clean(broker_epoch)
            except OSError as error:
                directory.fail(error, "closing its logs")
        self.release()

    def _close_logs(self, logs: list[Log]) -> None:
        with self._threads.pool(self._config.int("num.recovery.threads.per.data.dir"), "closing") as pool:
            for done in [pool.submit(log.close) for log in logs]:
                done.result()

    def release(self) -> None:
        """Close all files and release all locks without writing anything, as if the process had been killed."""
        self._is_open = False
        self._timestamp_checker.close()
        self._cleaner.close()
        for log in (*self._logs.values(), *self._extra_logs()):
            log.abandon()
        if self._own_executor:
            self._executor.shutdown(wait=True)
        for directory in self.directories:
            directory.unlock()
        self._logs.clear()
        self._unconfigured.clear()
        self._futures = None


def _fix_for(path: str, error: OSError) -> str:
    return (
        full_disk_advice(path)
        if error.errno in DISK_FULL
        else "Repair the directory, or set log.dirs to a different one"
    )


def _flush(log: Log, up_to: int) -> None:
    with suppress(OSError):  # The error has taken the log directory offline.
        log.flush(up_to)


def _memory_bound(config: Config, disk: Disk) -> MemoryBound | None:
    """Return the memory limit of an in-memory disk.

    Return None if the disk is a real one or the limit is disabled.
    """
    max_bytes = config.int("blumfeld.memory.max.bytes")
    if max_bytes < 0 or not getattr(disk, "volatile", False):
        return None
    from blumfeld.env.memory_disk import MemoryDisk

    assert isinstance(disk, MemoryDisk)
    return MemoryBound(max_bytes, lambda: disk.used_bytes)


def _write_checkpoint(
    directory: ManagedLogDirectory, name: str, offsets: dict[TopicPartition, int], as_of: int
) -> None:
    try:
        directory.write_checkpoint(name, offsets, as_of)
    except OSError as error:
        directory.fail(error, f"writing {name}")


__all__ = ["METADATA_TOPIC", "LogManager"]
