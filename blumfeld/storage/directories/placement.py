"""Chooses the log directory for a new log, and checks that the log's name can be used there.

Invariants:
- No directory is chosen for a replica whose records may be in a directory that is offline or no longer in log.dirs.
- A cordoned directory receives a new log only on request, or if all online directories are cordoned.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.storage.directories.checkpoint import LOCK, TopicPartition
from blumfeld.storage.errors import StorageError

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.storage.directories.managed_log_directory import ManagedLogDirectory
    from blumfeld.storage.log.unified_log import Log

_RESERVED_IDS = 100  # Lower directory IDs have special meanings, such as unassigned or lost (KIP-858).
_MAX_PREFERRED = 10_000
ALL_DIRECTORIES = "*"


class Placement:
    """The rules that place a broker's logs in its log directories.

    Args:
        directories: The log manager's list of directories.
        logs: The log manager's table of current logs.
        extra_logs: Returns the future, former and duplicate logs, or None if there have never been any.
    """

    def __init__(
        self,
        config: Config,
        directories: Sequence[ManagedLogDirectory],
        logs: Mapping[TopicPartition, Log],
        extra_logs: Callable[[], Iterable[Log] | None],
    ) -> None:
        self._config = config
        self._directories = directories
        self._logs = logs
        self._extra_logs = extra_logs
        self._counts: dict[int, int] | None = None
        """The cached number of logs per directory, keyed by `id(directory)`.

        None means that the counts must be recomputed.
        """
        self._preferred: dict[TopicPartition, ManagedLogDirectory] = {}
        """The requested directory of each log that does not exist yet."""

    def update_config(self, config: Config) -> None:
        """Apply a changed broker configuration."""
        self._config = config

    def on_added(self, log: Log) -> None:
        """Count a log that has become a partition's current log."""
        if self._counts is not None:
            self._counts[id(log.log_dir)] += 1

    def on_removed(self, log: Log) -> None:
        """Release the name of a log that is no longer a partition's current log."""
        if self.ignores_case:
            self._by_lowercase_name.pop((log.topic.lower(), log.partition), None)
        self.recount()

    def recount(self) -> None:
        """Count the logs per directory again before the next log is placed."""
        self._counts = None

    def choose_directory(
        self, key: TopicPartition, directory_id: bytes | None, holds_data: bool
    ) -> ManagedLogDirectory:
        """Return the directory for a new log, or raise StorageError. `LogManager.create` describes the rules."""
        online = self._online()
        assigned = directory_id is not None and int.from_bytes(directory_id, "big") >= _RESERVED_IDS
        for directory in self._directories:
            if assigned and directory.id == directory_id:
                if directory.offline:
                    raise StorageError(f"log directory {directory.path} is offline")
                return directory
        if not online:
            raise StorageError("all log directories are offline")
        name = f"{key[0]}-{key[1]}"
        if len(online) < len(self._directories) and (assigned or holds_data):
            offline = ", ".join(directory.path for directory in self._directories if directory.offline)
            raise StorageError(
                f"{name} is not in any online log directory, and {offline} is offline. Repair the directory and "
                "restart the broker"
            )
        if assigned and holds_data:
            assert directory_id is not None
            raise StorageError(
                f"{name} is in the log directory with ID {uuid_to_text(directory_id)}, which is not in log.dirs. Add "
                "that directory to log.dirs and restart the broker"
            )
        preferred = self._preferred.pop(key, None)
        if len(online) == 1:
            return online[0]
        if preferred is not None and not preferred.offline:
            return preferred
        online = [directory for directory in online if not self.is_cordoned(directory)] or online[:1]
        counts = self._counts
        if counts is None:
            extra_logs = self._extra_logs()
            counts = dict.fromkeys(map(id, self._directories), 0)
            for log in (*self._logs.values(), *(extra_logs or ())):
                counts[id(log.log_dir)] += 1
            if extra_logs is None:  # Otherwise a move can change the counts without notice.
                self._counts = counts
        return min(online, key=lambda directory: counts[id(directory)])

    def check_newest(self, log: Log, directory_id: bytes | None) -> None:
        """Raise an error if `log` may be an outdated copy of the partition.

        That is the case if the replica is assigned to another log directory, and that directory is offline or holds a
        damaged copy. A move to that directory may have completed, so its copy may be newer than `log`.
        """
        key = (log.topic, log.partition)
        for directory in self._directories:
            if directory.id != directory_id or directory is log.log_dir:
                continue
            if not directory.offline and key in directory.damaged:
                raise directory.damaged[key]
            if directory.offline:
                raise StorageError(
                    f"{log.topic_partition} was moved to log directory {directory.path}, which is offline. "
                    "Repair the directory, or remove it from log.dirs to use the possibly outdated copy in "
                    f"{log.log_dir.path}"
                )

    def prefer(self, topic: str, partition: int, directory: ManagedLogDirectory) -> None:
        """Set the preferred log directory for a partition whose log has not been created yet."""
        self._preferred.pop((topic, partition), None)
        self._preferred[topic, partition] = directory
        if len(self._preferred) > _MAX_PREFERRED:
            del self._preferred[next(iter(self._preferred))]

    def cordoned_directory_ids(self) -> list[bytes]:
        """Return the IDs of the online directories that are cordoned."""
        return [directory.id for directory in self._online() if self.is_cordoned(directory)]

    def is_cordoned(self, directory: ManagedLogDirectory) -> bool:
        """Return whether a directory is cordoned, which means that it receives no new logs (KIP-1066)."""
        cordoned = self._config.list("cordoned.log.dirs")
        return ALL_DIRECTORIES in cordoned or any(map(directory.has_path, cordoned))

    @cached_property
    def ignores_case(self) -> bool:
        """Whether a log directory is on a case-insensitive file system, as is usual on macOS and Windows."""
        return any(directory.disk.exists(f"{directory.path}/{LOCK.upper()}") for directory in self._online())

    @cached_property
    def _by_lowercase_name(self) -> dict[TopicPartition, TopicPartition]:
        return {(topic.lower(), partition): (topic, partition) for topic, partition in self._logs}

    def reserve_name(self, key: TopicPartition) -> None:
        """Reserve a new partition's directory name on a case-insensitive file system.

        Raise StorageError if the new name differs only in case from the name of an existing log. Two topics can have
        such names because a controller that runs on a case-sensitive file system accepts both.
        """
        if not self.ignores_case:
            return
        lowercase = (key[0].lower(), key[1])
        other = self._by_lowercase_name.get(lowercase)
        if other is not None and other in self._logs:
            raise StorageError(
                f"cannot store {key[0]}-{key[1]} beside {other[0]}-{other[1]} on a case-insensitive file system. "
                "The topic names differ only in case; delete one of the topics"
            )
        self._by_lowercase_name[lowercase] = key

    def _online(self) -> list[ManagedLogDirectory]:
        return [directory for directory in self._directories if directory.error is None]
