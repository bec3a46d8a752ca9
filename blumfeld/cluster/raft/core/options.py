"""Timeouts and limits of the metadata quorum."""

from __future__ import annotations

from typing import NamedTuple


class RaftOptions(NamedTuple):
    """The settings of one Raft replica, in milliseconds and bytes."""

    election_timeout_ms: int = 1000
    """controller.quorum.election.timeout.ms. Each election timeout is random, between this value and twice this value.
    """
    fetch_timeout_ms: int = 2000
    """controller.quorum.fetch.timeout.ms. A leader resigns if no majority has fetched within 1.5 times this timeout.
    """
    election_backoff_max_ms: int = 1000
    """controller.quorum.election.backoff.max.ms"""
    request_timeout_ms: int = 2000
    """controller.quorum.request.timeout.ms"""
    retry_backoff_ms: int = 20
    """controller.quorum.retry.backoff.ms"""
    unreachable_timeout_ms: int = 250
    """The maximum time that a follower waits for a leader that is known to be down."""
    startup_election_timeout_ms: int = 150
    """The maximum delay before a starting voter sends its first pre-votes.

    It applies to a voter without a leader. Pre-votes do not disrupt an existing leader.
    """
    auto_join: bool = False
    """controller.quorum.auto.join.enable: whether a controller that is not a voter asks to be added as one."""
    replaces_lost_voter: bool = False
    """Whether this replica, after a disk replacement, replaces its node's old entry in the voter set.

    The old entry has the same node id, but the directory id of the lost disk.
    """
    joins_once: bool = False
    """Whether this replica keeps asking to be added as a voter until it first becomes one.

    Unlike with `auto_join`, the replica does not join again after it is removed.
    """
    joins_rebuilt_quorum: bool = False
    """Whether a replica that starts with an empty log asks to become a voter of a rebuilt quorum.

    See `cluster/raft/history.py`.
    """
    blank_voter_wait_ms: float = 0
    """The time that a voter with an empty log waits for the other voters before it votes.

    A value of 0 disables the wait. See `cluster/raft/eligibility.py`.
    """
    loses_log_on_stop: bool = False
    """Whether the voters keep the metadata log in memory and lose it when they stop.

    If so, a voter that has sent no request within `blank_voter_wait_ms` is assumed to have no log.
    """
    checks_history: bool = False
    """Whether to compare logs with each leader before following it (`cluster/raft/history.py`)."""
    may_skip_backup: bool = False
    """Whether the operator lets a sole voter truncate its log at startup without a backup that does not fit."""
    fetch_max_wait_ms: int = 500
    fetch_max_bytes: int = 8 << 20
    max_batch_bytes: int = 8 << 20
    snapshot_bytes: int = 20 << 20
    """metadata.log.max.record.bytes.between.snapshots"""
    early_snapshot_bytes: int | None = None
    """The committed bytes from which a snapshot is also due once they exceed twice the size of the latest snapshot.

    A start then replays an amount that follows the live metadata. None disables these snapshots.
    """
    snapshot_interval_ms: int = 3_600_000
    """metadata.log.max.snapshot.interval.ms; 0 disables time-based snapshots."""
    segment_bytes: int = 1 << 30
    """metadata.log.segment.bytes"""
    segment_ms: int = 604_800_000
    """metadata.log.segment.ms"""
    retention_bytes: int = 100 << 20
    """metadata.max.retention.bytes"""
    retention_ms: int = 604_800_000
    """metadata.max.retention.ms"""

    @property
    def check_quorum_timeout_ms(self) -> int:
        return self.fetch_timeout_ms * 3 // 2

    @property
    def begin_quorum_epoch_timeout_ms(self) -> int:
        return self.fetch_timeout_ms // 2
