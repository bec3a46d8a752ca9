"""Tracks the start offset of each leader epoch in a log (KIP-101, KIP-279).

This module also encodes `leader-epoch-checkpoint`, but does no I/O. The log writes that file when it is flushed or
closed; entries beyond the recovery point are rebuilt from the batches.

Invariant: both epochs and start offsets are strictly increasing.
"""

from __future__ import annotations

from bisect import bisect_right
from itertools import pairwise

FILE_NAME = "leader-epoch-checkpoint"
_VERSION = "0"


class MalformedCheckpoint(ValueError):
    """A checkpoint file cannot be parsed."""


class LeaderEpochs:
    """The (epoch, start offset) entries of a log, oldest first (Kafka's `LeaderEpochFileCache`)."""

    __slots__ = ("changes", "entries")

    def __init__(self, entries: list[tuple[int, int]] | None = None) -> None:
        self.entries: list[tuple[int, int]] = []
        self.changes = 0
        """A counter of modifications, used to detect that the checkpoint file is outdated."""
        for epoch, start_offset in entries or ():
            self.assign(epoch, start_offset)

    @property
    def latest(self) -> int:
        """The latest leader epoch, or -1 if there is none."""
        return self.entries[-1][0] if self.entries else -1

    def assign(self, epoch: int, start_offset: int) -> bool:
        """Record the start offset of an epoch, removing conflicting entries. Return whether the cache changed."""
        entries = self.entries
        if entries and entries[-1][0] == epoch and start_offset >= entries[-1][1]:
            return False
        kept = [entry for entry in entries if entry[0] < epoch and entry[1] < start_offset]
        self.entries = [*kept, (epoch, start_offset)]
        self.changes += 1
        return True

    def end_offset_for(self, epoch: int, log_end_offset: int) -> tuple[int, int]:
        """Find the largest known epoch up to `epoch`, and return it with its end offset (as in OffsetForLeaderEpoch).

        If `epoch` is older than all entries, return `epoch` and the first entry's start offset. If it is negative or
        newer than all entries, return (-1, -1).
        """
        entries = self.entries
        if epoch < 0 or not entries or epoch > entries[-1][0]:
            return -1, -1
        if epoch == entries[-1][0]:
            return epoch, log_end_offset
        following = bisect_right(entries, epoch, key=_epoch_of)
        end_offset = entries[following][1]
        return (entries[following - 1][0] if following else epoch), end_offset

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of the record at `offset`, or -1 if it is unknown."""
        position = bisect_right(self.entries, offset, key=_start_of)
        return self.entries[position - 1][0] if position else -1

    def truncate_from_end(self, end_offset: int) -> None:
        """Remove the epochs that start at or after `end_offset`."""
        kept = [entry for entry in self.entries if entry[1] < end_offset]
        if len(kept) < len(self.entries):
            self.entries = kept
            self.changes += 1

    def truncate_from_start(self, start_offset: int) -> None:
        """Remove the leader epochs that end at or before `start_offset`.

        The start of the first remaining epoch is raised to `start_offset`.
        """
        position = bisect_right(self.entries, start_offset, key=_start_of)
        if position and self.entries[position - 1][1] < start_offset:
            self.entries = [(self.entries[position - 1][0], start_offset), *self.entries[position:]]
            self.changes += 1
        elif position > 1:
            self.entries = self.entries[position - 1 :]
            self.changes += 1

    def clear(self) -> None:
        """Remove all entries."""
        if self.entries:
            self.entries = []
            self.changes += 1


def encode(entries: list[tuple[int, int]]) -> bytes:
    """Encode the entries as a leader epoch checkpoint file."""
    lines = [_VERSION, str(len(entries)), *(f"{epoch} {start}" for epoch, start in entries), ""]
    return "\n".join(lines).encode("ascii")


def decode(data: bytes) -> list[tuple[int, int]]:
    """Decode a leader epoch checkpoint file, which may be empty. Raise `MalformedCheckpoint` if it is invalid."""
    lines = data.split(b"\n")
    if not data.strip():
        return []
    try:
        if lines[0].strip() != b"0":
            raise MalformedCheckpoint(f"unsupported version {lines[0]!r} (expected 0)")
        count = int(lines[1])
        entries = [(int(epoch), int(start)) for epoch, start in (line.split() for line in lines[2 : 2 + count])]
    except (IndexError, ValueError) as error:
        raise MalformedCheckpoint(f"invalid leader epoch checkpoint: {error}") from error
    if len(entries) != count:
        raise MalformedCheckpoint(f"the leader epoch checkpoint declares {count} entries, but contains {len(entries)}")
    if any(a >= b for a, b in pairwise(entries)):
        raise MalformedCheckpoint("the entries of the leader epoch checkpoint are not in ascending order")
    return entries


def _epoch_of(entry: tuple[int, int]) -> int:
    return entry[0]


def _start_of(entry: tuple[int, int]) -> int:
    return entry[1]
