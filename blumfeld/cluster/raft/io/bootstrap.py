"""Writes the bootstrap checkpoint of a newly formatted controller, with kraft.version 1 and the voter set.

The checkpoint has offset 0 and epoch 0, and is also called checkpoint 0-0. Observers never receive it, so the first
leader also writes its contents to the log after LeaderChange.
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
    """Write the bootstrap checkpoint durably to `__cluster_metadata-0`, creating that directory if needed."""
    make_durable_directories(disk, directory)
    contents = checkpoint.SnapshotContents(voters, 1, 0, ())
    checkpoint.write(disk, directory, BOOTSTRAP_SNAPSHOT, contents, now_ms=now_ms)
