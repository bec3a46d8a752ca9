"""Determines the max timestamp of a batch when the producer left that header field unset.

Some producers (sarama up to 1.45.0) leave the header's max timestamp at -1. A leader corrects the header on append.
Earlier Blumfeld releases stored such batches unchanged, and a leader that runs such a release still sends them to its
followers. Stored batches are never rewritten, because replicas must hold identical bytes. Instead, time indexes and
timestamp lookups use the records' timestamps.

Invariant: once a log directory contains the file named by `MARKER`, its time indexes include the timestamps of such
batches.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.batch import (
    APPEND_TIME_FLAG,
    ATTRIBUTES,
    BASE_TIMESTAMP,
    DELETE_HORIZON_FLAG,
    MAX_TIMESTAMP,
    RecordBatch,
)
from blumfeld.protocol.errors import ProtocolError
from blumfeld.storage.segment.scan import BadBatch, HeaderFields

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.storage.directories.log_directory import LogDirectory
    from blumfeld.storage.log.log_config import LogConfig
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.max_timestamps")

MARKER: Final = ".time-indexes-checked"
"""The name of the empty file that marks a log directory whose time indexes have been upgraded.

Apache Kafka and earlier releases ignore this file.
"""
MAX_DECODED_RECORDS: Final = 1 << 20
"""The maximum number of records that the broker decodes from one batch, to avoid stalling other requests."""
NO_TIMESTAMP: Final = -1


def is_unset(attributes: int, base_timestamp: int, max_timestamp: int) -> bool:
    """Return whether a producer left the max timestamp in a batch header unset.

    In a batch with LogAppendTime, the max timestamp always counts as set. In other batches, a negative value counts as
    unset. A value below the base timestamp also counts as unset, unless compaction has stored a delete horizon in the
    base timestamp field (KIP-534).
    """
    if attributes & APPEND_TIME_FLAG:
        return False
    return max_timestamp < 0 or (max_timestamp < base_timestamp and not attributes & DELETE_HORIZON_FLAG)


def is_unset_in(header: HeaderFields) -> bool:
    """Return whether the max timestamp is unset in `header`, a tuple of batch header fields."""
    return is_unset(header[ATTRIBUTES], header[BASE_TIMESTAMP], header[MAX_TIMESTAMP])


def from_records(batch: RecordBatch, config: LogConfig) -> int:
    """Return the largest timestamp of the batch's records. Raises ProtocolError if they cannot be decoded."""
    from blumfeld.protocol.records import read_max_timestamp

    return read_max_timestamp(batch, config.read_decompression_limit, MAX_DECODED_RECORDS)


def of_batch(batch: RecordBatch, config: LogConfig) -> int:
    """Return the max timestamp of a stored batch. If the header's value is unset, compute it from the records.

    If the records cannot be decoded, return the larger of the header's base timestamp and max timestamp.
    """
    if not is_unset(batch.attributes, batch.base_timestamp, batch.max_timestamp):
        return batch.max_timestamp
    try:
        return from_records(batch, config)
    except ProtocolError:
        return max(batch.base_timestamp, batch.max_timestamp)


def of_scanned(header: HeaderFields, data: Buffer, config: LogConfig) -> int:
    """Return the max timestamp of a batch that was read by a segment scan.

    `header` holds the batch's header fields, and `data` holds its bytes. If the max timestamp in the header is unset,
    it is computed from the records.
    """
    return of_batch(RecordBatch(data), config) if is_unset_in(header) else header[MAX_TIMESTAMP]


def upgrade_time_indexes(directory: LogDirectory, logs: list[Log], *, has_all_logs: bool) -> None:
    """Rebuild the indexes of segments in which a batch header has no max timestamp.

    Earlier Blumfeld releases built the time index from the headers alone, so it is wrong for such segments.

    This runs once per log directory. Raises OSError.

    Args:
        directory: the log directory, before any of its logs is in use.
        logs: its opened logs.
        has_all_logs: False if a log could not be opened, so that the next start has to repeat the check.
    """
    marker = f"{directory.path}/{MARKER}"
    if directory.disk.exists(marker):
        return
    size = sum(log.size for log in logs)
    if size:
        _logger.info(
            "Running a one-time check of the time indexes in %s after an upgrade (%d MiB)", directory.path, size >> 20
        )
    for log in logs:
        for segment in log.segments:
            if segment.size and _has_unset_timestamps(segment):
                segment.rebuild_indexes("some batch headers have no max timestamp")
                segment.sync()
            segment.close_handles()
    if has_all_logs:
        with suppress(OSError):  # a full disk must not prevent the start; the check is then repeated
            directory.disk.write_file_atomically(marker, b"", sync=False)


def _has_unset_timestamps(segment: Segment) -> bool:
    try:
        return any(is_unset_in(header) for _, header, _ in segment.batches())
    except BadBatch:
        return False  # rebuilding would drop the index entries after the damage; a read reports it
