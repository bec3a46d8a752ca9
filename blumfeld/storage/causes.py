"""The causes for which records leave a log. `docs/reference/data-removal.md` lists them from this module.

Invariant: records are unlinked only for a `DeletionCause`. All others go through `Quarantine` into a stray log.
"""

from __future__ import annotations

from enum import Enum
from typing import Final


class DeletionCause(Enum):
    """A cause for unlinking or truncating a file. The value describes what is deleted."""

    LOG_START_OFFSET = (
        "Segments below a log start offset that was advanced by the topic's retention, DeleteRecords, the leader's log "
        "start offset or the pruning of `__share_group_state`"
    )
    COMPACTION = "Segments that compaction has replaced under the topic's `cleanup.policy`"
    REMOVED_REPLICA = (
        "A log whose topic deletion or reassignment the broker has replayed, also for a test's `reset()`, and the copy "
        "that an interrupted `restore()` has written"
    )
    MOVE = "The source of a finished move between log directories, or the destination of a cancelled one"
    SNAPSHOT = "Metadata segments and snapshots that a later snapshot covers"
    UNFINISHED_WRITE = "The output of a failed append, or of an unfinished compaction, snapshot, backup or copy"
    MARKED = "Files named `.deleted` or `-delete` that one of these causes left behind before a restart"
    NO_RECORDS = "Indexes, producer snapshots, marker files, empty segments and preallocated space"
    SAVED = "Records that were first copied to a stray log or a metadata backup"
    EXPIRED = "Stray logs and metadata backups that have expired or exceed their limit"
    NO_ROOM = "Records whose stray log does not fit on the disk, if it would expire or you have consented"
    IN_MEMORY = "Records that would become a stray log, on a broker without a data directory"


class StrayCause(Enum):
    """A cause for moving records to a stray log. The value completes a sentence that ends with "because"."""

    UNASSIGNED = "the metadata does not assign the partition to this broker, and no removal was replayed"
    WRONG_TOPIC_ID = "the log's topic ID is missing or differs from the one in the metadata"
    DAMAGED_LOG = "the log is damaged or has lost records, and another log replaces it"
    SUPERSEDED = "the partition has another log, which may lack records of this one"
    COMMITTED_TRUNCATION = "the leader lacks these committed records, after an unclean election or a loss of files"
    COMMITTED_DAMAGE = "recovery found an invalid batch or a gap below the high watermark"
    ENDS_BELOW_START = "the log ended below its checkpointed log start offset"
    INVALID_TAIL = "recovery found an invalid batch or a gap among records that are not known to be committed"
    BELOW_START = "the files were below the log start offset or the latest snapshot at startup"
    REPLACED = "recovery replaced the segments with the output of an interrupted compaction"
    DIVERGED = "the leader lacks these uncommitted records"
    RESTARTED = "the follower restarted its log at the leader's log start offset or snapshot"
    DUPLICATE = "the records duplicate the partition's log in another log directory"


UNSYNCED: Final = frozenset({StrayCause.DIVERGED, StrayCause.RESTARTED, StrayCause.DUPLICATE})
"""The causes that are part of normal replication. They occur on the event loop, so their stray logs are not synced."""
EXPIRING: Final = UNSYNCED | {StrayCause.INVALID_TAIL, StrayCause.BELOW_START, StrayCause.REPLACED}
"""The causes whose stray logs expire. The others stay until an operator removes them."""
