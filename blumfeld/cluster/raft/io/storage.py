"""The on-disk state of a Raft replica: the log, snapshots and election state in `__cluster_metadata-0`.

This module recovers the directory after any kind of shutdown and performs the writes that the core requests. All
methods are synchronous. Those documented as blocking wait for the disk and should run in a thread.
"""

from __future__ import annotations

import logging
import threading
from contextlib import suppress
from itertools import pairwise
from typing import TYPE_CHECKING

from blumfeld.cluster.raft import quorum_state
from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT, LogOutline
from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.io import backups, batches, checkpoint, integrity, marker_files
from blumfeld.cluster.raft.io.files import TOPIC_ID
from blumfeld.cluster.raft.io.recovery import recover
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.env import paths
from blumfeld.env.disk import make_durable_directories, room_advice
from blumfeld.protocol.batch import CorruptBatch, RecordBatch, iterate_batches
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.causes import DeletionCause, StrayCause
from blumfeld.storage.directories import strays
from blumfeld.storage.directories.log_directory import LogDirectory
from blumfeld.storage.directories.quarantine import Quarantine
from blumfeld.storage.log.leader_epoch_cache import FILE_NAME as EPOCHS
from blumfeld.storage.log.log_config import LogConfig
from blumfeld.storage.log.unified_log import Log
from blumfeld.storage.producer_state.snapshots import SUFFIX as PRODUCER_SNAPSHOT
from blumfeld.storage.segment.log_segment import SUFFIXES
from blumfeld.storage.segment.scan import BadBatch

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from blumfeld.cluster.raft.core.events import AdvanceLogStart, AppendEpochStart, AppendFetched, AppendVoters
    from blumfeld.cluster.raft.core.options import RaftOptions
    from blumfeld.cluster.raft.core.voters import VoterSet
    from blumfeld.env.environment import Env
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.storage.log.results import AppendResult
    from blumfeld.storage.segment.log_segment import Segment

_log = logging.getLogger("blumfeld.cluster.raft.storage")

_READ_BYTES = 4 << 20
_ROLL_BYTES = 1 << 20


class RaftStorage:
    """The metadata log, snapshots and election state of one replica."""

    def __init__(self, env: Env, directory: str, options: RaftOptions) -> None:
        self._env = env
        self._clock = env.clock
        self._disk = env.disk
        self._options = options
        self.directory = directory
        self.log: Log
        self._strays = strays.ExpiringStrays(env.disk, paths.join(directory, backups.BACKUPS))
        self.vote_floor = marker_files.START
        """The end of a damaged log that this replica discarded and has not fetched again yet."""
        self._deferred: set[integrity.DeferredSegment] = set()
        self._flushed_mark_lock = threading.Lock()
        """The lock that protects the recorded flushed offset during a truncation.

        It stops a concurrent flush from raising that offset.
        """

    # --- Opening and closing ---

    def open(
        self, static_voters: VoterSet, has_other_voters: Callable[[], bool] = lambda: False
    ) -> tuple[LogOutline, quorum_state.ElectionState | None]:
        """Verify and recover the files, and return the `LogOutline` and election state. Blocks on disk I/O.

        Without room for a backup, the log is truncated only if `has_other_voters` or the operator has consented.

        Raises OSError, CorruptBatch, CorruptLog, CorruptQuorumStateError or InconsistentLogError.
        """
        disk, directory = self._disk, self.directory
        make_durable_directories(disk, directory)
        start_offset, possible_damage, invalid_offset, deferred = integrity.verify(disk, directory)
        self._deferred = set(deferred)
        election = self._read_election_state()
        for name in disk.list(self._strays.root) if disk.exists(self._strays.root) else ():
            self._strays.track(paths.join(self._strays.root, name))
        self._strays.delete_due(self._clock.time_ms())
        backup = None if possible_damage is None else self._back_up(possible_damage, has_other_voters)
        log_dir = LogDirectory(paths.parent(directory), disk, self._clock)
        log_dir.strays, log_dir.keeps_strays = self._strays, backup is None and not log_dir.disk_is_memory
        fetched = checkpoint.find_fetched_snapshot(disk, directory)
        if fetched is not None:
            self._lower_flushed_mark(marker_files.START)
            self._drop_log()
        snapshots = checkpoint.scan_snapshots(disk, directory)
        latest = max(snapshots, default=BOOTSTRAP_SNAPSHOT)
        options = self._options
        config = LogConfig(
            max_message_bytes=options.max_batch_bytes,
            retention_bytes=-1,
            retention_ms=-1,
            segment_bytes=options.segment_bytes,
            segment_ms=options.segment_ms,
            file_delete_delay_ms=0,
        )
        # The log is flushed before a snapshot is written, so recovery can start at the latest snapshot.
        log = self.log = Log.open(
            directory,
            config,
            disk,
            self._clock,
            recovery_point=latest.offset,
            log_start_offset=start_offset if fetched is None else fetched.offset,
            topic_id=TOPIC_ID,
            log_dir=log_dir,
        )
        if invalid_offset is not None and log.log_end_offset > invalid_offset:
            log.truncate_to(invalid_offset)  # `Log.open` accepts a wrong base offset or leader epoch.
        if backup is not None:
            log_dir.keeps_strays = True  # until here, the backup had everything that left the log
            _log.warning(
                "The metadata log was recovered up to offset %d: %s. The records from that byte on may have been "
                "flushed and committed, because a power failure can leave the recorded flush offset too low. The "
                "original log is kept for up to seven days in %s. No action is needed after an interrupted write, or "
                "if a majority of the controllers is intact. "
                "Otherwise, if metadata is missing, stop all nodes and pass that directory to `blumfeld recover quorum "
                "--metadata`, which discards all later metadata changes",
                log.log_end_offset,
                possible_damage,
                backup,
            )
        if fetched is not None:
            log.flush()
            self._complete_reset(fetched)
            snapshots = checkpoint.scan_snapshots(disk, directory)
            latest = fetched
        recovered = recover(
            start_offset=log.log_start_offset,
            end_offset=log.log_end_offset,
            epochs=log.epochs.entries,
            snapshots=snapshots,
            control_batches=self._control_batches(max(latest.offset, log.log_start_offset)),
            static_voters=static_voters,
        )
        if recovered.reset_to is not None:
            log.truncate_and_start_at(recovered.reset_to, StrayCause.BELOW_START)
        if recovered.advance_to is not None:
            self._advance(recovered.advance_to)
        with Quarantine.of(log, StrayCause.BELOW_START) as quarantine:
            quarantine.take_files([self._path(id_) for id_ in recovered.obsolete])
        if (
            marker_files.read(disk, directory, marker_files.FLUSHED) is None
        ):  # create it before the flush, which syncs the directory
            marker_files.overwrite(disk, directory, marker_files.FLUSHED, marker_files.START, sync=False)
        self.flush()  # the core treats the whole recovered log as durable
        self._load_vote_floor(recovered.outline.end)
        return recovered.outline, election

    def _back_up(self, damage: str, has_other_voters: Callable[[], bool]) -> str | None:
        """Make a backup that expires, and return its path. Without room, the truncated bytes alone may be kept."""
        try:
            reason = backups.TRUNCATED + strays.expiry_suffix(self._clock.time_ms())
            path = backups.back_up(self._env, self.directory, reason)
            self._strays.track(path)
        except OSError as error:
            if error.errno not in strays.DISK_FULL:
                advice = f"Make sure that {self.directory} is writable"
            elif self._options.may_skip_backup or has_other_voters():
                message = "Truncating the metadata log without a full backup (%s): %s. Later records may be committed"
                _log.warning(message, error, damage)
                return None
            else:
                advice = (
                    "No records were removed, because they may be committed and no other voter has them. "
                    f"{room_advice(self._disk, self.directory)}, then restart this node. To continue without the "
                    f"backup and risk losing the latest metadata changes, restart this node with {strays.SKIP_PROPERTY}"
                    f"=__cluster_metadata-0 and remove that property afterwards"
                )
            problem = f"Cannot back up the metadata log before truncating it ({damage}): {error.strerror or error}"
            raise OSError(error.errno, f"{problem}. {advice}") from error
        return path

    def _load_vote_floor(self, end: OffsetAndEpoch) -> None:
        floor = marker_files.read(self._disk, self.directory, marker_files.VOTE_FLOOR)
        self.vote_floor = marker_files.START
        if floor is not None and marker_files.in_log_order(end) < marker_files.in_log_order(floor):
            self.vote_floor = floor
        elif floor is not None:
            self._disk.remove(paths.join(self.directory, marker_files.VOTE_FLOOR))

    def abandon(self) -> None:
        """Close the log's files without writing to them. This is safe even if `open` failed."""
        if hasattr(self, "log"):
            self.log.abandon()

    def _control_batches(self, offset: int) -> list[BatchInfo]:
        found = []
        while offset < self.log.log_end_offset:
            result = self.log.read(offset, _READ_BYTES)
            for info in batches.iter_batch_infos(
                (result.blocking_read() if result.blocking_read is not None else result).records
            ):
                offset = info.last_offset + 1
                if info.voters is not None or info.kraft_version is not None:
                    found.append(info)
        return found

    def close(self) -> None:
        """Flush and close the log. Blocks on disk I/O."""
        self.log.close()
        self._raise_flushed_mark()

    def read_batch(self, offset: int) -> RecordBatch:
        """Return the batch that starts at `offset`."""
        result = self.log.read(offset, 1)
        return next(iterate_batches((result.blocking_read() if result.blocking_read is not None else result).records))

    def is_verified(self, offset: int) -> bool:
        """Return whether the segment that contains `offset` was checked for damage since the start."""
        return not any(offset in segment.offsets for segment in tuple(self._deferred))

    def verify(self, offset: int) -> bool:
        """Return whether the segment that contains `offset` is intact, and log its damage. Blocks on disk I/O."""
        for segment in tuple(self._deferred):
            if offset in segment.offsets:
                try:
                    with suppress(FileNotFoundError):  # Retention has deleted the segment.
                        segment.verify(self._disk)
                except BadBatch as error:
                    message = "%s is damaged %s. No metadata is lost: the latest snapshot replaces the log up to there"
                    _log.warning(message, segment.path, error)
                    return False
                self._deferred.discard(segment)
        return True

    # --- Election state ---

    def _read_election_state(self) -> quorum_state.ElectionState | None:
        path = paths.join(self.directory, quorum_state.FILE_NAME)
        return quorum_state.decode(self._disk.read_file(path)) if self._disk.exists(path) else None

    def persist_election(self, contents: bytes) -> None:
        """Write the quorum-state file durably. Blocks on disk I/O."""
        self._disk.write_file_atomically(paths.join(self.directory, quorum_state.FILE_NAME), contents)

    # --- Log ---

    def append_epoch_start(self, effect: AppendEpochStart) -> None:
        self.append(batches.epoch_start_batch(effect, timestamp_ms=self._clock.time_ms()), effect.batch)

    def append_voters(self, effect: AppendVoters) -> None:
        self.append(batches.voters_batch(effect.batch, timestamp_ms=self._clock.time_ms()), effect.batch)

    def append(self, data: bytes, batch: BatchInfo) -> None:
        """Append the encoded batch `data` as the leader, and check that the log assigned the offsets in `batch`."""
        result = self.log.append_as_leader(data, batch.epoch, now_ms=self._clock.time_ms(), origin="raft")
        self._check(result, batch)

    def append_fetched(self, effect: AppendFetched) -> None:
        size = sum(batch.size for batch in effect.batches)
        result = self.log.append_as_follower(memoryview(effect.records)[:size])
        self._check(result, effect.batches[-1])

    def _check(self, result: AppendResult, last: BatchInfo) -> None:
        if result.error is ErrorCode.KAFKA_STORAGE_ERROR:
            raise OSError(f"the metadata log is offline: {result.message or self.log.log_dir.error}")
        assert result.error is ErrorCode.NONE, result.message
        assert self.log.log_end_offset == last.last_offset + 1, f"{self.log} should end after {last}"

    def truncate(self, offset: int) -> None:
        with self._flushed_mark_lock:
            self._lower_flushed_mark(self._position_at(min(offset, self.log.recovery_point)))
            self.log.truncate_to(offset)

    def reset(self, id_: OffsetAndEpoch) -> None:
        """Replace the metadata log and older snapshots with a snapshot that was fetched from the leader.

        `install_snapshot` must have validated the snapshot. The snapshot file is first given the suffix `.fetched`, so
        that the next startup can finish an interrupted reset. Without the suffix, that startup would find a log that
        ends below the snapshot and treat the log as damaged.
        """
        self._disk.rename(self._path(id_) + checkpoint.PARTIAL, self._path(id_) + checkpoint.FETCHED)
        self._disk.sync_directory(self.directory)
        with self._flushed_mark_lock:
            self._lower_flushed_mark(marker_files.START)
            self.log.truncate_and_start_at(id_.offset)
        self._complete_reset(id_)

    def _complete_reset(self, id_: OffsetAndEpoch) -> None:
        """Finish a log reset by deleting older snapshots and giving the fetched snapshot its final name."""
        self.remove_snapshots([other for other in self._snapshot_ids() if other < id_])
        self._disk.rename(self._path(id_) + checkpoint.FETCHED, self._path(id_))
        self._disk.sync_directory(self.directory)

    def _drop_log(self) -> None:
        """Delete the remaining files of a log that a fetched snapshot replaces."""
        for name in self._disk.list(self.directory):
            if name.endswith((*SUFFIXES, PRODUCER_SNAPSHOT)) or name == EPOCHS:
                self._disk.remove(paths.join(self.directory, name))
        self._disk.sync_directory(self.directory)

    def advance_start(self, effect: AdvanceLogStart) -> None:
        def is_below(segment: Segment, following: Segment | None) -> bool:
            return following is not None and following.base_offset <= effect.offset

        self._advance(effect.offset)
        self.log.delete_old_segments(is_below, DeletionCause.SNAPSHOT)
        self.remove_snapshots(effect.obsolete)

    def _advance(self, offset: int) -> None:
        log = self.log
        log.update_high_watermark(max(log.high_watermark, offset))
        error = log.advance_log_start_offset(offset)
        assert error is ErrorCode.NONE, error

    def roll_large_segment(self) -> None:
        """Roll the active segment if it has reached 1 MiB.

        This is called after a snapshot, so that retention can delete the records that the snapshot covers.
        """
        if self.log.active.size >= _ROLL_BYTES:
            self.log.roll()

    def empty_trash(self) -> None:
        """Remove the files of deleted segments. Blocks on disk I/O."""
        self.log.log_dir.delete_due_files(self._clock.time_ms())

    def flush(self, up_to: int | None = None) -> None:
        """Flush the log and record the flushed offset. Blocks on disk I/O."""
        self.log.flush(up_to)
        self._raise_flushed_mark()

    def _raise_flushed_mark(self) -> None:
        with self._flushed_mark_lock:
            position = self._position_at(self.log.recovery_point)
            marker_files.overwrite(self._disk, self.directory, marker_files.FLUSHED, position, sync=False)

    def _lower_flushed_mark(self, position: OffsetAndEpoch) -> None:
        marker_files.overwrite(self._disk, self.directory, marker_files.FLUSHED, position, sync=True)

    def _position_at(self, offset: int) -> OffsetAndEpoch:
        """Return `offset` together with the epoch of the preceding record.

        Return `START` (offset 0, epoch 0) if that record is no longer in the log, because a snapshot has replaced it.
        """
        epochs = [epoch for epoch, start in tuple(self.log.epochs.entries) if start < offset]
        return OffsetAndEpoch(offset, epochs[-1]) if epochs else marker_files.START

    # --- Snapshots ---

    def _path(self, id_: OffsetAndEpoch) -> str:
        return paths.join(self.directory, checkpoint.file_name(id_))

    def _snapshot_ids(self) -> list[OffsetAndEpoch]:
        names = [checkpoint.parse_name(name) for name in self._disk.list(self.directory)]
        return [parsed[0] for parsed in names if parsed is not None and parsed[1]]

    def snapshot_size(self, id_: OffsetAndEpoch) -> int:
        return self._disk.size(self._path(id_))

    def open_snapshot(self, id_: OffsetAndEpoch) -> checkpoint.Checkpoint:
        return checkpoint.Checkpoint(self._disk, self._path(id_), id_)

    def write_snapshot(self, id_: OffsetAndEpoch, contents: checkpoint.SnapshotContents) -> None:
        """Flush the log up to the snapshot's end offset, then write the snapshot durably. Blocks on disk I/O."""
        self.flush(id_.offset)
        checkpoint.write(self._disk, self.directory, id_, contents, now_ms=self._clock.time_ms())
        self._strays.delete_due(self._clock.time_ms())

    def remove_snapshots(self, ids: Sequence[OffsetAndEpoch]) -> None:
        for id_ in ids:
            if self._disk.exists(self._path(id_)):
                self._disk.remove(self._path(id_))

    def read_snapshot(self, id_: OffsetAndEpoch, position: int, max_bytes: int) -> tuple[int, Buffer] | None:
        """Read up to `max_bytes` of a snapshot file, starting at `position`.

        Return the file's size and the bytes, or None if the snapshot was deleted. A position beyond the end of the file
        gives no bytes; it is not passed to the OS, which rejects very large positions.
        """
        try:
            file = self._disk.open(self._path(id_), read_only=True)
        except FileNotFoundError:
            return None
        try:
            return file.size, file.read_at(position, max_bytes) if position < file.size else b""
        finally:
            file.close()

    def write_snapshot_part(self, id_: OffsetAndEpoch, position: int, data: Buffer) -> None:
        file = self._disk.open(self._path(id_) + checkpoint.PARTIAL, create=True)
        try:
            if position == 0:
                file.truncate(0)
            assert file.size == position, f"{file.path} has {file.size} bytes, not {position}"
            file.append(data)
        finally:
            file.close()

    def install_snapshot(self, id_: OffsetAndEpoch) -> checkpoint.Checkpoint:
        """Validate a downloaded snapshot and sync it to disk. Blocks on disk I/O.

        Call this before `reset` replaces the log with the snapshot. Raises CorruptBatch.
        """
        partial = self._path(id_) + checkpoint.PARTIAL
        snapshot = checkpoint.Checkpoint(self._disk, partial, id_)
        snapshot.verify()
        file = self._disk.open(partial)
        try:
            file.sync()
        finally:
            file.close()
        return snapshot

    def abandon_snapshot(self, id_: OffsetAndEpoch) -> None:
        partial = self._path(id_) + checkpoint.PARTIAL
        if self._disk.exists(partial):
            self._disk.remove(partial)

    def retention_start(self, outline: LogOutline, now_ms: int) -> OffsetAndEpoch | None:
        """Choose the oldest snapshot to keep under the retention limits of the metadata log, and return its ID.

        That snapshot's end offset should become the log start offset. Return None if no snapshot needs to be deleted.

        Snapshots are given up oldest first, until two conditions hold: the oldest remaining snapshot is within the time
        limit, and the log and snapshots together are within the size limit. The latest snapshot is always kept.
        """
        options = self._options
        ids = outline.snapshots
        sizes = {id_: self.snapshot_size(id_) for id_ in ids}
        total = self.log.size + sum(sizes.values())
        start: OffsetAndEpoch | None = None
        for oldest, following in pairwise(ids):
            too_large = 0 <= options.retention_bytes < total
            if not too_large:
                # Checkpoint 0-0 has no timestamp, so it expires together with the next snapshot.
                age = now_ms - self._timestamp(following if oldest == BOOTSTRAP_SNAPSHOT else oldest)
                if options.retention_ms < 0 or age <= options.retention_ms:
                    break
            total -= sizes[oldest]
            start = following
        return start

    def _timestamp(self, id_: OffsetAndEpoch) -> int:
        try:
            return self.open_snapshot(id_).last_contained_log_timestamp
        except CorruptBatch:
            return 0  # a corrupt snapshot is useless, so treat it as expired
