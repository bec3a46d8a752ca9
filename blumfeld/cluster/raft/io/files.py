"""Lists the segment and snapshot files in a metadata log directory."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.raft.io import checkpoint
from blumfeld.env import paths
from blumfeld.storage.segment.log_segment import LOG_SUFFIX

if TYPE_CHECKING:
    from blumfeld.cluster.raft.listener import OffsetAndEpoch
    from blumfeld.env.disk import Disk

TOPIC_ID = bytes(15) + b"\x01"
"""The topic ID of the metadata log."""


def segment_files(disk: Disk, directory: str) -> list[tuple[int, str]]:
    """Return the base offset and path of each segment, in ascending order."""
    names = (name for name in disk.list(directory) if name[20:] == LOG_SUFFIX and name[:20].isdigit())
    return [(int(name[:20]), paths.join(directory, name)) for name in names]


def snapshot_files(disk: Disk, directory: str) -> dict[OffsetAndEpoch, str]:
    """Return the paths of all complete snapshots.

    This includes a fetched snapshot that is waiting to be installed.
    """
    found = {}
    for name in disk.list(directory):
        parsed = checkpoint.parse_name(name.removesuffix(checkpoint.FETCHED))
        if parsed is not None and parsed[1]:
            found[parsed[0]] = paths.join(directory, name)
    return found
