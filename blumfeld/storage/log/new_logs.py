"""New logs: nothing of them is on the disk before something is written.

Owns when a log's directory comes into being: with its first data file, that is with the first record. Thousands of
partitions are made at once, and many stay empty for long; a directory and files for each would be half of all the work,
and be looked at again at every start. Metadata know of the partition: a start that finds no log of it makes a new one,
and so does Apache Kafka's.

Invariant: whoever writes to the directory otherwise calls `make` before; who deletes or syncs it looks at `is_made`.
"""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING

from blumfeld.storage.directories.checkpoint import PARTITION_METADATA, encode_partition_metadata
from blumfeld.storage.segment.log_segment import Segment

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log


def begin(log: Log) -> None:
    """Have `log` begin at offset 0, in memory alone."""
    segment = Segment(log.home, log.directory, 0, log.config)
    segment.data.make_way = lambda: _make_directory(log)
    log.segments.append(segment)
    log.is_made = False


def make(log: Log) -> None:
    """Have it on the disk. Raises OSError."""
    if not log.is_made:
        log.active.data.use()


def _make_directory(log: Log) -> None:
    """With the topic's id: a record must not be found under the name of a topic that it is not of."""
    disk = log.home.disk
    if disk.exists(log.directory):  # it was not there at the start
        raise FileExistsError(errno.EEXIST, "somebody else has made it", log.directory)
    if log.home.before_making is not None:
        log.home.before_making(log)
    disk.make_directories(log.directory)
    log.names_changed = log.parent_changed = log.is_made = True
    if log.topic_id is not None:
        file = log.home.open_files.open_other(f"{log.directory}/{PARTITION_METADATA}")
        try:
            file.append(encode_partition_metadata(log.topic_id))
        finally:
            file.close()
