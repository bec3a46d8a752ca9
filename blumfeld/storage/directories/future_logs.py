"""Manages future logs: the copies through which partitions move between log directories (KIP-113).

A future log is stored in a directory named `topic-N.<unique>-future`. It replaces the partition's current log in three
steps, so that a crash at any point leaves a complete log:
1. `prepare` (in a thread) flushes the future log and renames its directory to `topic-N`.
2. `FutureLogs.swap` makes the future log current once it has all records. This happens only in memory. The replaced log
   is called the "former log" from then on.
3. `FutureLogs.drop_former` deletes the former log once the new one is durable.

Invariants:
- Between steps 1 and 3, two directories have the partition's name. The longer log contains all records of the other, so
  `FutureLogs.choose` picks it at the next startup.
- Flushed records stay durable, because the former log is deleted only after the new one has been flushed.
- No compaction starts while a partition has a future log. Otherwise the future log could receive a value but miss its
  tombstone. Copying waits for a compaction that is already running.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.causes import DeletionCause, StrayCause
from blumfeld.storage.errors import CorruptLog, StorageError
from blumfeld.storage.log.flush import mark_names_changed
from blumfeld.storage.log.leader_epoch_cache import LeaderEpochs
from blumfeld.storage.log.unified_log import FUTURE
from blumfeld.storage.log.verification import check_continuity, check_start

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Records
    from blumfeld.storage.directories.checkpoint import TopicPartition
    from blumfeld.storage.log.unified_log import Log

_logger = logging.getLogger("blumfeld.storage.future_logs")

_UNLIMITED = 1 << 62


# Copying
def resume(future: Log, current: Log) -> None:
    """Check the records that a future log already has when its move starts or resumes. May raise OSError.

    The current log may have lost records in a crash, so the records that it lacks are saved as a stray log. If the
    future log has lost a segment, it is emptied, because copying only appends and would never fill the gap.
    """
    while True:  # Each round removes one diverging leader epoch.
        shared_end = _shared_end(future, current) if future.latest_epoch >= 0 else current.log_end_offset
        offset = max(shared_end, current.log_start_offset, future.segments[0].base_offset)
        if offset >= future.log_end_offset:
            break
        future.truncate_to(offset, StrayCause.SUPERSEDED)  # Its high watermark may be too low to judge the records.
    if future.size and not _has_all_segments(future):
        _logger.warning("Copying %s again, because a segment of %s may be missing", current.directory, future.directory)
        future.truncate_and_start_at(current.segments[0].base_offset, StrayCause.DUPLICATE)


def _shared_end(future: Log, current: Log) -> int:
    """Return the offset at which the last leader epoch that two logs can share ends in the shorter one."""
    epoch, end = current.end_offset_for_epoch(min(future.latest_epoch, current.latest_epoch))
    return min(end, future.end_offset_for_epoch(epoch)[1], future.log_end_offset)


def truncate_to_match(future: Log, current: Log) -> None:
    """Truncate `future` to the records that it shares with `current` (KIP-101). May raise OSError.

    After a crash, `current` can start at a lower offset than before, because the log start offset is checkpointed only
    periodically. Records cannot be prepended to a log, so if `current` starts before `future`, then `future` is emptied
    and copying starts again.
    """
    while current.log_start_offset >= future.segments[0].base_offset < future.log_end_offset:
        truncation_offset = _shared_end(future, current)
        if truncation_offset == future.log_end_offset:
            return
        if truncation_offset <= future.segments[0].base_offset:
            break
        future.truncate_to(truncation_offset, StrayCause.DUPLICATE)
    if future.log_end_offset != current.segments[0].base_offset:
        future.truncate_and_start_at(current.segments[0].base_offset, StrayCause.DUPLICATE)


def append_from(future: Log, current: Log, records: Records) -> None:
    """Append records that were read from the current log to the future log.

    If the future log ends below the current log's start offset, the future log is first emptied and restarted at that
    offset. The high watermark is copied too.

    Raises:
        StorageError: The future log rejected the records.
        OSError: The disk failed.
    """
    start = current.log_start_offset
    if future.log_end_offset < start:
        # The first batch can begin before the start offset, or after it if compaction has removed records.
        first = min(RecordBatch(records).base_offset, start) if len(records) else start
        future.truncate_and_start_at(first, StrayCause.DUPLICATE)
    if len(records):
        result = future.append_as_follower(records)
        if result.error is not ErrorCode.NONE:
            raise StorageError(f"cannot copy {current.topic_partition} to {future.directory}: {result.message}")
    future.update_high_watermark(current.high_watermark)


# Swapping
def prepare(future: Log) -> None:
    """Flush a future log and rename its directory to `topic-N`. Call this in a worker thread.

    This is the first step of replacing a partition's log with its future log.

    Raises:
        StorageError: The target directory already exists.
        OSError: The disk failed.
    """
    future.flush()
    log_dir = future.log_dir
    target = f"{log_dir.path}/{future.topic}-{future.partition}"
    with future.flush_lock, future.files_lock:
        if future.deleted or future.directory == target:
            return
        if log_dir.disk.exists(target):
            raise StorageError(f"cannot rename the future log because {target} already exists")
        with log_dir.lock:  # Files are opened by path under this lock.
            log_dir.disk.rename(future.directory, target)
            _update_paths(future, target)
    log_dir.disk.sync_directory(log_dir.path)


def _update_paths(log: Log, directory: str) -> None:
    old = log.directory
    log.log_dir.on_renamed(old, directory)
    log.directory = log.snapshots.directory = directory
    for segment in log.segments:
        for holder in (segment.data, segment.offset_index, segment.time_index, segment.txn_index):
            holder.path = directory + holder.path.removeprefix(old)


def _transfer_state(future: Log, current: Log) -> None:
    """Transfer the producer state, leader epochs, offsets and config of the current log to its future log.

    This is necessary because the future log cannot rebuild all of that state from the records that it has copied.
    """
    assert future.log_end_offset == current.log_end_offset, "the future log must have caught up before the swap"
    snapshot_offset = future.producers.snapshot_offset
    future.producers, current.producers = current.producers, future.producers
    future.producers.snapshot_offset = snapshot_offset
    future.epochs, future.epochs_written = LeaderEpochs(current.epochs.entries), -1
    future.epochs_changed()
    mark_names_changed(future)  # Make the next flush write the leader epochs.
    future.log_start_offset = current.log_start_offset
    future.high_watermark = current.high_watermark
    future.compacted_to = current.compacted_to
    future.update_config(current.config)


def _set_topic_id(log: Log, topic_id: bytes) -> None:
    """Set a log's topic ID if it has none, for example because a crash lost partition.metadata.

    Without a topic ID, the log would become a stray log, which is kept on disk but not served.
    """
    if log.topic_id is None:
        log.topic_id = topic_id
        mark_names_changed(log)


def _newest_epoch(log: Log) -> int:
    """Return the last leader epoch of a log.

    If the log is empty, return the last epoch that was in its leader epoch checkpoint file when the log was opened. An
    unclean election adds an entry to that file even if the log has no records.
    """
    return log.latest_epoch if log.size else log.found_epoch


def _contains(log: Log, other: Log) -> bool:
    """Return whether `log` is known to have every record of `other`, which is another copy of the same partition.

    The check compares leader epochs and end offsets, and requires that `log` has no missing segments.
    """
    if not other.size:
        return True
    epoch, end = log.end_offset_for_epoch(other.latest_epoch)
    return epoch == other.latest_epoch and end >= other.log_end_offset and _has_all_segments(log)


def _has_all_segments(log: Log) -> bool:
    """Return whether a log found at startup is known to have all of its segment files.

    The result can be false for a complete log, because compaction can also leave a gap between two segments.
    """
    try:
        check_start(log)
        check_continuity(log, known=(), max_bytes=_UNLIMITED)
    except CorruptLog:
        return False
    return True


def _rank(log: Log) -> tuple[int, int, bool]:
    return _newest_epoch(log), log.log_end_offset, _has_all_segments(log)


class FutureLogs:
    """The logs that a partition can have on this broker in addition to its current log.

    A future log is the destination of a move between log directories. A former log has been replaced by its future log
    but is not deleted yet. A duplicate is a second `topic-N` directory that was found at startup.

    Args:
        current: The log manager's table of current logs, which this class updates.
        dispose: Deletes a log or keeps it as a stray log, depending on the cause.
    """

    def __init__(
        self, current: dict[TopicPartition, Log], dispose: Callable[[Log, DeletionCause | StrayCause], None]
    ) -> None:
        self._current = current
        self._dispose = dispose
        self._futures: dict[TopicPartition, Log] = {}
        self._former: dict[TopicPartition, Log] = {}
        self._duplicates: dict[TopicPartition, list[Log]] = {}
        """Additional logs found at startup under the same `topic-N` name as a current log."""

    def __iter__(self) -> Iterator[Log]:
        return iter(list(self._futures.values()))

    def __contains__(self, key: TopicPartition) -> bool:
        return key in self._futures

    def get(self, topic: str, partition: int) -> Log | None:
        """Return the future log of a partition, or None."""
        return self._futures.get((topic, partition))

    def all(self) -> Iterable[Log]:
        """Return all future, former and duplicate logs."""
        if not (self._futures or self._former or self._duplicates):
            return ()
        duplicates = [log for logs in self._duplicates.values() for log in logs]
        return [*self._futures.values(), *self._former.values(), *duplicates]

    def of(self, key: TopicPartition) -> list[Log]:
        """Return the future, former and duplicate logs of one partition."""
        logs = [table[key] for table in (self._futures, self._former) if key in table]
        return [*logs, *self._duplicates.get(key, ())]

    def detach(self, log: Log) -> None:
        """Unregister a future, former or duplicate log, without closing or deleting it.

        If the partition has no current log but still has a duplicate (a second `topic-N` directory found at startup),
        that duplicate becomes the current log.
        """
        key = (log.topic, log.partition)
        for table in (self._futures, self._former):
            if table.get(key) is log:
                del table[key]
        duplicates = [duplicate for duplicate in self._duplicates.pop(key, ()) if duplicate is not log]
        if duplicates and key not in self._current:
            self._current[key] = duplicates.pop()
        if duplicates:
            self._duplicates[key] = duplicates

    @staticmethod
    def name(topic: str, partition: int, unique: str) -> str:
        """Return the directory name of a future log."""
        return f"{topic}-{partition}.{unique}{FUTURE}"

    # Startup
    def register_loaded(self, log: Log) -> None:
        """Register a log found at startup as either a future log or a duplicate of a partition's current log."""
        key = (log.topic, log.partition)
        if not log.directory.endswith(FUTURE):
            self._duplicates.setdefault(key, []).append(log)
        elif key in self._futures:
            self._dispose(log, StrayCause.SUPERSEDED)
        else:
            self._futures[key] = log

    def choose(self, topic: str, partition: int, topic_id: bytes, directory_id: bytes) -> None:
        """Choose a partition's current log if several log directories contain a copy of it. May raise OSError.

        Copies with a topic ID other than `topic_id` are not eligible. The others are ranked by leader epoch, then by
        end offset, then by whether they have all segments. The chosen copy is flushed before any other is removed,
        because until then the only durable version of its records may be in another copy.

        If a copy may have records that the chosen copy lacks, it becomes a permanent stray log. Of the remaining
        copies, the one in the log directory `directory_id` becomes the future log, and the others become stray logs
        that expire.
        """
        key = (topic, partition)
        future = self._futures.get(key)
        if future is not None:
            if future.topic_id not in (None, topic_id):
                self._dispose(self._futures.pop(key), StrayCause.WRONG_TOPIC_ID)
            _set_topic_id(future, topic_id)
        duplicates = self._duplicates.pop(key, None)
        if duplicates is None:
            return
        copies = [self._current.pop(key), *duplicates]
        candidates = [log for log in copies if log.topic_id in (None, topic_id) and log.log_dir.error is None]
        best = None
        if candidates:
            best = max(candidates, key=lambda log: (_rank(log), log.log_dir.id == directory_id))
            self._current[key] = best
            copies.remove(best)
            _logger.info("Using %s as the log of %s-%d", best.directory, topic, partition)
            best.flush()
        for log in copies:
            if best is None or log not in candidates or not _contains(best, log):
                self._dispose(log, StrayCause.SUPERSEDED)
            elif log.log_dir.id == directory_id and key not in self._futures:
                self._futures[key] = log
                _set_topic_id(log, topic_id)
                if not _has_all_segments(log):  # The copy is named `topic-N`, so a later startup could choose it.
                    log.truncate_and_start_at(best.segments[0].base_offset, StrayCause.DUPLICATE)
            else:
                self._dispose(log, StrayCause.DUPLICATE)

    # Normal operation
    def add(self, log: Log) -> None:
        """Register a newly created future log."""
        self._futures[log.topic, log.partition] = log

    def drop(self, topic: str, partition: int) -> None:
        """Delete the future log of a partition, if there is one."""
        log = self._futures.pop((topic, partition), None)
        if log is not None:
            self._dispose(log, DeletionCause.MOVE)

    def swap(self, topic: str, partition: int) -> Log:
        """Make the future log the partition's current log, in memory only, and return it."""
        key = (topic, partition)
        future, current = self._futures.pop(key), self._current[key]
        _transfer_state(future, current)
        self._current[key], self._former[key] = future, current
        _logger.info("Future log %s has replaced %s", future.directory, current.directory)
        return future

    def truncate(self, topic: str, partition: int, offset: int) -> None:
        """Truncate a partition's future and former logs to `offset`, if they extend beyond it."""
        for others in (self._futures, self._former):
            log = others.get((topic, partition))
            if log is not None and log.log_dir.error is None and log.log_end_offset > offset:
                with suppress(OSError):  # The error has taken that log directory offline.
                    log.truncate_to(offset, StrayCause.DUPLICATE)

    def drop_former(self, topic: str, partition: int) -> None:
        """Delete the log that a partition used before `swap` replaced it with the future log."""
        log = self._former.pop((topic, partition), None)
        if log is not None:
            self._dispose(log, DeletionCause.MOVE)

    def promote(self, topic: str, partition: int) -> Log | None:
        """Promote a partition's future log to its current log. The partition must not have a current log.

        Raises StorageError or OSError.
        """
        future = self._futures.get((topic, partition))
        if future is not None:
            prepare(future)
            del self._futures[topic, partition]
            self._current[topic, partition] = future
        return future

    def finish(self) -> None:
        """Complete the log directory moves that have been swapped: flush each new log and delete the log it replaced.

        Call this before a clean shutdown. It blocks. A replaced log is kept if its new log is damaged or cannot be
        flushed.
        """
        for key in list(self._former):
            if key in self._current:
                with suppress(OSError):  # The flush has reported the error to its log directory.
                    self._current[key].flush()
                    self.drop_former(*key)
