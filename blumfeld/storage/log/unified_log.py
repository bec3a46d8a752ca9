"""Implements the log of one partition: its segments, offsets, leader epochs and producer state.

The caller checks whether an append is allowed, and sets the high watermark. An open log belongs to the event loop;
other threads may only call `flush`, run a result's `blocking_read`, and use methods that are documented as thread-safe.

Invariants:
- log_start_offset <= last_stable_offset <= high_watermark <= log_end_offset, and recovery_point <= log_end_offset.
- Batch offsets increase within and across segments. `segments` is never empty, and appends go to its last element.
- An append is atomic: a failed write is truncated from the file.
- A crash loses nothing below `recovery_point`.
- After a disk error nothing more is written, and appends and reads return KAFKA_STORAGE_ERROR.

Except for the append fast path, the operations are implemented in the other modules of this package.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from struct import Struct
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.batch import (
    ATTRIBUTES,
    BASE_SEQUENCE,
    HEADER_SIZE,
    LAST_OFFSET_DELTA,
    MAX_TIMESTAMP,
    PREFIX_SIZE,
    PRODUCER_EPOCH,
    PRODUCER_ID,
    TRANSACTIONAL_FLAG,
)
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.causes import DeletionCause, StrayCause
from blumfeld.storage.directories.log_directory import LogDirectory
from blumfeld.storage.log import append, log_validator, new_logs, recovery, removal, truncation
from blumfeld.storage.log import flush as flushing
from blumfeld.storage.log import read as reading
from blumfeld.storage.log.leader_epoch_cache import LeaderEpochs
from blumfeld.storage.log.log_config import FOREVER
from blumfeld.storage.log.log_validator import Origin, PlainHeader
from blumfeld.storage.log.results import (
    AbortedTransaction,
    AppendResult,
    Buffer,
    LookupResult,
    ReadResult,
    TimestampOffset,
)
from blumfeld.storage.producer_state.snapshots import Snapshots
from blumfeld.storage.producer_state.state_manager import Producer, ProducerStates, Verification

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock
    from blumfeld.env.disk import Disk
    from blumfeld.storage.log.extent import Extent, Gaps
    from blumfeld.storage.log.log_config import LogConfig
    from blumfeld.storage.log.record_validator import ValidatedRecords
    from blumfeld.storage.segment.log_segment import Segment

_pack_start: Final = Struct(">qii").pack_into
"""A function that writes the first fields of a batch: the base offset, the length and the leader epoch."""
_NONE: Final = ErrorCode.NONE
FUTURE: Final = "-future"
"""The directory name suffix of a future log, which will replace a log in another log directory."""
MAX_LEADER_EPOCH: Final = 0x7FFFFFFF


class Log:
    """The log of one partition (Kafka's `UnifiedLog`). Open it with `Log.open` or through `LogManager`."""

    __slots__ = (
        "__weakref__",
        "_client_fast_path",
        "_coordinator_fast_path",
        "_latest_epoch",
        "compacted_to",
        "config",
        "deleted",
        "directory",
        "epochs",
        "epochs_written",
        "extent",
        "files_lock",
        "flush_lock",
        "found_epoch",
        "found_start_offset",
        "gaps",
        "generation",
        "has_unsynced_truncation",
        "high_watermark",
        "hints",
        "is_on_disk",
        "log_dir",
        "log_end_offset",
        "log_start_offset",
        "names_changed",
        "names_synced_to",
        "parent_changed",
        "partition",
        "pending_replacements",
        "producers",
        "recovery_point",
        "sealed_to",
        "segments",
        "snapshots",
        "topic",
        "topic_id",
        "topic_id_written",
        "unflushed",
        "unsealed",
    )

    def __init__(self, log_dir: LogDirectory, directory: str, config: LogConfig, topic_id: bytes | None) -> None:
        """Initialize a log that has no segments yet. Callers should use `Log.open`."""
        self.log_dir = log_dir
        self.directory = directory
        self.topic, self.partition = parse_name(directory.rpartition("/")[2])
        self.topic_id = topic_id
        self.topic_id_written = False
        self.segments: list[Segment] = []
        self.log_start_offset = 0
        self.log_end_offset = 0
        self.high_watermark = 0
        self.recovery_point = 0
        self.sealed_to = 0
        """The base offset below which all segments are sealed and durable, including their indexes."""
        self.epochs = LeaderEpochs()
        self.epochs_written = 0
        self._latest_epoch = -1
        self.found_epoch = -1
        """The last entry of the leader epoch file when the log was opened.

        That epoch may have no records.
        """
        self.found_start_offset = 0
        """The log start offset that the checkpoint files implied at startup.

        It is derived from the log start offset checkpoint and the leader epoch checkpoint. If the log actually starts
        later, segments are missing.
        """
        self.extent: Extent | None = None
        """The contents of the log's `extent-checkpoint` file, or None if it has none."""
        self.gaps: Gaps = ()
        """The gaps between segments that the log has inherited, or whose loss was accepted."""
        self.compacted_to = 0
        """An offset that no compaction round has exceeded."""
        self.producers = ProducerStates()
        self.snapshots = Snapshots(log_dir.disk, directory, [])
        self.hints: dict[int, tuple[Segment, int]] = {}
        """A cache that maps the next offset of recent reads to a segment and file position.

        Changing the segments replaces the dict instead of clearing it, so that a read that is still running in a thread
        adds its stale entry to the old one.
        """
        self.generation = 0
        """A counter that truncations increase. Threads compare it to detect that their results are stale."""
        self.unflushed = False
        self.has_unsynced_truncation = False
        """Whether the active segment was truncated since its last sync.

        A crash could undo such a truncation.
        """
        self.unsealed = False
        """Whether the active segment may have been modified.

        If so, closing the log must finalize the segment's indexes.
        """
        self.names_changed = False
        """Whether files were created, renamed or deleted since the log's directory was last synced."""
        self.names_synced_to = -1
        """The base offset of the last segment whose file name is known to be durable, or -1."""
        self.parent_changed = False
        self.deleted = False
        self.is_on_disk = True
        """Whether the log's directory exists. It is created with the first record (`new_logs.py`)."""
        self.pending_replacements: list[tuple[list[Segment], list[Segment]]] = []
        """The new and old segments of each replacement that is adopted, but whose files are not renamed yet."""
        self.flush_lock = threading.Lock()
        self.files_lock = threading.Lock()
        self._apply_config(config)

    @classmethod
    def open(
        cls,
        directory: str,
        config: LogConfig,
        disk: Disk,
        clock: Clock,
        *,
        clean: bool = False,
        recovery_point: int = 0,
        log_start_offset: int = 0,
        high_watermark: int = 0,
        topic_id: bytes | None = None,
        log_dir: LogDirectory | None = None,
        accepts_gaps_below: int | None = None,
    ) -> Log:
        """Open the log in `directory`, creating it if needed. This blocks, so open large logs in a thread.

        If `clean` is true, the log was closed cleanly and needs no recovery. Otherwise the batches from
        `recovery_point` on are validated, and the log is truncated at the first bad one. `log_dir` is the shared log
        directory; by default the log gets a private one. With `accepts_gaps_below`, missing segments are not an error,
        and the log continues after the gaps that begin below that offset.

        Raises:
            CorruptLog: Data below `recovery_point` is damaged or missing.
            OSError: The disk failed.
        """
        if log_dir is None:
            log_dir = LogDirectory(directory.rpartition("/")[0] or ".", disk, clock)
        log = cls(log_dir, directory, config, topic_id)
        recovery.open_log(
            log,
            clean=clean,
            recovery_point=recovery_point,
            log_start_offset=log_start_offset,
            high_watermark=high_watermark,
            accepts_gaps_below=accepts_gaps_below,
        )
        return log

    @classmethod
    def create_empty(cls, directory: str, config: LogConfig, topic_id: bytes, log_dir: LogDirectory) -> Log:
        """Return a new, empty log. Its directory is not created until the first write."""
        log = cls(log_dir, directory, config, topic_id)
        new_logs.init_empty(log)
        return log

    def __repr__(self) -> str:
        return f"Log({self.directory}, {self.log_start_offset}…{self.log_end_offset})"

    # Properties and configuration
    @property
    def topic_partition(self) -> str:
        """The partition's name in the form `topic-N`."""
        return f"{self.topic}-{self.partition}"

    @property
    def active(self) -> Segment:
        """The segment that receives appends."""
        return self.segments[-1]

    @property
    def last_stable_offset(self) -> int:
        """The last stable offset (LSO), up to which read_committed consumers can read.

        It is the first offset of the oldest unstable transaction. A transaction is unstable while it is open, and
        afterwards until its marker is below the high watermark. The LSO never exceeds the high watermark.
        """
        unstable = self.producers.first_unstable_offset
        if unstable < 0:
            return self.high_watermark
        return min(max(unstable, self.log_start_offset), self.high_watermark)

    @property
    def checkpoint_point(self) -> int:
        """The recovery point to store in the checkpoint file.

        It can be lower than `recovery_point`, because a segment's data can be durable while its indexes are not. The
        lower value makes recovery scan such segments and rebuild their indexes.
        """
        point = self.recovery_point
        sealed_to = self.sealed_to
        if point <= sealed_to:
            return point
        following = next((s.base_offset for s in self.segments if s.base_offset > sealed_to), point)
        return max(sealed_to, min(point, following) - 1)

    @property
    def latest_epoch(self) -> int:
        """The latest leader epoch in the log, or -1 if there is none."""
        return self._latest_epoch

    @property
    def size(self) -> int:
        """The total size of all segments in bytes."""
        size = 0
        for segment in self.segments:  # Faster than sum() for one segment, and fetches call this often.
            size += segment.size
        return size

    @property
    def offline(self) -> bool:
        """Whether a disk error has taken the log's directory offline."""
        return self.log_dir.error is not None

    def update_config(self, config: LogConfig) -> None:
        """Apply a new configuration to the log and its segments."""
        if config is not self.config:
            self._apply_config(config)

    def _apply_config(self, config: LogConfig) -> None:
        self.config = config
        if config.flush_ms == FOREVER:
            self.log_dir.dirty.pop(self, None)
        elif self.unflushed:
            self.log_dir.dirty.setdefault(self, self.log_dir.clock.time_ms())
        self._client_fast_path = config.compression_type == "producer" and not config.log_append_time
        self._coordinator_fast_path = (
            config.compression_type in ("producer", "uncompressed") and not config.log_append_time
        )
        for segment in self.segments:
            segment.config = config

    # Appends
    def append_as_leader(
        self,
        records: Buffer,
        leader_epoch: int,
        *,
        now_ms: int,
        origin: Origin = "client",
        verification: Verification | None = None,
        transaction_version: int = 0,
        validated: ValidatedRecords | None = None,
    ) -> AppendResult:
        """Validate one or more batches, assign offsets and `leader_epoch` to them, and write them.

        A single batch that needs only an offset and an epoch takes the fast path in this method. All other cases,
        including every rejection, go through `append.append_as_leader`, which repeats all checks.

        Args:
            records: The batches. A writable buffer is modified in place.
            origin: Sequences are checked only for "client". Batches from "raft" keep their offsets and epochs.
            verification: The guard that `producers.start_verification` returned (KIP-890).
            transaction_version: The version of any transaction markers. From version 2, markers bump the producer
                epoch.
            validated: The result of `validate_records` for the first batch. Without it, this call reads the records.
        """
        if origin == "client" and self._client_fast_path and self.log_dir.error is None:
            view = records if type(records) is memoryview else memoryview(records)
            header = log_validator.plain_header(view, self.config, now_ms)
            if header is not None and log_validator.has_plain_records(view, header, self.config, now_ms, validated):
                producer = None
                producer_id = header[PRODUCER_ID]
                if producer_id >= 0:
                    states = self.producers
                    producer = states.by_id.get(producer_id)
                    plain = producer is not None and producer.continues(
                        header[PRODUCER_EPOCH], header[BASE_SEQUENCE], header[ATTRIBUTES] >= TRANSACTIONAL_FLAG
                    )
                    plain = plain and producer_id not in states.verifications
                else:
                    plain = header[ATTRIBUTES] < TRANSACTIONAL_FLAG
                if plain:
                    return self._append_plain(view, header, producer, leader_epoch, now_ms)
                if verification is not None and header[ATTRIBUTES] >= TRANSACTIONAL_FLAG:
                    producer = self.producers.producer_starting_transaction(
                        producer_id, header[PRODUCER_EPOCH], header[BASE_SEQUENCE], verification
                    )
                    if producer is not None:
                        result = self._append_plain(view, header, producer, leader_epoch, now_ms)
                        if result.error is _NONE:
                            self.producers.begin_transaction(producer, result.base_offset)
                        return result
        elif origin == "coordinator" and self._coordinator_fast_path and self.log_dir.error is None:
            view = memoryview(records)
            header = log_validator.plain_header(view, self.config, now_ms)
            if header is not None and header[ATTRIBUTES] == 0 and header[PRODUCER_ID] < 0:
                return self._append_plain(view, header, None, leader_epoch, now_ms, reserve=True)
        return append.append_as_leader(
            self, records, leader_epoch, now_ms, origin, verification, transaction_version, validated
        )

    def _append_plain(
        self,
        view: memoryview,
        header: PlainHeader,
        producer: Producer | None,
        leader_epoch: int,
        now_ms: int,
        *,
        reserve: bool = False,
    ) -> AppendResult:
        """Write one batch that has passed the checks of the append fast path.

        `producer` is the state of the batch's idempotent producer, if any. If `reserve` is true, the append may use the
        extra memory that an in-memory broker reserves for coordinators.
        """
        size = len(view)
        bound = self.log_dir.memory
        if bound is not None and bound.rejects(size, reserve=reserve):
            return append.memory_limit_error(self, bound)
        base = self.log_end_offset
        delta, max_timestamp = header[LAST_OFFSET_DELTA], header[MAX_TIMESTAMP]
        last = base + delta
        segment = self.segments[-1]
        before = segment.size
        log_dir = self.log_dir
        log_dir.appending = True
        try:
            if segment.should_roll(size, last, max_timestamp, now_ms):
                segment = self.roll()
                before = 0
            if view.readonly:
                patched = bytearray(view[:HEADER_SIZE])
                _pack_start(patched, 0, base, size - PREFIX_SIZE, leader_epoch)
                segment.append([patched, view[HEADER_SIZE:]], size, last, max_timestamp)
            else:
                _pack_start(view, 0, base, size - PREFIX_SIZE, leader_epoch)
                segment.append(view, size, last, max_timestamp)
        except OSError as error:
            return append.roll_back(self, segment, before, error)
        finally:
            log_dir.appending = False
        if leader_epoch != self._latest_epoch:
            self.assign_epoch(leader_epoch, base)
        self.log_end_offset = self.producers.end_offset = last + 1
        if producer is not None:
            producer.add(
                header[PRODUCER_EPOCH], (header[BASE_SEQUENCE] + delta) & 0x7FFFFFFF, last, delta, max_timestamp
            )
        if not self.unflushed:
            self.mark_unflushed(now_ms)
        return AppendResult(_NONE, base, last, -1, self.log_start_offset)

    def is_flush_due(self) -> bool:
        """Return whether the log has at least flush.messages unflushed records."""
        return self.log_end_offset - self.recovery_point >= self.config.flush_messages

    def prefetch_tail(self) -> None:
        """Prefetch the last page of the active segment, so that the next append does not wait for the disk."""
        if self.is_on_disk and self.active.size and self.log_dir.error is None:
            with suppress(OSError):  # The next append reports the error.
                self.active.data.use().is_cached(self.active.size - 1, 1)

    def append_as_follower(self, records: Buffer, leader_epoch: int = MAX_LEADER_EPOCH) -> AppendResult:
        """Append batches that were fetched from the leader, without modifying them. Ignore an incomplete last batch.

        The result is OFFSET_OUT_OF_RANGE if the batches start below the log end offset. The append stops before a batch
        whose epoch is above `leader_epoch`, and the result is UNKNOWN_LEADER_EPOCH if that is the first batch.
        """
        return append.append_as_follower(self, records, leader_epoch, self.log_dir.clock.time_ms())

    def assign_epoch(self, leader_epoch: int, start_offset: int) -> None:
        """Record that `leader_epoch` starts at `start_offset`."""
        self.epochs.assign(leader_epoch, start_offset)
        self._latest_epoch = self.epochs.latest

    def epochs_changed(self) -> None:
        """Refresh the cached latest epoch. Call this after modifying `epochs` directly."""
        self._latest_epoch = self.epochs.latest

    def mark_unflushed(self, now_ms: int) -> None:
        """Record that the log has unflushed changes as of `now_ms`."""
        flushing.mark_unflushed(self, now_ms)

    # Reads
    def read(
        self,
        offset: int,
        max_bytes: int,
        *,
        upper: int | None = None,
        at_least_one: bool = True,
        in_file: bool = False,
    ) -> ReadResult:
        """Read up to `max_bytes` of complete batches, starting with the one that contains `offset`.

        The result is empty at the log end offset or at `upper`, and OFFSET_OUT_OF_RANGE if `offset` is outside the log.

        Args:
            upper: An exclusive limit on the offsets returned.
            at_least_one: Whether to return the first batch even if it exceeds `max_bytes`.
            in_file: Whether a large range of committed batches may be returned as a `FileSlice` instead of bytes.
        """
        return reading.read(self, offset, max_bytes, upper, at_least_one, in_file)

    def has_segment_between(self, offset: int, end: int) -> bool:
        """Return whether the offsets from `offset` up to `end` (exclusive) span more than one segment."""
        return reading.has_segment_between(self, offset, end)

    def aborted_transactions(self, start: int, end: int) -> list[AbortedTransaction]:
        """Return the aborted transactions that overlap the offsets from `start` up to `end` (exclusive)."""
        return reading.aborted_transactions(self, start, end)

    def preload_aborted(self, start: int, result: ReadResult) -> Callable[[], ReadResult] | None:
        """Return a function that does the disk I/O that a read_committed fetch still needs after `read`.

        Call the function in a worker thread, instead of `result.blocking_read`. It finishes the read and loads the
        transaction indexes for the offsets that were read, so that `aborted_transactions` will not block. Return None
        if no disk I/O is needed.
        """
        return reading.preload_aborted(self, start, result)

    def offset_for_timestamp(self, timestamp: int) -> LookupResult:
        """Find the first record whose timestamp is at least `timestamp`, which must not be negative."""
        from blumfeld.storage.log.timestamp_lookup import offset_for_timestamp

        return offset_for_timestamp(self, timestamp)

    def offset_of_max_timestamp(self) -> LookupResult:
        """Find the record with the largest timestamp."""
        from blumfeld.storage.log.timestamp_lookup import offset_of_max_timestamp

        return offset_of_max_timestamp(self)

    def earliest(self) -> TimestampOffset:
        """Return the log start offset with its leader epoch."""
        return TimestampOffset(-1, self.log_start_offset, self.epochs.epoch_at(self.log_start_offset))

    def latest(self) -> TimestampOffset:
        """Return the log end offset with the latest leader epoch."""
        return TimestampOffset(-1, self.log_end_offset, self._latest_epoch)

    def end_offset_for_epoch(self, leader_epoch: int) -> tuple[int, int]:
        """Find the largest known epoch up to `leader_epoch`, and return that epoch and its end offset.

        Return (-1, -1) if the end offset is unknown.
        """
        return self.epochs.end_offset_for(leader_epoch, self.log_end_offset)

    # Offsets
    def update_high_watermark(self, offset: int) -> bool:
        """Set the high watermark, clamped to the log's offset range. Return whether it changed."""
        if offset > self.log_end_offset:
            offset = self.log_end_offset
        if offset < self.log_start_offset:
            offset = self.log_start_offset
        if offset == self.high_watermark:
            return False
        self.high_watermark = offset
        self.log_dir.high_watermarks_moved = True
        if self.producers.unreplicated:
            self.producers.high_watermark_moved(offset)
        return True

    def advance_log_start_offset(self, offset: int) -> ErrorCode:
        """Raise the log start offset, or return OFFSET_OUT_OF_RANGE if `offset` is above the high watermark.

        The next retention check deletes the segments below the new log start offset.
        """
        return removal.advance_log_start_offset(self, offset)

    def expire_producers(self, now_ms: int) -> int:
        """Remove the producers that have been idle for producer.id.expiration.ms, and return their number."""
        return self.producers.expire(now_ms, self.config.producer_id_expiration_ms)

    # Segments
    def roll(self) -> Segment:
        """Start a new active segment at the log end offset. May raise OSError."""
        return append.roll(self, self.log_end_offset)

    def truncate_to(self, offset: int, cause: StrayCause | None = None) -> bool:
        """Move the batches that contain or follow `offset` to a stray log, and return whether there were any.

        The default cause depends on whether the batches are committed. May raise OSError.
        """
        return truncation.truncate_to(self, offset, cause)

    def truncate_and_start_at(self, offset: int, cause: StrayCause = StrayCause.RESTARTED) -> None:
        """Move all records to a stray log, and restart the log at `offset`. May raise OSError."""
        truncation.truncate_and_start_at(self, offset, cause)

    def delete_old_segments(self, deletable: Callable[[Segment, Segment | None], bool], cause: DeletionCause) -> int:
        """Delete the oldest segments while `deletable(segment, next)` is true, and return their number.

        A segment with offsets at or above the high watermark is never deleted. The files are removed after
        file.delete.delay.ms. May raise OSError.
        """
        return removal.delete_old_segments(self, deletable, cause)

    def finish_pending_replacements(self) -> None:
        """Rename the files of all adopted replacements now. The caller holds `files_lock`. May raise OSError."""
        removal.finish_pending_replacements(self)

    # Durability
    def flush(self, up_to: int | None = None) -> int:
        """Make the records below `up_to` (by default all) durable, and return the recovery point.

        This blocks and is thread-safe. On a disk error it takes the log directory offline and raises OSError.
        """
        return flushing.flush(self, up_to)

    def close(self) -> None:
        """Finish the active segment's indexes, write a producer snapshot, flush the log and close its files."""
        flushing.close(self)

    def abandon(self) -> None:
        """Close the log's files without writing anything, as is needed when its directory is offline."""
        flushing.abandon(self)


def parse_name(name: str) -> tuple[str, int]:
    """Parse `topic-N` or `topic-N.<unique>-future` into a topic and partition. Raise ValueError otherwise."""
    own = name.rpartition(".")[0] if name.endswith(FUTURE) else name
    topic, dash, partition = own.rpartition("-")
    if not dash or not topic or not partition.isdigit():
        raise ValueError(f"{name!r} is not a valid partition directory name (expected topic-N)")
    return topic, int(partition)
