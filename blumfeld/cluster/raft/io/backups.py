"""Backups of a metadata directory, made before its contents are replaced or truncated.

A backup is the directory `__cluster_metadata-0/backups/<UTC time>-<reason>`. It is inside the metadata directory
because Apache Kafka rejects unknown directories in a log directory. The metadata log's stray logs are in `backups/`
too. They expire, and so does a backup made before a truncation at startup. `damaged_log.py` limits the backups of
damaged logs. All other backups stay until an operator removes them.

Invariants:
- No file is removed before its copy is durable.
- A backup that does not fit on the disk is not started, and one that fails is removed.
"""

from __future__ import annotations

import errno
from contextlib import suppress
from itertools import count
from typing import TYPE_CHECKING

from blumfeld.cluster.raft.io import marker_files
from blumfeld.env import paths
from blumfeld.env.disk import make_durable_directories
from blumfeld.storage.directories.strays import HEADROOM_BYTES, STRAY
from blumfeld.storage.segment.log_segment import LOG_SUFFIX

if TYPE_CHECKING:
    from collections.abc import Collection

    from blumfeld.env.disk import Disk
    from blumfeld.env.environment import Env

BACKUPS = "backups"
DAMAGED = "damaged"
TRUNCATED = "before-truncation"
_UNFINISHED = ".unfinished"
_COPY_BYTES = 4 << 20


def back_up(env: Env, directory: str, reason: str, extra_files: Collection[str] = ()) -> str:
    """Back up the files of a metadata directory, plus `extra_files`, and return the backup's path."""
    from blumfeld.env.times import compact_utc

    disk = env.disk
    time = compact_utc(env.clock.time_ms())
    names = (f"{time}{f'.{number}' if number else ''}-{reason}" for number in count())
    root = paths.join(directory, BACKUPS)
    target = next(path for name in names if not disk.exists(path := paths.join(root, name)))
    unfinished = paths.join(root, _UNFINISHED)
    disk.remove_tree(unfinished)
    sources = [*(paths.join(directory, name) for name in _files(disk, directory)), *extra_files]
    needed, free = sum(map(disk.size, sources)) + HEADROOM_BYTES, disk.free_bytes(directory)
    if free < needed:
        raise OSError(errno.ENOSPC, f"A metadata backup needs {needed} bytes, but {free} are free", directory)
    try:
        make_durable_directories(disk, unfinished)
        for path in sources:
            _copy(disk, path, paths.join(unfinished, path.rpartition("/")[2]))
        disk.sync_directory(unfinished)
        disk.rename(unfinished, target)
    except OSError:
        with suppress(OSError):
            disk.remove_tree(unfinished)
        raise
    disk.sync_directory(root)
    disk.sync_directory(directory)  # A stray log may have created `root` without syncing it.
    return target


def list_backups(disk: Disk, directory: str) -> list[str]:
    """Return the paths of the complete backups of a metadata directory, oldest first."""
    root = paths.join(directory, BACKUPS)
    names = disk.list(root) if disk.exists(root) else []
    return [paths.join(root, name) for name in names if name != _UNFINISHED and not name.endswith(STRAY)]


def clear(disk: Disk, directory: str, keep: Collection[str] = ()) -> None:
    """Delete the metadata log and snapshots in a directory, except for the files named in `keep`.

    An empty segment is left behind, so that the node does not format a new quorum. The marker files `flushed-offset`
    and `superseded` (see `marker_files.py`) are removed last, in case a crash interrupts the deletion. The restarted
    node then does not mistake the remaining files for a complete log.
    """
    first = f"{0:020d}{LOG_SUFFIX}"
    last = (marker_files.FLUSHED, marker_files.SUPERSEDED)
    segment = disk.open(paths.join(directory, first), create=True)
    try:
        segment.truncate(0)
        segment.sync()
    finally:
        segment.close()
    names = [name for name in _files(disk, directory) if name != first and name not in keep]
    for group in ([name for name in names if name not in last], [name for name in names if name in last]):
        for name in group:
            disk.remove(paths.join(directory, name))
        disk.sync_directory(directory)


def _files(disk: Disk, directory: str) -> list[str]:
    return [name for name in disk.list(directory) if not disk.is_directory(paths.join(directory, name))]


def _copy(disk: Disk, source: str, target: str) -> None:
    original = disk.open(source, read_only=True)
    try:
        copy = disk.open(target, create=True)
        try:
            for position in range(0, original.size, _COPY_BYTES):
                copy.append(original.read_at(position, _COPY_BYTES))
            copy.sync()
        finally:
            copy.close()
    finally:
        original.close()
