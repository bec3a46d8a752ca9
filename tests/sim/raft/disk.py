"""Simulates the disk of one Raft replica, with its log entries and snapshots.

Each write goes to memory and to a journal. A flush makes a prefix of the journal durable. A crash keeps the durable
writes and a possibly empty prefix of the rest.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import NamedTuple

from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.io.recovery import SnapshotInfo
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.cluster.raft.quorum_state import ElectionState


class Entry(NamedTuple):
    """A batch and its payload."""

    batch: BatchInfo
    payload: tuple[object, ...]


class SnapshotFile(NamedTuple):
    """A snapshot with the state machine's digest, the voters and a nominal size in bytes."""

    digest: int
    found: SnapshotInfo
    size: int


class LogFile:
    """The log entries from offset `start` up to `end`."""

    __slots__ = ("bases", "end", "entries", "start")

    def __init__(self, start: int = 0, end: int = 0, entries: list[Entry] | None = None) -> None:
        self.start = start
        self.end = end
        self.entries = entries if entries is not None else []
        self.bases = [entry.batch.base_offset for entry in self.entries]

    def copy(self) -> LogFile:
        return LogFile(self.start, self.end, list(self.entries))

    def apply(self, operation: Operation) -> None:
        kind, argument = operation
        if isinstance(argument, Entry):
            assert argument.batch.base_offset == self.end
            self.entries.append(argument)
            self.bases.append(argument.batch.base_offset)
            self.end = argument.batch.last_offset + 1
        elif kind == "truncate":
            self.truncate(argument)
        elif kind == "reset":
            self.start = self.end = argument
            self.entries, self.bases = [], []
        else:
            self.start = argument
            while self.entries and self.entries[0].batch.last_offset < argument:
                del self.entries[0], self.bases[0]

    def truncate(self, offset: int) -> None:
        while self.entries and self.entries[-1].batch.last_offset >= offset:
            assert self.entries[-1].batch.base_offset >= offset, "truncation in the middle of a batch"
            self.entries.pop()
            self.bases.pop()
        self.end = min(self.end, offset)

    def entry_at(self, offset: int) -> Entry | None:
        index = bisect_right(self.bases, offset) - 1
        if index < 0:
            return None
        entry = self.entries[index]
        return entry if entry.batch.base_offset <= offset <= entry.batch.last_offset else None

    def from_offset(self, offset: int) -> list[Entry]:
        """Return the entries starting with the one that contains `offset`."""
        index = bisect_right(self.bases, offset) - 1
        return self.entries[max(index, 0) :]

    def epochs(self) -> list[tuple[int, int]]:
        found: list[tuple[int, int]] = []
        for entry in self.entries:
            if not found or found[-1][0] != entry.batch.epoch:
                found.append((entry.batch.epoch, max(entry.batch.base_offset, self.start)))
        return found


class Operation(NamedTuple):
    """One write: an entry appended, or ("truncate" | "reset" | "start", offset)."""

    kind: str
    argument: Entry | int


class Disk:
    """The stored state of one replica. Election state and snapshots are durable as soon as they are written."""

    __slots__ = ("durable", "election", "journal", "log", "snapshots")

    def __init__(self) -> None:
        self.election: ElectionState | None = None
        self.snapshots: dict[OffsetAndEpoch, SnapshotFile] = {}
        self.log = LogFile()
        self.durable = LogFile()
        self.journal: list[Operation] = []

    def write(self, operation: Operation) -> None:
        self.log.apply(operation)
        self.journal.append(operation)

    def flushed(self, journal_length: int) -> None:
        """Complete a flush that started when the journal had `journal_length` operations."""
        for operation in self.journal[:journal_length]:
            self.durable.apply(operation)
        del self.journal[:journal_length]

    def crash(self, kept: int) -> int:
        """Discard the unflushed writes except the first `kept`, and return the number discarded."""
        lost = len(self.journal) - kept
        self.flushed(kept)
        self.journal.clear()
        self.log = self.durable.copy()
        return lost
