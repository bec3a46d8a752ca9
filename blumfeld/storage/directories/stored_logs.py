"""The description of one log on disk, from which the broker decides whether to serve, keep or delete the log."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log


class StoredLog(NamedTuple):
    """The identity of a partition's log on disk, which may be a current, future or damaged log.

    A damaged log is not open, so its `log` is None and its `latest_epoch` is -1.
    """

    topic: str
    partition: int
    topic_id: bytes | None
    latest_epoch: int
    directory_id: bytes
    log: Log | None

    @classmethod
    def of(cls, log: Log) -> StoredLog:
        """Describe an open log."""
        return cls(log.topic, log.partition, log.topic_id, log.latest_epoch, log.log_dir.id, log)
