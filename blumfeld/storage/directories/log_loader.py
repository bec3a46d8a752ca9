"""Opens all logs of a log directory at startup, recovering them after an unclean shutdown.

Small logs in the page cache are recovered sequentially, because threads would only compete for the GIL. A thread pool
takes over once recovery turns out to be slow or to wait for the disk.

Invariants:
- A directory that is not named like a partition is never opened. It is deleted only if its name has the form
  `topic-N.<unique>-delete`, or if it is a stray log that expires.
- A damaged future log becomes a stray log, and the partition is copied to a new future log.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.protocol.internal_topics import METADATA_TOPIC
from blumfeld.storage.causes import DeletionCause, StrayCause
from blumfeld.storage.directories import checkpoint, strays
from blumfeld.storage.directories.quarantine import Quarantine
from blumfeld.storage.errors import CorruptLog, IncompleteLog, OverlappingSegments
from blumfeld.storage.log.max_timestamps import upgrade_time_indexes
from blumfeld.storage.log.recovery import REPORT_SECONDS
from blumfeld.storage.log.unified_log import FUTURE, Log, parse_name

if TYPE_CHECKING:
    from blumfeld.env.threads import Threads
    from blumfeld.storage.directories.managed_log_directory import ManagedLogDirectory
    from blumfeld.storage.log.log_config import LogConfig

_logger = logging.getLogger("blumfeld.storage.loading")

_DELETED = "-delete"
_DELETED_NAME = re.compile(rf"(?P<topic>[\w.-]+)-(?P<partition>[0-9]+)\.[0-9a-f]+{_DELETED}")
_MAX_NAME_LENGTH = 255
_SLOW_LOG_S = 0.005
"""The average recovery time per log above which a thread pool is used."""
_MAX_DISK_WAITS_PER_LOG = 0.5
"""The average number of disk waits per log above which a thread pool is used."""
_GRACE_LOGS = 20
"""The smoothing term for the average recovery time and disk waits per log.

It is added to the count of recovered logs. This keeps a few slow logs at the start of recovery from triggering the
thread pool.
"""
_BATCHES_PER_THREAD = 16
"""The number of groups of logs that each recovery thread gets.

Several groups per thread even out differences in log size and allow progress reports.
"""
_MAX_BATCH_SIZE = 50
"""The maximum number of logs that a recovery thread opens in one task.

Logs are grouped because waking a thread costs as much as opening a small log.
"""


def deleted_name(topic: str, partition: int, unique: str) -> str:
    """Return the `topic-N.<unique>-delete` name of a deleted log's directory, in at most 255 characters."""
    suffix = f"-{partition}.{unique}{_DELETED}"
    return topic[: _MAX_NAME_LENGTH - len(suffix)] + suffix


def load_directory(directory: ManagedLogDirectory, config: LogConfig, threads: Threads, count: int) -> list[Log]:
    """Open every log in `directory`, using up to `count` threads.

    A disk error takes the directory offline. Damaged logs are recorded in `directory.damaged`.
    """
    try:
        names = _partitions(directory)
        directory.found_logs = len(names)
        directory.strays.delete_due(directory.clock.time_ms())  # Recovery may need the space.
        if directory.clean_epoch is not None:
            logs = _load_sequentially(directory, names, config)
        else:
            logs = _recover(directory, names, config, threads, count)
        upgrade_time_indexes(directory, logs, has_all_logs=not directory.damaged)
        return logs
    except OSError as error:
        directory.fail(error, "opening its logs")
        return []


def _partitions(directory: ManagedLogDirectory) -> list[str]:
    names = []
    now_ms = directory.clock.time_ms()
    for name in directory.disk.list(directory.path):
        try:
            topic, _ = parse_name(name)
        except ValueError:
            _handle_other_entry(directory, name, now_ms)
            continue
        if topic != METADATA_TOPIC:
            names.append(name)
    return names


def _handle_other_entry(directory: ManagedLogDirectory, name: str, now_ms: int) -> None:
    """Handle an entry of a log directory that is not named like a partition.

    The directory of a deleted log is scheduled for removal. Any other directory causes a warning, unless it is a stray
    log that expires. A file is ignored.
    """
    path = f"{directory.path}/{name}"
    if not directory.disk.is_directory(path):
        return
    if deleted := _DELETED_NAME.fullmatch(name):
        directory.schedule_deletion(path, now_ms, DeletionCause.MARKED)
        directory.deleted_at_start.add((deleted["topic"], int(deleted["partition"])))
        return
    with suppress(OSError):  # an unreadable stray must not take the log directory offline
        if (stray := strays.describe(directory.disk, directory.path, name)) is not None:
            if not directory.strays.track(path):
                _logger.warning("Ignoring stray log %s (%d bytes). %s", path, stray.size_bytes, strays.ADVICE)
            return
    _logger.warning("Ignoring %s because it is not a partition directory", path)


def mark_missing_logs(directories: list[ManagedLogDirectory], logs: list[Log]) -> None:
    """Mark a partition as damaged if its directory is missing although a checkpoint shows that it had records."""
    present = {(log.topic, log.partition) for log in logs if not log.directory.endswith(FUTURE)}
    present.update(key for directory in directories for key in directory.damaged)
    for directory in directories:
        local = {(log.topic, log.partition) for log in logs if log.log_dir is directory}
        for key in directory.expected_logs():
            if key not in present and key not in local and key[0] != METADATA_TOPIC:
                directory.damaged[key] = IncompleteLog(
                    f"{directory.path}/{key[0]}-{key[1]} is missing, but had records up to offset "
                    f"{directory.checkpointed_end(key) - 1}"
                )


def open_intact_part(
    directory: ManagedLogDirectory, key: tuple[str, int], damage: CorruptLog, config: LogConfig
) -> Log:
    """Open a damaged log up to its first bad batch, skipping missing segments. The rest is saved as a stray log.

    Raises `CorruptLog` if the intact part cannot be opened either, and OSError if the disk fails.
    """
    path = f"{directory.path}/{key[0]}-{key[1]}"
    if isinstance(damage, OverlappingSegments):
        topic_id = strays.read_topic_id(directory.disk, path)
        with Quarantine(directory, key, StrayCause.SUPERSEDED, topic_id) as quarantine:
            quarantine.take_files(damage.redundant)
        directory.disk.sync_directory(path)
    return Log.open(
        path,
        config,
        directory.disk,
        directory.clock,
        recovery_point=damage.intact_offset,
        log_start_offset=_start_offset(directory, key),
        high_watermark=max(directory.checkpointed_end(key), directory.written[checkpoint.HIGH_WATERMARKS].get(key, 0)),
        log_dir=directory,
        accepts_gaps_below=directory.checkpointed_end(key),
    )


def _start_offset(directory: ManagedLogDirectory, key: tuple[str, int]) -> int:
    """Return the checkpointed log start offset of a partition, or 0 if the value is missing or corrupt.

    After a clean shutdown, a value beyond the checkpointed log end counts as corrupt. Using it would empty the
    log.
    """
    start, end = directory.written[checkpoint.LOG_START_OFFSETS].get(key, 0), directory.checkpointed_end(key)
    if directory.clean_epoch is not None and 0 < end < start:
        path = f"{directory.path}/{checkpoint.LOG_START_OFFSETS}"
        _logger.warning(
            "Ignoring log start offset %d of %s-%d in %s: it is beyond the log end offset %d", start, *key, path, end
        )
        return 0
    return start


def _open(directory: ManagedLogDirectory, name: str, config: LogConfig) -> Log:
    key = parse_name(name)
    written = directory.written
    path = f"{directory.path}/{name}"
    try:
        return Log.open(
            path,
            config,
            directory.disk,
            directory.clock,
            clean=directory.clean_epoch is not None,
            recovery_point=written[checkpoint.RECOVERY_POINTS].get(key, 0),
            log_start_offset=_start_offset(directory, key),
            high_watermark=written[checkpoint.HIGH_WATERMARKS].get(key, 0),
            log_dir=directory,
        )
    except CorruptLog as error:
        if not name.endswith(FUTURE):
            raise
        _logger.warning("A future log is damaged, so its partition will be copied again: %s", error)
        with Quarantine(directory, key, StrayCause.DAMAGED_LOG) as quarantine:
            quarantine.take_log(path)
        return Log.open(path, config, directory.disk, directory.clock, log_dir=directory)


def _load_sequentially(directory: ManagedLogDirectory, names: list[str], config: LogConfig) -> list[Log]:
    logs: list[Log] = []
    for name in names:
        try:
            logs.append(_open(directory, name, config))
            directory.opened_logs += 1
        except NotADirectoryError:
            continue  # A regular file that is named like a partition.
        except CorruptLog as error:
            _logger.error("%s", error)
            directory.damaged[parse_name(name)] = error
    return logs


def _recover(
    directory: ManagedLogDirectory, names: list[str], config: LogConfig, threads: Threads, count: int
) -> list[Log]:
    logs: list[Log] = []
    if not names:
        return logs
    _logger.info("%s was not closed cleanly; recovering %d logs", directory.path, len(names))
    clock = directory.clock
    started_at = reported = clock.monotonic()
    recovered = 0
    for batch_size, opened in _recover_batches(directory, names, config, threads, count):
        recovered += batch_size
        logs += opened
        now = clock.monotonic()
        if now - reported >= REPORT_SECONDS:
            reported = now
            _logger.info("%s: %d of %d logs recovered", directory.path, recovered, len(names))
    _logger.info("%s: %d logs recovered in %.1f s", directory.path, len(logs), clock.monotonic() - started_at)
    return logs


def _recover_batches(
    directory: ManagedLogDirectory, names: list[str], config: LogConfig, threads: Threads, count: int
) -> Iterator[tuple[int, list[Log]]]:
    """Open and recover the named logs, one at a time at first and in a thread pool if that turns out to be slow.

    Progress is yielded as pairs: the number of logs just processed, and a list of those that could be opened.
    """
    clock = directory.clock
    done, started_at, waits = 0, clock.monotonic(), threads.voluntary_switches()
    while (
        done < len(names)
        and clock.monotonic() - started_at <= (done + _GRACE_LOGS) * _SLOW_LOG_S
        and threads.voluntary_switches() - waits <= (done + _GRACE_LOGS) * _MAX_DISK_WAITS_PER_LOG
    ):
        yield 1, _load_sequentially(directory, names[done : done + 1], config)
        done += 1
    names = names[done:]
    if names:
        count = min(count, directory.open_files.capacity)  # Each thread holds one file that must not be evicted.
        batch_size = min(max(len(names) // (count * _BATCHES_PER_THREAD), 1), _MAX_BATCH_SIZE)
        with threads.pool(count, "recovery") as pool:
            batches = [names[first : first + batch_size] for first in range(0, len(names), batch_size)]
            for batch, future in [
                (batch, pool.submit(_load_sequentially, directory, batch, config)) for batch in batches
            ]:
                yield len(batch), future.result()
