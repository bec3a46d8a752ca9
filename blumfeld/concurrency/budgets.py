"""Limits on the work done on the event loop before other connections are served.

Names that end in `_S` are durations. All other budgets count the items handled in one uninterrupted step, which should
take about a millisecond.
"""

from __future__ import annotations

from typing import Final

# Time slices, in seconds

DEFAULT_SLICE_S: Final = 0.001
"""The default time that a long task runs before it yields to the event loop."""
METADATA_SLICE_S: Final = 0.003
"""The time spent applying metadata before yielding to the event loop.

It is longer than the default, because clients wait for partition leader changes to be applied.
"""
COORDINATOR_LOAD_SLICE_S: Final = 0.003
"""The time spent replaying a coordinator's log before yielding to the event loop."""
SCAN_SLICE_S: Final = 0.004
"""The time that the client spends searching records before yielding to the event loop."""

# Client requests

REQUEST_PARTITIONS: Final = 100
"""The number of partitions of a Fetch, OffsetCommit or OffsetFetch request to handle without yielding."""
FETCH_PARTITIONS: Final = 20
"""The number of partitions that a fetch reads without yielding to the event loop.

Reading a partition that has many records to return takes 30 µs.
"""
WOKEN_FETCHES: Final = 25
"""The number of waiting fetches that read their changed partitions before the event loop polls its sockets."""
FETCH_DISK_READS: Final = 4
"""The maximum number of concurrent disk reads of one fetch. Other requests need the same threads."""
FETCH_SESSION_CLEANUP_PARTITIONS: Final = 1_000
"""The number of cached partitions of closed fetch sessions that each later Fetch request frees."""
HEARTBEAT_CONNECTIONS: Final = 16
"""The number of heartbeat connections to read before the event loop polls its other sockets."""
PRODUCE_PARTITIONS: Final = 10
"""The number of partitions that a Produce request appends to in one step.

After each step, the request checks whether to yield to the event loop. Appending to a partition that has no files yet
takes 0.2 ms.
"""

# Replication, storage and the controller

FOLLOWER_NEW_PARTITIONS: Final = 500
"""The maximum number of partitions that a follower adds to its fetch session in one request."""
FOLLOWER_SYNCED_LOGS: Final = 5
"""The number of logs that may sync for one fetch response. Further logs that would sync are fetched again later.

The next fetch acknowledges the records of all topics, and it waits until the response is applied.
"""
ALTER_PARTITION_CHANGES: Final = 200
"""The maximum number of ISR changes in one AlterPartition request."""
RETENTION_SEGMENTS: Final = 5
"""The maximum number of segments that retention deletes from one log at a time.

Renaming the files of one segment takes 0.2 ms.
"""
CHECKPOINT_LOGS: Final = 500
"""The number of logs whose offsets are collected for a checkpoint file without yielding."""
CREATE_TOPICS_PARTITIONS: Final = 100
"""The number of partitions above which a broker splits a CreateTopics request to the controller.

The controller handles each request without yielding to the event loop.
"""
EXPIRED_TOKENS: Final = 1_000
"""The maximum number of expired delegation tokens that the controller removes at a time."""

# Coordinators

COORDINATOR_LOAD_RECORDS: Final = 64
"""The number of records that a loading coordinator replays before it checks whether to yield."""
COORDINATOR_SCAN_RECORDS: Final = 500
"""The number of records whose keys a loading coordinator reads before it checks whether to yield."""
COORDINATOR_TIMEOUTS: Final = 500
"""The maximum number of expired timeouts that a coordinator handles without yielding."""
DEADLINE_HEAP_ENTRIES: Final = 1_000
"""The maximum number of outdated timer entries to reschedule in one call.

A coordinator reschedules these entries while it looks up its next deadline.
"""
EXPIRY_TOMBSTONES: Final = 1_000
"""The maximum number of tombstones written at a time when offsets or transactional IDs expire."""
EXPIRY_CHECKS: Final = 10_000
"""The maximum number of offsets or transactional IDs that are checked for expiry at a time."""
REGEX_CHARACTERS: Final = 4_000
"""The number of topic name characters to match against a group's regular expressions without yielding."""
INLINE_ASSIGNMENT_MEMBERS: Final = 100
"""The largest group whose target assignment is computed directly, while a heartbeat request is being handled."""
INLINE_ASSIGNMENT_PARTITIONS: Final = 1_000
"""The largest number of partitions that are assigned directly, while a heartbeat request is being handled."""
ASSIGNMENT_MEMBERS: Final = 500
"""The number of group members to read without yielding when a large target assignment is computed."""
ASSIGNMENT_RECORDS: Final = 100
"""The number of records to write at a time when a large target assignment is stored."""
END_OFFSET_PARTITIONS: Final = 200
"""The number of partitions whose log start or end offset is looked up at a time.

This is also the maximum number of partitions in each ListOffsets request of the lookup.
"""

# Share groups

SHARE_STATE_LOOKUPS: Final = 200
"""The number of share partitions whose coordinator is looked up without yielding to the event loop."""
SHARE_STATE_CALLS: Final = 20
"""The number of calls to the local share coordinator that are made without yielding to the event loop."""
SHARE_SNAPSHOTS: Final = 1_000
"""The maximum number of state snapshots that are written at a time for idle share partitions."""
SHARE_INITIALIZE_PARTITIONS: Final = 500
"""The number of share partition initialization results to process without yielding to the event loop."""
SHARE_DESCRIBE_PARTITIONS: Final = 200
"""The number of partitions to add to a DescribeShareGroupOffsets response without yielding."""

# Metrics and the console

METRICS_GROUPS: Final = 20
"""The maximum number of groups that are described in one request when group metrics are collected."""
METRICS_LINES: Final = 50
"""The number of metric lines to format before checking whether to yield to the event loop."""
CONSOLE_TOPICS: Final = 200
"""The number of topics to add to the web console's overview without yielding to the event loop."""
SCAN_BATCH_BYTES: Final = 2 << 20
"""The decompressed size above which the client decompresses a searched batch in a thread."""
SCAN_RECORDS: Final = 32
"""The number of records to search before checking whether to yield to the event loop."""
