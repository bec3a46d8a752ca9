"""Inspection and renaming of a stopped node's partition logs, without opening them through the log manager."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.raft.io.files import segment_files
from blumfeld.protocol.batch import BASE_OFFSET, LAST_OFFSET_DELTA, LEADER_EPOCH, LEADER_EPOCH_AT
from blumfeld.protocol.internal_topics import METADATA_TOPIC
from blumfeld.storage.causes import StrayCause
from blumfeld.storage.directories import checkpoint, strays
from blumfeld.storage.log import leader_epoch_cache
from blumfeld.storage.log.unified_log import FUTURE, parse_name
from blumfeld.storage.segment.scan import BadBatch, scan, scan_checked

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from blumfeld.env.disk import Disk
    from blumfeld.env.environment import Env

_CHECKPOINTS = (
    checkpoint.RECOVERY_POINTS,
    checkpoint.LOG_START_OFFSETS,
    checkpoint.HIGH_WATERMARKS,
    checkpoint.CLEANER_OFFSETS,
)


class PartitionLog(NamedTuple):
    """A summary of one partition log on disk: its path, topic ID, size and end offset.

    `last_epoch` is the leader epoch of the last batch, or -1 if the log has no batches.
    """

    path: str
    topic: str
    partition: int
    topic_id: bytes | None
    size_bytes: int
    last_epoch: int
    end_offset: int

    @property
    def key(self) -> tuple[str, int]:
        return self.topic, self.partition

    @property
    def log_dir(self) -> str:
        return self.path.rpartition("/")[0]

    @property
    def is_permanent(self) -> bool:
        return strays.expiry_ms(self.path) is None

    @property
    def is_empty(self) -> bool:
        """Whether no record was ever written to the log."""
        return self.end_offset == 0 and self.size_bytes == 0


def live_logs(disk: Disk, log_dir: str) -> Iterator[PartitionLog]:
    """Yield the logs in a log directory that a broker would open."""
    for name in disk.list(log_dir):
        try:
            topic, partition = parse_name(name)
        except ValueError:
            continue
        if topic != METADATA_TOPIC and not name.endswith(FUTURE) and disk.is_directory(f"{log_dir}/{name}"):
            yield _inspect(disk, f"{log_dir}/{name}", topic, partition)


def stray_logs(disk: Disk, log_dir: str) -> Iterator[PartitionLog]:
    """Yield the stray logs in a log directory."""
    for stray in strays.list_strays(disk, log_dir):
        yield _inspect(disk, stray.path, stray.topic, stray.partition)


def _inspect(disk: Disk, path: str, topic: str, partition: int) -> PartitionLog:
    segments = segment_files(disk, path)
    last_epoch, end_offset = -1, segments[-1][0] if segments else 0
    for _, segment in reversed(segments):
        file = disk.open(segment, read_only=True)
        try:
            with suppress(BadBatch):
                for _, header, _ in scan_checked(file, 0, file.size):
                    last_epoch, end_offset = (
                        header[LEADER_EPOCH],
                        max(end_offset, header[BASE_OFFSET] + header[LAST_OFFSET_DELTA] + 1),
                    )
        finally:
            file.close()
        if last_epoch >= 0:
            break
    size_bytes = sum(disk.size(segment) for _, segment in segments)
    return PartitionLog(path, topic, partition, strays.read_topic_id(disk, path), size_bytes, last_epoch, end_offset)


def remove_from_checkpoints(disk: Disk, log_dir: str, keys: Collection[tuple[str, int]]) -> None:
    """Remove partitions from a directory's checkpoints, so that the next open scans their logs from the start."""
    if disk.exists(f"{log_dir}/{checkpoint.CLEAN_SHUTDOWN}"):
        disk.remove(f"{log_dir}/{checkpoint.CLEAN_SHUTDOWN}")
    for name in _CHECKPOINTS:
        with suppress(FileNotFoundError, leader_epoch_cache.MalformedCheckpoint):
            offsets = checkpoint.decode_offsets(disk.read_file(f"{log_dir}/{name}"))
            kept = {key: offset for key, offset in offsets.items() if key not in keys}
            disk.write_file_atomically(f"{log_dir}/{name}", checkpoint.encode_offsets(kept))
    disk.sync_directory(log_dir)


def free_log_name(env: Env, log: PartitionLog) -> None:
    """Move a partition log out of the way, so that its directory name can be reused.

    An empty log is deleted. Any other log is renamed to a stray log.
    """
    if log.is_empty:
        env.disk.remove_tree(log.path)
    else:
        name = strays.stray_name(log.topic, log.partition, f"{env.clock.time_ms() << 64:032x}")
        env.disk.rename(log.path, f"{log.log_dir}/{name}")
        cause = f"{StrayCause.WRONG_TOPIC_ID.value}\n".encode()
        env.disk.write_file_atomically(f"{log.log_dir}/{name}/{strays.CAUSE_FILE}", cause)
    env.disk.sync_directory(log.log_dir)


def move_back(disk: Disk, source: str, restored: PartitionLog) -> None:
    """Rename the stray log directory `source` to `restored.path`, and set its topic ID to that of `restored`."""
    assert restored.topic_id is not None
    if disk.exists(restored.path):
        raise FileExistsError(f"cannot restore the log, because {restored.path} already exists")
    if strays.read_topic_id(disk, source) != restored.topic_id:
        contents = checkpoint.encode_partition_metadata(restored.topic_id)
        disk.write_file_atomically(f"{source}/{checkpoint.PARTITION_METADATA}", contents)
    disk.rename(source, restored.path)
    disk.sync_directory(restored.log_dir)
    with suppress(FileNotFoundError):
        disk.remove(f"{restored.path}/{strays.CAUSE_FILE}")


def reset_leader_epochs(disk: Disk, path: str) -> None:
    """Set the leader epoch of every batch in a log to 0, and delete its leader epoch checkpoint.

    The CRC does not cover the leader epoch, so the batches stay valid. The last batch changes last, so its epoch shows
    whether an interrupted call has to be repeated.
    """
    if disk.exists(f"{path}/{leader_epoch_cache.FILE_NAME}"):
        disk.remove(f"{path}/{leader_epoch_cache.FILE_NAME}")
        disk.sync_directory(path)
    for _, segment in segment_files(disk, path):
        file = disk.open(segment)
        try:
            with suppress(BadBatch):
                for position, header, _ in scan(file, 0, file.size):
                    if header[LEADER_EPOCH]:
                        file.write_at(position + LEADER_EPOCH_AT, bytes(4))
            file.sync()
        finally:
            file.close()
