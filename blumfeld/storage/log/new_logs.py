"""Creates a new log's directory lazily, when its first record is written.

Thousands of partitions can be created at once, and many stay empty. Creating their files immediately would double the
cost of partition creation and slow every startup. A log that never had a record needs no directory: if the directory is
missing, both Blumfeld and Apache Kafka create the log from the cluster metadata.

Invariant: other code must call `create_on_disk` before writing to the directory, and check `Log.is_on_disk` before
deleting or syncing it.
"""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING

from blumfeld.storage.directories.checkpoint import PARTITION_METADATA, encode_partition_metadata
from blumfeld.storage.log import flush
from blumfeld.storage.segment.log_segment import Segment

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log


def init_empty(log: Log) -> None:
    """Initialize `log` as an empty log at offset 0, without touching the disk."""
    segment = Segment(log.log_dir, log.directory, 0, log.config)
    segment.data.create_directory = lambda: _create_directory(log)
    log.segments.append(segment)
    log.is_on_disk = False


def create_on_disk(log: Log) -> None:
    """Create the log's directory and first segment file if they do not exist yet. Raises OSError."""
    if not log.is_on_disk:
        log.active.data.use()


def _create_directory(log: Log) -> None:
    """Create the log's directory and `partition.metadata`. Neither is durable before the first flush."""
    disk = log.log_dir.disk
    if disk.exists(log.directory):  # It did not exist at startup.
        raise FileExistsError(errno.EEXIST, "the partition directory was created by another process", log.directory)
    if log.log_dir.before_create is not None:
        log.log_dir.before_create(log)
    disk.make_directories(log.directory)
    flush.mark_directory_created(log)
    log.is_on_disk = True
    flush.request_roll_preparation(log)
    if log.topic_id is not None:
        file = log.log_dir.open_files.open_other(f"{log.directory}/{PARTITION_METADATA}")
        try:
            file.append(encode_partition_metadata(log.topic_id))
        finally:
            file.close()
