"""Second logs of partitions: copies in other log directories that are to take the places of the first (KIP-113).

Owns these logs (Apache Kafka's *future* logs, in directories `topic-N.<unique>-future`), how one is filled, and the
exchange. Which replicas move, and when, is decided in `cluster/replica/log_dir_mover.py`.

An exchange, so that a crash at any moment leaves a log that has everything:
1. `prepare`, in a thread: the future log is flushed, then its directory gets the partition's own name;
2. `exchange`: once it has all records, it takes over the current log's state and place, in memory alone. What is
   appended from here on goes there; the old log is the *former* one;
3. when the new one is durable, `drop_former`: the old one's files go.

Invariants
- From 1 to 3 two directories have the partition's name, and the log that is further is the partition's: before 2 the
  old one has all that the other has, afterwards the other way round. So it is `choose`n at the next start.
- What was flushed stays so: up to the exchange it is in the former log, which goes only when the new one was flushed.
- While there is a future log, nothing is compacted: it might get a value, and not the tombstone that followed.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.errors import StorageError
from blumfeld.storage.log.leader_epoch_cache import LeaderEpochs
from blumfeld.storage.log.unified_log import FUTURE

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Records
    from blumfeld.storage.directories.checkpoint import TopicPartition
    from blumfeld.storage.log.unified_log import Log

_logger = logging.getLogger("blumfeld.storage.future_logs")


# Filling.
def agree(future: Log, current: Log) -> None:
    """Cut from `future` what `current` does not have, or not any more (KIP-101). May raise OSError.

    After a crash `current` may begin earlier than it did, as the start is written down now and then: what is missing
    before the first record can't be added.
    """
    while current.log_start_offset >= future.segments[0].base_offset < future.log_end_offset:
        epoch, end = current.end_offset_for_epoch(min(future.latest_epoch, current.latest_epoch))
        keep = min(end, future.end_offset_for_epoch(epoch)[1], future.log_end_offset)
        if keep == future.log_end_offset:
            return
        if keep <= future.segments[0].base_offset:
            break
        future.truncate_to(keep)
    if future.log_end_offset != current.segments[0].base_offset:
        future.truncate_and_start_at(current.segments[0].base_offset)


def add(future: Log, current: Log, records: Records) -> None:
    """Append what was read from `current`, from the future log's end on, or from the current one's start if that is
    further. Raises `StorageError` where it does not fit, and OSError."""
    start = current.log_start_offset
    if future.log_end_offset < start:
        future.truncate_and_start_at(RecordBatch(records).base_offset if len(records) else start)
    if len(records):
        result = future.append_as_follower(records)
        if result.error is not ErrorCode.NONE:
            raise StorageError(f"{future.directory} cannot take {current.topic_partition}: {result.message}")
    future.update_high_watermark(current.high_watermark)


# The exchange.
def prepare(future: Log) -> None:
    """Step 1, in a thread. Raises `StorageError` where something else has the name already, and OSError."""
    future.flush()
    home = future.home
    target = f"{home.path}/{future.topic}-{future.partition}"
    with future.flush_lock, future.files_lock:
        if future.deleted or future.directory == target:
            return
        if home.disk.exists(target):
            raise StorageError(f"{target} is in the way")
        with home.lock:  # whoever opens a file by its path holds it too
            home.disk.rename(future.directory, target)
            _renamed(future, target)
    home.disk.sync_directory(home.path)


def _renamed(log: Log, directory: str) -> None:
    old = log.directory
    log.home.moved(old, directory)
    log.directory = log.snapshots.directory = directory
    for segment in log.segments:
        for holder in (segment.data, segment.offset_index, segment.time_index, segment.txn_index):
            holder.path = directory + holder.path.removeprefix(old)


def _take_over(future: Log, current: Log) -> None:
    """The state of `current`, which knows more than can be seen in its records."""
    assert future.log_end_offset == current.log_end_offset, "a future log takes over when it has everything"
    snapshot_offset = future.producers.snapshot_offset
    future.producers, current.producers = current.producers, future.producers
    future.producers.snapshot_offset = snapshot_offset
    future.epochs, future.epochs_written = LeaderEpochs(current.epochs.entries), -1
    future.epochs_changed()
    future.names_changed = True  # so that the next flush writes the epochs
    future.log_start_offset = current.log_start_offset
    future.high_watermark = current.high_watermark
    future.update_config(current.config)


def _name(log: Log, topic_id: bytes) -> None:
    """Say whose it is where a crash took that file: a log without a topic id becomes a stray."""
    if log.topic_id is None:
        log.topic_id, log.names_changed = topic_id, True


def _newest_epoch(log: Log) -> int:
    """Return the last leader epoch of a log. An empty log that an unclean election created has that election's."""
    return log.latest_epoch if log.size else log.found_epoch


def _contains(log: Log, other: Log) -> bool:
    """Return whether the leader epochs prove that `log` has every record of `other`."""
    if not other.size:
        return True
    epoch, end = log.end_offset_for_epoch(other.latest_epoch)
    return epoch == other.latest_epoch and end >= other.log_end_offset


class FutureLogs:
    """Second logs, by partition.

    Args:
        current: the logs that partitions have.
        throw_away: takes a log's files away; with a reason, it keeps them as a stray log instead.
    """

    def __init__(self, current: dict[TopicPartition, Log], throw_away: Callable[[Log, str | None], None]) -> None:
        self._current = current
        self._throw_away = throw_away
        self._futures: dict[TopicPartition, Log] = {}
        self._former: dict[TopicPartition, Log] = {}
        self._rivals: dict[TopicPartition, list[Log]] = {}
        """Found at the start under the name of a partition that another log has, too."""

    def __iter__(self) -> Iterator[Log]:
        return iter(list(self._futures.values()))

    def __contains__(self, key: TopicPartition) -> bool:
        return key in self._futures

    def get(self, topic: str, partition: int) -> Log | None:
        """The log that is to take the partition's place."""
        return self._futures.get((topic, partition))

    def all(self) -> Iterable[Log]:
        """Every second log, whatever it is."""
        if not (self._futures or self._former or self._rivals):
            return ()
        rivals = [log for logs in self._rivals.values() for log in logs]
        return [*self._futures.values(), *self._former.values(), *rivals]

    def of(self, key: TopicPartition) -> list[Log]:
        """Return the second logs of one partition."""
        logs = [table[key] for table in (self._futures, self._former) if key in table]
        return [*logs, *self._rivals.get(key, ())]

    def detach(self, log: Log) -> None:
        """Stop tracking a log. If the partition has no current log then, another log with its name becomes that."""
        key = (log.topic, log.partition)
        for table in (self._futures, self._former):
            if table.get(key) is log:
                del table[key]
        rivals = [rival for rival in self._rivals.pop(key, ()) if rival is not log]
        if rivals and key not in self._current:
            self._current[key] = rivals.pop()
        if rivals:
            self._rivals[key] = rivals

    @staticmethod
    def name(topic: str, partition: int, unique: str) -> str:
        """The name of a future log's directory."""
        return f"{topic}-{partition}.{unique}{FUTURE}"

    # At the start.
    def found(self, log: Log) -> None:
        """Take in a log whose partition has one already, or that is called a future one."""
        key = (log.topic, log.partition)
        if not log.directory.endswith(FUTURE):
            self._rivals.setdefault(key, []).append(log)
        elif key in self._futures:
            self._throw_away(log, f"{self._futures[key].directory} is a future log of the same partition")
        else:
            self._futures[key] = log

    def choose(self, topic: str, partition: int, topic_id: bytes, directory_id: bytes) -> None:
        """Settle which log is the partition's, where several are called so.

        Of this topic it is the one that is furthest. The others go, but for one that was to take its place; a log with
        records that the chosen one lacks becomes a stray. What was flushed may be flushed in one of those alone, so
        that is done again before. May raise OSError.
        """
        key = (topic, partition)
        future = self._futures.get(key)
        if future is not None:
            if future.topic_id not in (None, topic_id):
                self.drop(topic, partition)
            _name(future, topic_id)
        rivals = self._rivals.pop(key, None)
        if rivals is None:
            return
        found = [self._current.pop(key), *rivals]
        ours = [log for log in found if log.topic_id in (None, topic_id) and log.home.error is None]
        best = None
        if ours:
            best = max(ours, key=lambda log: (_newest_epoch(log), log.log_end_offset, log.home.id == directory_id))
            self._current[key] = best
            found.remove(best)
            _logger.info("%s has the records of %s-%d", best.directory, topic, partition)
            best.flush()
        for log in found:
            if best is None or log not in ours or not _contains(best, log):
                self._throw_away(log, "another log directory has a newer log of the same partition")
            elif log.home.id == directory_id and key not in self._futures:
                self._futures[key] = log
                _name(log, topic_id)
            else:
                self._throw_away(log, None)

    # While it runs.
    def add(self, log: Log) -> None:
        """A future log was made."""
        self._futures[log.topic, log.partition] = log

    def drop(self, topic: str, partition: int) -> None:
        """Give a future log up, if there is one."""
        log = self._futures.pop((topic, partition), None)
        if log is not None:
            self._throw_away(log, None)

    def exchange(self, topic: str, partition: int) -> Log:
        """Step 2: the future log, which is the partition's from now on."""
        key = (topic, partition)
        future, current = self._futures.pop(key), self._current[key]
        _take_over(future, current)
        self._current[key], self._former[key] = future, current
        _logger.info("%s takes the place of %s", future.directory, current.directory)
        return future

    def truncate(self, topic: str, partition: int, offset: int) -> None:
        """Before the partition's log is cut: no other one may be further then."""
        for others in (self._futures, self._former):
            log = others.get((topic, partition))
            if log is not None and log.home.error is None and log.log_end_offset > offset:
                with suppress(OSError):  # its directory is offline then
                    log.truncate_to(offset)

    def drop_former(self, topic: str, partition: int) -> None:
        """Step 3."""
        log = self._former.pop((topic, partition), None)
        if log is not None:
            self._throw_away(log, None)

    def take(self, topic: str, partition: int) -> Log | None:
        """The future log of a partition that has no other, under the partition's name. Raises as `prepare`."""
        future = self._futures.get((topic, partition))
        if future is not None:
            prepare(future)
            del self._futures[topic, partition]
            self._current[topic, partition] = future
        return future

    def finish(self) -> None:
        """Before a clean stop: exchanges that took place leave one log behind. Blocking; may raise OSError."""
        for key in list(self._former):
            self._current[key].flush()
            self.drop_former(*key)
