"""Describes a log on disk, so that the broker can decide whether to serve it, keep it as a stray log or delete it."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log


class StoredLog(NamedTuple):
    """A description of a partition's log on disk. The log can be a current, future or damaged log.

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
