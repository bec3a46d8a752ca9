"""Builds the Raft core's view of the log (`LogOutline`) from the log and snapshots that are on disk at startup.

This module decides how to reconcile the log with the snapshots after any kind of shutdown. It performs no I/O;
`storage.py` reads the files and applies the result.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT, LogOutline
from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.core.voters import NO_VOTERS, VoterSet
from blumfeld.cluster.raft.listener import OffsetAndEpoch


class InconsistentLogError(Exception):
    """The metadata log is inconsistent and cannot be used.

    For example, the snapshot that covers the records before the log start offset is missing.
    """


class SnapshotInfo(NamedTuple):
    """The voter set and kraft.version in a snapshot's header. `voters` is None if it is absent or was not read."""

    voters: VoterSet | None
    kraft_version: int


class Recovered(NamedTuple):
    """The state of the metadata log after recovery, and the file changes that recovery requires."""

    outline: LogOutline
    reset_to: int | None
    """The offset at which the log must restart after it is emptied.

    This applies only if the latest snapshot is ahead of the log.
    """
    advance_to: int | None
    """The new log start offset, if it must be advanced."""
    obsolete: tuple[OffsetAndEpoch, ...]
    """The snapshots below the log start offset, which must be deleted."""


def recover(
    *,
    start_offset: int,
    end_offset: int,
    epochs: Iterable[tuple[int, int]],
    snapshots: Mapping[OffsetAndEpoch, SnapshotInfo],
    control_batches: Iterable[BatchInfo],
    static_voters: VoterSet = NO_VOTERS,
) -> Recovered:
    """Reconcile a replica's log with its snapshots, and rebuild its voter history.

    Args:
        epochs: the (epoch, start offset) pairs of the log, in ascending order.
        snapshots: the complete snapshots. At least the latest one and the bootstrap checkpoint must include their voter
            set and kraft.version.
        control_batches: the batches of the log that contain a voter set or kraft.version, in ascending order.
    """
    epochs = list(epochs)
    latest = max(snapshots, default=None)
    last_epoch = epochs[-1][0] if epochs else 0
    reset_to = advance_to = None
    if latest is not None and (latest.epoch, latest.offset) > (last_epoch, end_offset):
        reset_to = start_offset = end_offset = latest.offset
        epochs = []
    usable = sorted(snapshot for snapshot in snapshots if snapshot.offset >= start_offset)
    # A start offset inside the first segment is recorded only in the epochs, which no longer cover the earlier records.
    if start_offset > 0 or (usable and epochs and epochs[0][1] > 0):
        if not usable or usable[0].offset > end_offset:
            raise InconsistentLogError(
                f"the log starts at offset {start_offset}, but no snapshot covers the records before it"
            )
        if usable[0].offset > start_offset:
            advance_to = usable[0].offset
    found = snapshots[latest] if latest is not None else SnapshotInfo(None, 0)
    bootstrap = snapshots.get(BOOTSTRAP_SNAPSHOT)
    voters, kraft_version = static_voters, 0
    if start_offset == 0 and bootstrap is not None and bootstrap.voters is not None:
        voters, kraft_version = bootstrap.voters, bootstrap.kraft_version
    outline = LogOutline(
        start_offset=0 if advance_to is not None else start_offset,
        end_offset=end_offset,
        epochs=epochs,
        snapshots=usable,
        voters=voters,
        kraft_version=kraft_version,
    )
    if latest is not None and latest.offset > 0 and found.voters is not None:
        snapshot_voters = BatchInfo(
            latest.offset - 1, latest.offset - 1, latest.epoch, 0, found.voters, found.kraft_version
        )
        snapshot_end = latest.offset
    else:
        snapshot_voters, snapshot_end = None, 0
    for batch in control_batches:
        if snapshot_voters is not None and batch.base_offset >= snapshot_end:
            outline.apply_control_batch(snapshot_voters)
            snapshot_voters = None
        outline.apply_control_batch(batch)
    if snapshot_voters is not None:
        outline.apply_control_batch(snapshot_voters)
    if advance_to is not None:
        outline.advance_start(usable[0])
    kept = set(outline.snapshots)
    return Recovered(outline, reset_to, advance_to, tuple(sorted(set(snapshots) - kept)))
