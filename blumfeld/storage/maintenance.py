"""Runs the background work on a broker's logs: flushes, checkpoints, retention, compaction, checks and deletions.

The work is scheduled on the event loop, in time slices. Whatever blocks runs in an executor.

Invariant: retention and compaction skip a log found at startup until it has been given its topic's configuration.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Protocol, TypeAlias

from blumfeld.concurrency import budgets
from blumfeld.protocol.internal_topics import INTERNAL_TOPICS
from blumfeld.storage.background_syncs import BackgroundSyncs
from blumfeld.storage.cleaner.log_cleaner import LogCleaner
from blumfeld.storage.coordinator_logs import should_roll
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.directories.checkpoint import TopicPartition
from blumfeld.storage.log import extent, retention, segment_check
from blumfeld.storage.log.flush import GroupCommit, mark_flushed, request_roll_preparation, roll_needs_sync
from blumfeld.storage.retention_summary import RetentionSummary
from blumfeld.storage.schedule import Schedule, is_due
from blumfeld.storage.segment.timestamp_check import TimestampChecker

if TYPE_CHECKING:
    from concurrent.futures import Executor, Future

    from blumfeld.config.kafka_config import Config
    from blumfeld.env.clock import Clock
    from blumfeld.storage.directories.managed_log_directory import ManagedLogDirectory
    from blumfeld.storage.errors import SegmentAltered
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.log_manager import LogManager

Checkpoints: TypeAlias = Iterable[tuple[str, dict[TopicPartition, int]]]
"""The offsets to write to each checkpoint file, as pairs of a file name and the offsets by partition."""


class Replicas(Protocol):
    """The replicas that the logs belong to. The methods are called on the event loop."""

    def is_leader_log(self, log: Log) -> bool:
        """Return whether `log` is the log of a partition's leader."""
        ...

    def has_full_isr(self, log: Log) -> bool:
        """Return whether all replicas of the partition of `log` are in sync."""
        ...

    def on_records_expired(self, log: Log) -> None:
        """Handle retention advancing a leader's log start offset."""
        ...

    def on_records_lost(self, log: Log) -> None:
        """Handle a log that was closed and marked as damaged while the broker was running."""
        ...


class Maintenance:
    """The background work on the logs of one log manager."""

    def __init__(self, manager: LogManager, config: Config, clock: Clock, executor: Executor) -> None:
        self._manager = manager
        self._clock = clock
        self._executor = executor
        self._commit = GroupCommit(executor)
        self._background = BackgroundSyncs(executor)
        self.replicas: Replicas | None = None
        """The owner of the logs. Without one, every log is treated as a leader's."""
        self._retention_queue: list[Log] = []
        self._is_retention_scheduled = False
        self._segment_check: Future[None] | None = None
        self._altered: deque[SegmentAltered] = deque()
        self._summary = RetentionSummary(clock)
        self._timestamp_checker = TimestampChecker(executor, self._continue_retention)
        self.cleaner = LogCleaner(config, clock, executor.submit)
        self.cleaner.may_expire_tombstones = self._may_expire_tombstones
        self.cleaner.may_clean = self._may_clean
        self._is_coordinators_turn = False
        self.wake: Callable[[Callable[[], None]], object] | None = None
        """A function that schedules a call on the event loop from any thread.

        It lets compaction, retention and checkpointing continue without waiting for the next call of `poll`.
        """
        self._removals: dict[Log, None] = {}
        """The logs that have segments below their log start offset."""
        self._schedule = Schedule(
            clock,
            [
                (1_000, self._flush_due),
                (1_000, self._expire_strays),
                (config.int("replica.high.watermark.checkpoint.interval.ms"), self._checkpoint_high_watermarks),
                (config.int("log.flush.offset.checkpoint.interval.ms"), self._checkpoint_recovery),
                (config.int("log.retention.check.interval.ms"), self._begin_retention),
                (config.int("log.retention.check.interval.ms"), self._check_active_segments),
                (config.int("producer.id.expiration.check.interval.ms"), self._expire_producers),
            ],
        )

    def poll(self, now_ms: int) -> None:
        """Start the flushes, checkpoints, retention, compaction and deletions that are due, without blocking."""
        self._close_altered_logs()
        self._prepare_rolls()
        self._schedule.run(now_ms)
        self._clean(now_ms)
        self._checkpoint_cleaner()
        self._shorten_coordinator_logs(now_ms)
        self._run_retention()
        for directory in self._manager.online_directories():
            due_ms = directory.next_due_ms()
            if due_ms is not None and due_ms <= now_ms:
                self._executor.submit(directory.delete_due_files, now_ms)

    # Flushing
    def request_flush(self, log: Log, offset: int) -> Future[int]:
        """Flush a log up to `offset` in a worker thread, and return a future for the recovery point.

        Concurrent requests for one log share an fsync. If the log directory is offline or fails, the future raises the
        OSError that took it offline.
        """
        return self._commit.request(log, offset)

    def flush_in_background(self, log: Log, up_to: int) -> None:
        """Flush a log up to an offset in a worker thread, without waiting for the result."""
        self._background.flush(log, up_to)

    def _prepare_rolls(self) -> None:
        for directory in self._manager.directories:
            while directory.unprepared:
                self._background.prepare_roll(directory.unprepared.popitem()[0])

    def _flush_due(self, now_ms: int) -> None:
        for directory in self._manager.online_directories():
            for log, since_ms in list(directory.dirty.items()):
                if log.recovery_point >= log.log_end_offset:
                    mark_flushed(log)
                elif is_due(now_ms, since_ms, log.config.flush_ms):
                    directory.dirty[log] = now_ms
                    self._commit.request(log, log.log_end_offset)

    # Changes by other programs
    def _check_active_segments(self, now_ms: int) -> None:
        del now_ms
        if self._segment_check is None or self._segment_check.done():
            logs = [log for log in self._configured_logs() if log.is_on_disk and not log.log_dir.disk_is_memory]
            if logs:
                self._segment_check = self._executor.submit(
                    segment_check.check_all, [(log, log.active) for log in logs]
                )

    def isolate(self, error: OSError) -> bool:
        """Schedule the closing of a log if `error` shows that another program has changed its files.

        Return False if the error concerns the whole log directory. This is thread-safe.
        """
        manager = self._manager
        altered = segment_check.classify((log for each in manager.directories for log in manager.logs_in(each)), error)
        if altered is not None:
            self._altered.append(altered)
            self._call_soon(self._close_altered_logs)
        return altered is not None

    def _close_altered_logs(self) -> None:
        while self._altered:
            error = self._altered.popleft()
            if self._manager.damaged.close_altered(error) and self.replicas is not None:
                self.replicas.on_records_lost(error.log)

    # Checkpoints
    def _checkpoint_high_watermarks(self, now_ms: int) -> None:
        del now_ms
        for directory in self._manager.online_directories():
            if directory.high_watermarks_moved:
                directory.high_watermarks_moved = False
                self._collect_and_write_checkpoints(directory, directory.checkpoint_high_watermarks)

    def _checkpoint_recovery(self, now_ms: int) -> None:
        del now_ms
        for directory in self._manager.online_directories():
            self._collect_and_write_checkpoints(directory, directory.checkpoint_recovery)

    def _collect_and_write_checkpoints(
        self, directory: ManagedLogDirectory, collect: Callable[[list[Log]], Checkpoints]
    ) -> None:
        """Collect the checkpoint offsets of a directory's logs, and then write the checkpoint files.

        The logs are processed in groups, and the event loop runs between the groups. If a log is truncated during the
        collection, the write is skipped.
        """
        logs, as_of = self._manager.logs_in(directory), directory.next_version()
        collected: dict[str, dict[TopicPartition, int]] = {}

        def steps() -> Iterator[bool]:
            while True:
                batch_size = len(logs) if self.wake is None else budgets.CHECKPOINT_LOGS
                for name, offsets in collect(logs[-batch_size:]):
                    collected.setdefault(name, {}).update(offsets)
                del logs[-batch_size:]
                if not logs:
                    break
                yield True
            self._write(directory, collected.items(), as_of)

        self._run_steps(steps())

    def _run_steps(self, steps: Iterator[bool]) -> None:
        """Run the next step now, and schedule the others. A closure that scheduled itself would be cyclic garbage."""
        if next(steps, False):
            self._call_soon(lambda: self._run_steps(steps))

    def _call_soon(self, callback: Callable[[], None]) -> None:
        """Schedule a call on the event loop from any thread. The call is skipped if the manager is closing by then."""
        wake = self.wake
        if wake is not None:
            wake(lambda: None if self.wake is None else callback())

    def _write(self, directory: ManagedLogDirectory, checkpoints: Checkpoints, as_of: int) -> None:
        for name, offsets in checkpoints:
            # Large checkpoints are compared in the worker thread.
            if len(offsets) > budgets.CHECKPOINT_LOGS or directory.written[name] != offsets:
                self._executor.submit(_write_checkpoint, directory, name, offsets, as_of)

    # The logs of coordinators
    def _coordinator_logs(self) -> list[Log]:
        manager = self._manager
        return [log for log in manager.logs() if log.topic in INTERNAL_TOPICS and not manager.is_unconfigured(log)]

    def _shorten_coordinator_logs(self, now_ms: int) -> None:
        """Roll the coordinators' logs early, and start deleting or compacting their older segments."""
        logs = self._coordinator_logs()
        for log in logs:
            if should_roll(log):
                self._roll(log)
            if log.extent is not None and log.extent.start_offset < log.log_start_offset:
                self._executor.submit(_flush_and_record_start, log)
            if retention.has_pending_deletions(log):
                self._retention_queue.append(log)
        self._start_cleaning(logs, now_ms)

    def _roll(self, log: Log) -> None:
        if roll_needs_sync(log):  # Leave the roll to the next poll.
            request_roll_preparation(log)
            return
        try:
            log.roll()
        except OSError as error:
            log.log_dir.fail(error, f"rolling {log.topic_partition}")

    def _start_cleaning(self, logs: list[Log], now_ms: int) -> None:
        rolled = (log for log in logs if len(log.segments) > 1)
        if self.cleaner.start(rolled, now_ms, self._step_done if self.wake is not None else None):
            self._is_coordinators_turn = False

    def _may_expire_tombstones(self, log: Log) -> bool:
        """Return False for a coordinator's log while a replica is out of sync.

        These logs are compacted often, so a replica that is away for longer than delete.retention.ms would miss
        tombstones and markers. As a coordinator, it would restore deleted offsets or never end a transaction.
        """
        return log.topic not in INTERNAL_TOPICS or self.replicas is None or self.replicas.has_full_isr(log)

    # Compaction
    def _may_clean(self, log: Log) -> bool:
        """Return whether a log is still in use, and is not being moved to another log directory."""
        manager = self._manager
        is_moving = manager.has_futures and (log.topic, log.partition) in manager.futures
        return not is_moving and manager.get(log.topic, log.partition) is log

    def _clean(self, now_ms: int) -> None:
        """Continue the running round, or start one on a log that is not a coordinator's."""
        cleaner = self.cleaner
        if not cleaner.needs_poll():
            return
        # The logs of coordinators would always be the dirtiest. They are started separately, so that others get a turn.
        logs = (log for log in self._configured_logs() if log.topic not in INTERNAL_TOPICS)
        was_busy = cleaner.busy
        cleaner.poll(logs, now_ms, self._step_done if self.wake is not None else None)
        if cleaner.busy and not was_busy:
            self._is_coordinators_turn = True

    def _checkpoint_cleaner(self) -> None:
        cleaner = self.cleaner
        if cleaner.changed:
            cleaner.changed = False
            for directory in self._manager.online_directories():
                offsets = {
                    key: cleaner.checkpoints[key]
                    for key in self._manager.partitions_in(directory)
                    if key in cleaner.checkpoints
                }
                self._write(directory, [(checkpoint.CLEANER_OFFSETS, offsets)], directory.next_version())

    def _step_done(self) -> None:
        """Schedule the compaction to continue on the event loop. This is called in the cleaner thread."""
        self._call_soon(self._continue_cleaning)

    def _continue_cleaning(self) -> None:
        """Continue the running round, and then start the next. The coordinators' logs and the others take turns."""
        cleaner, now_ms = self.cleaner, self._clock.time_ms()
        if cleaner.busy:
            self._clean(now_ms)
        if not cleaner.busy and self._is_coordinators_turn:
            self._start_cleaning(self._coordinator_logs(), now_ms)
        if not cleaner.busy:
            self._clean(now_ms)
        if not cleaner.busy and cleaner.has_advanced:
            self._start_cleaning(self._coordinator_logs(), now_ms)
        if not cleaner.busy:
            self._checkpoint_cleaner()  # Until then `poll` does it, because the file lists all logs.

    # Retention
    def _begin_retention(self, now_ms: int) -> None:
        del now_ms
        self._retention_queue = list(self._configured_logs())

    def _configured_logs(self) -> Iterator[Log]:
        return (log for log in self._manager.logs() if not self._manager.is_unconfigured(log))

    def _run_retention(self) -> None:
        """Run retention and segment deletion for one time slice, and schedule another slice if work remains."""
        now_ms, deadline = self._clock.time_ms(), self._clock.monotonic() + budgets.DEFAULT_SLICE_S
        checked = self._timestamp_checker.collect()
        self._retention_queue += [log for log in checked if self._manager.get(log.topic, log.partition) is log]
        has_more = self._apply_retention(now_ms, deadline) or self._remove_segments(deadline)
        if not self._retention_queue:
            self._timestamp_checker.start()
            self._summary.log_if_due()
        if has_more:
            self._continue_retention()

    def _continue_retention(self) -> None:
        """Schedule another time slice of retention on the event loop. This is thread-safe."""
        if self.wake is not None and not self._is_retention_scheduled:  # Else each poll would add a slice per turn.
            self._is_retention_scheduled = True
            self._call_soon(self._resume_retention)

    def _resume_retention(self) -> None:
        self._is_retention_scheduled = False
        self._run_retention()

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
                    self._apply_retention_to(log, now_ms)
                except OSError as error:
                    log.log_dir.fail(error, f"applying retention to {log.topic_partition}")
                if retention.has_pending_deletions(log):
                    self._removals[log] = None
                    self.flush_in_background(log, 0)  # This records the log start offset, and syncs no records.
        if not self._retention_queue and self._removals:
            self._checkpoint_recovery(now_ms)
        return bool(self._retention_queue)

    def _apply_retention_to(self, log: Log, now_ms: int) -> None:
        replicas, start = self.replicas, log.log_start_offset
        if replicas is not None and not replicas.is_leader_log(log):
            retention.apply_as_follower(log)
            return
        retention.apply(log, now_ms, self._timestamp_checker.add, self._summary.add)
        if replicas is not None and log.log_start_offset != start:
            replicas.on_records_expired(log)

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

    def _expire_strays(self, now_ms: int) -> None:
        for directory in self._manager.online_directories():
            if directory.strays:
                self._executor.submit(directory.strays.delete_due, now_ms)

    def _expire_producers(self, now_ms: int) -> None:
        for log in self._manager.logs():
            if log.producers.by_id or log.producers.verifications:
                log.expire_producers(now_ms)

    def close(self) -> None:
        """Stop compaction and the timestamp checks. This blocks."""
        self.wake = None
        self._background.cancel()  # Closing a log flushes it.
        self._timestamp_checker.close()
        self.cleaner.close()
        self._summary.log()


def _flush_and_record_start(log: Log) -> None:
    start = log.log_start_offset
    try:
        log.flush()
        extent.record(log, flushed_start=start)
    except OSError as error:
        if not log.deleted:
            log.log_dir.fail(error, f"recording the log start offset of {log.topic_partition}")


def _write_checkpoint(
    directory: ManagedLogDirectory, name: str, offsets: dict[TopicPartition, int], as_of: int
) -> None:
    try:
        directory.write_checkpoint(name, offsets, as_of)
    except OSError as error:
        directory.fail(error, f"writing {name}")
