"""Gives a `FaultyDisk` a capacity, so that truncations and deletions free space again."""

from __future__ import annotations

import errno
import re

from blumfeld.env.tree import Directory, os_error
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.log.unified_log import parse_name
from tests.sim.start_checks import METADATA, files_of

_DERIVED = re.compile(
    r"\.(index|timeindex|txnindex|snapshot)(\.tmp)?$|-checkpoint(\.tmp)?$|-stray/(stray-cause|partition)"
)
"""The small files that a start derives from the records, and the two notes in a stray log that it has completed."""


class DiskFuller(AssertionError):
    """A start that failed has left the disk fuller than it was."""


def sizes(disk, directory=None, path=""):
    """Return the bytes that each file occupies, by path. Preallocated space is sparse."""
    found = {}
    for name, node in (directory or disk._root).entries.items():
        if isinstance(node, Directory):
            found.update(sizes(disk, node, f"{path}/{name}"))
        else:
            found[f"{path}/{name}"] = len(node.content)
    return found


def used_bytes(disk):
    return sum(sizes(disk).values())


def leave_free(disk, free_bytes):
    """Limit a disk to what it holds now plus `free_bytes`, as if another program had filled the rest."""
    capacity = used_bytes(disk) + free_bytes

    def charge(size, path):
        if size and size > capacity - used_bytes(disk):
            raise os_error(errno.ENOSPC, path)

    disk.charge = charge
    disk.free_bytes = lambda _: max(capacity - used_bytes(disk), 0)
    disk.total_bytes = lambda _: capacity


def unlimit(disk):
    """Undo `leave_free`."""
    for name in ("charge", "free_bytes", "total_bytes"):
        vars(disk).pop(name, None)


def is_limited(disk):
    return "charge" in vars(disk)


def check_no_fuller(before, disk):
    """Raise `DiskFuller` if the files that are not derived occupy more than they did in the `sizes` of `before`."""
    old, new = ({p: size for p, size in found.items() if not _DERIVED.search(p)} for found in (before, sizes(disk)))
    if sum(new.values()) > sum(old.values()):
        grown = {path: size - old.get(path, 0) for path, size in new.items() if size > old.get(path, 0)}
        raise DiskFuller(f"a failed start has added these bytes: {grown}")


def check_no_partial_copy(disk):
    if partial := [path for path in sizes(disk) if "/stray-copy-" in path or "/.unfinished/" in path]:
        raise DiskFuller(f"a start has left the partial copies {partial}")


def without_expiring(batches, disk):
    """Return those of `batches_to_keep` that a start must keep even if copies that expire do not fit on the disk."""
    if not is_limited(disk):
        return batches
    files = files_of(disk)

    def is_permanent(batch, path):
        root, name, segment = path.rsplit("/", 2)
        if name.endswith("-stray") or "/backups/" in path:
            return True
        if METADATA in path or any(other.startswith(f"{root}/{name}/") and ".swap" in other for other in files):
            return False
        start, end = (
            checkpoint.decode_offsets(files.get(f"{root}/{file}") or b"0\n0\n").get(parse_name(name), 0)
            for file in (checkpoint.LOG_START_OFFSETS, checkpoint.HIGH_WATERMARKS)
        )
        return max(start, int(segment[:20])) <= int.from_bytes(batch[:8], "big") < end  # A torn offset can be 0.

    return {batch: path for batch, path in batches.items() if is_permanent(batch, path)}


def needed_bytes(message):
    """Return the room that a message asks for."""
    return int(re.search(r"needs (\d+) bytes", message)[1])


def consent(message):
    """Return the property that a message offers for continuing without a copy."""
    return dict([re.search(r"restart this \w+ with (\S+)=(\S+)", message).groups()])
