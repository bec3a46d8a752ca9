"""Limits on the work done on the event loop before other connections are served.

Names that end in `_S` are durations. All other budgets count the items handled in one uninterrupted step, which should
take about a millisecond.
"""

from __future__ import annotations

from typing import Final

# Time slices, in seconds

DEFAULT_SLICE_S: Final = 0.001
"""The time that sliced work runs before it yields to the event loop."""
METADATA_SLICE_S: Final = 0.003
"""The slice for applying metadata. It is longer because clients of partitions that change leader wait for it."""
COORDINATOR_LOAD_SLICE_S: Final = 0.003
"""The slice for replaying a coordinator's log."""
SCAN_SLICE_S: Final = 0.004
"""The slice for searching records in the client."""

# Client requests

REQUEST_PARTITIONS: Final = 100
"""Partitions of a large Fetch, OffsetCommit or OffsetFetch request handled in one step."""
FETCH_PARTITIONS: Final = 20
"""Partitions read in one step of a fetch. A partition with many records to return takes 30 µs."""
FETCH_DISK_READS: Final = 4
"""Reads of one fetch that wait for the disk at the same time. Other requests need the same threads."""
FETCH_SESSION_CLEANUP_PARTITIONS: Final = 1_000
"""Partitions of closed fetch sessions released by each later fetch."""
HEARTBEAT_CONNECTIONS: Final = 16
"""Heartbeat connections read in one poll."""
PRODUCE_PARTITIONS: Final = 10
"""Partitions appended between two clock checks. A partition that has no files yet takes 0.2 ms."""

# Replication, storage and the controller

FOLLOWER_NEW_PARTITIONS: Final = 500
"""New partitions that a follower adds to its fetch session in one request."""
ALTER_PARTITION_CHANGES: Final = 200
"""ISR changes in one AlterPartition request."""
RETENTION_SEGMENTS: Final = 5
"""Segments of one log deleted in one step. Renaming a segment's files takes 0.2 ms."""
CHECKPOINT_LOGS: Final = 500
"""Logs whose offsets are collected for a checkpoint in one step."""
CREATE_TOPICS_PARTITIONS: Final = 100
"""Partitions in one CreateTopics request to the controller, which handles a request without yielding."""
EXPIRED_TOKENS: Final = 1_000
"""Expired delegation tokens removed in one controller event."""

# Coordinators

COORDINATOR_LOAD_RECORDS: Final = 64
"""Records replayed between two clock checks."""
COORDINATOR_TIMEOUTS: Final = 500
"""Expired timeouts handled in one step."""
DEADLINE_HEAP_ENTRIES: Final = 1_000
"""Stale heap entries requeued in one search for the next deadline."""
EXPIRY_TOMBSTONES: Final = 1_000
"""Tombstones written in one step of offset expiry or transactional ID expiry."""
EXPIRY_CHECKS: Final = 10_000
"""Entries examined in one step of offset expiry or transactional ID expiry."""
REGEX_CHARACTERS: Final = 4_000
"""Topic name characters matched in one step, over all patterns of a group."""
INLINE_ASSIGNMENT_MEMBERS: Final = 100
"""The most members for which a target assignment is computed within the heartbeat request."""
INLINE_ASSIGNMENT_PARTITIONS: Final = 1_000
"""The most partitions for which a target assignment is computed within the heartbeat request."""
ASSIGNMENT_MEMBERS: Final = 500
"""Members read in one step of a larger assignment."""
ASSIGNMENT_RECORDS: Final = 100
"""Records written in one step of a larger assignment."""
END_OFFSET_PARTITIONS: Final = 200
"""Partitions whose start or end offset is looked up in one step or one ListOffsets request."""

# Share groups

SHARE_STATE_LOOKUPS: Final = 200
"""Share partitions whose coordinator is looked up in one step."""
SHARE_STATE_CALLS: Final = 20
"""Calls to the local share coordinator in one step."""
SHARE_SNAPSHOTS: Final = 1_000
"""Snapshots of idle share partitions written in one step."""
SHARE_INITIALIZE_PARTITIONS: Final = 500
"""Results of share partition initialization processed in one step."""
SHARE_DESCRIBE_PARTITIONS: Final = 200
"""Partitions added to a DescribeShareGroupOffsets response in one step."""

# Metrics and the console

METRICS_GROUPS: Final = 20
"""Groups described in one request for the group metrics."""
METRICS_LINES: Final = 50
"""Lines of metrics text formatted between two clock checks."""
CONSOLE_TOPICS: Final = 200
"""Topics added to the console's overview in one step."""
SCAN_RECORDS: Final = 32
"""Records searched between two clock checks."""
