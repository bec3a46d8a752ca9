"""Detects that another program, such as logrotate, has truncated, deleted or replaced a segment file of an open log.

Writes to such a file still succeed, so only a check can reveal the loss. The check blocks and runs in worker threads. A
file that is not open is missed at its next use instead, and `classify` keeps that error from failing the log directory.

Invariant: the broker's own truncations, renames and deletions are never reported, because they hold `Log.files_lock`.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import HEADER_SIZE
from blumfeld.storage.errors import SegmentAltered
from blumfeld.storage.segment.files import TOO_MANY_OPEN_FILES

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment


def check(log: Log, segment: Segment) -> None:
    """Raise `SegmentAltered` if a segment's file is not the one that the log wrote, and OSError if the disk fails."""
    with suppress(OSError):  # Without the lock, a concurrent deletion can cause any error, such as ESTALE on NFS.
        if log.log_dir.disk_is_memory or _find_change(segment) is None:
            return
    with log.files_lock:
        change = None if log.deleted or segment not in log.segments else _find_change(segment)
    if change is not None:
        raise _altered(log, segment, change)


def classify(logs: Iterable[Log], error: OSError) -> SegmentAltered | None:
    """Return `SegmentAltered` if `error` reports a deleted file of one of `logs`, and None if the disk has failed."""
    if isinstance(error, SegmentAltered):
        return error
    path = error.filename
    if isinstance(error, FileNotFoundError) and isinstance(path, str):
        directory, _, name = path.rpartition("/")
        for log in logs:
            if log.directory in (directory, path):
                base_offset = int(name[:20]) if name[:20].isdigit() else log.sealed_to
                return SegmentAltered(f"Another program has changed {path}: the file was deleted", log, base_offset)
    return None


def check_all(segments: Iterable[tuple[Log, Segment]]) -> None:
    """Check each segment, and report any error to its log directory."""
    for log, segment in segments:
        try:
            if log.log_dir.error is None:
                check(log, segment)
        except OSError as error:
            if error.errno not in TOO_MANY_OPEN_FILES:  # Otherwise the next retention run repeats the check.
                log.log_dir.fail(error, f"checking {segment.data.path}")


def _altered(log: Log, segment: Segment, change: str) -> SegmentAltered:
    return SegmentAltered(f"Another program has changed {segment.data.path}: {change}", log, segment.base_offset)


def _find_change(segment: Segment) -> str | None:
    data, written = segment.data, segment.size  # Read the size first: an append writes before it raises the size.
    try:
        with data.pinned() as file:
            size = file.size_at(data.path)
            if size is None:
                return "the file was replaced"
            if size < written:
                return f"the file has {size} bytes instead of {written}"
            # An append restores the size of an emptied file, and leaves zeros in place of the lost batches.
            if written and written != data.checked_size and not any(file.read_at(0, HEADER_SIZE)):
                return "the file was emptied, and now starts with zeros"
    except FileNotFoundError:
        return "the file was deleted"
    data.checked_size = written
    return None
