"""Writes the bootstrap checkpoint 0-0 of a newly formatted controller, with kraft.version 1 and the voter set.

Observers never receive this checkpoint, so the first leader also writes its contents to the log after LeaderChange.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT
from blumfeld.cluster.raft.io import checkpoint
from blumfeld.env.disk import make_durable_directories

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.voters import VoterSet
    from blumfeld.env.disk import Disk


def write_bootstrap_checkpoint(disk: Disk, directory: str, voters: VoterSet, *, now_ms: int) -> None:
    """Write checkpoint 0-0 durably to the `__cluster_metadata-0` directory, creating the directory if needed."""
    make_durable_directories(disk, directory)
    contents = checkpoint.SnapshotContents(voters, 1, 0, ())
    checkpoint.write(disk, directory, BOOTSTRAP_SNAPSHOT, contents, now_ms=now_ms)
