"""Small files in the metadata directory that let a replica detect damage and lost history after a restart.

- `flushed-offset`: the end offset and epoch of the log at its last fsync. It is overwritten after each fsync and is not
  synced itself, so a power cut may leave an older value. It is lowered durably before the log is truncated.
- `vote-floor`: the end offset and epoch of a log that was damaged and is being fetched again.
- `superseded`: present once this voter has learned that the quorum was rebuilt without it.

Apache Kafka ignores these files.

Invariant: `flushed-offset` never exceeds the part of the log that is durable.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.env import paths
from blumfeld.protocol.checksum import crc32c

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk

FLUSHED = "flushed-offset"
VOTE_FLOOR = "vote-floor"
SUPERSEDED = "superseded"
START = OffsetAndEpoch(0, 0)


def in_log_order(position: OffsetAndEpoch) -> tuple[int, int]:
    """Return the key by which Raft compares two log ends: the epoch first, then the offset."""
    return position.epoch, position.offset


def encode(position: OffsetAndEpoch) -> bytes:
    """Encode a log offset and epoch as one line of fixed length with a checksum."""
    text = f"{position.offset:020d} {position.epoch:010d}".encode("ascii")
    return b"%s %08x\n" % (text, crc32c(text))


def read(disk: Disk, directory: str, name: str) -> OffsetAndEpoch | None:
    """Read a log offset and epoch from a file.

    Returns None if the file is missing, and `START` (offset 0, epoch 0) if the file is empty or damaged.
    """
    path = paths.join(directory, name)
    if not disk.exists(path):
        return None
    contents = disk.read_file(path)
    try:
        position = OffsetAndEpoch(int(contents[:20]), int(contents[21:31]))
    except ValueError:
        return START
    return position if contents == encode(position) else START


def overwrite(disk: Disk, directory: str, name: str, position: OffsetAndEpoch, *, sync: bool) -> None:
    """Replace the log offset and epoch that a marker file stores, by overwriting the file in place.

    The contents fit in one disk sector, so a power failure leaves either the old or the new value.
    """
    line = encode(position)
    file = disk.open(paths.join(directory, name), create=True)
    try:
        file.write_at(0, line)
        if file.size > len(line):
            file.truncate(len(line))
        if sync:
            file.sync()
    finally:
        file.close()
