"""Models the expected contents of a log: its batches, the flushed offset and the records that may be missing.

A *line* is the sequence of batches between two truncations. After a crash, the log may end anywhere on any line since
the last recovery, but never below the flushed offset.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator

from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.records import Record, read_records
from blumfeld.storage.log.results import AbortedTransaction
from blumfeld.storage.producer_state.state_manager import ProducerStates, replay


class Entry:
    """One batch as it was written."""

    __slots__ = ("_records", "base", "batch", "data", "last")

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.batch = RecordBatch(data)
        self.base = self.batch.base_offset
        self.last = self.batch.last_offset
        self._records: list[Record] | None = None

    @property
    def records(self) -> list[Record]:
        """The batch's records, decoded on first use."""
        if self._records is None:
            self._records = list(read_records(self.batch))
        return self._records


class Line:
    """A sequence of batches in offset order, with its producer state, epochs and aborted transactions."""

    def __init__(self, entries: list[Entry]) -> None:
        self.entries: list[Entry] = []
        self.bases: list[int] = []
        self.states = ProducerStates()
        self.aborted: list[AbortedTransaction] = []
        self.epochs: list[tuple[int, int]] = []
        self.emptied = False
        """Whether the log was fully truncated while this was the current line."""
        for entry in entries:
            self.add(entry)

    def add(self, entry: Entry) -> None:
        """Append a batch."""
        self.entries.append(entry)
        self.bases.append(entry.base)
        epoch = entry.batch.leader_epoch
        if not self.epochs or epoch > self.epochs[-1][0]:
            self.epochs.append((epoch, entry.base))
        completed = replay(self.states, entry.batch)
        if completed is not None and completed[0].aborted:
            transaction, stable = completed
            self.aborted.append(
                AbortedTransaction(transaction.producer_id, transaction.first_offset, transaction.last_offset, stable)
            )

    def between(self, start: int, end: int) -> Iterator[Entry]:
        """Yield the entries whose base offset is in [start, end)."""
        for index in range(bisect_left(self.bases, start), bisect_left(self.bases, end)):
            yield self.entries[index]

    def at(self, offset: int) -> Entry | None:
        """Return the entry that contains `offset`, or the next one."""
        index = bisect_right(self.bases, offset) - 1
        if index >= 0 and self.entries[index].last >= offset:
            return self.entries[index]
        return self.entries[index + 1] if index + 1 < len(self.entries) else None

    def is_aborted(self, entry: Entry) -> bool:
        """Return whether the entry belongs to an aborted transaction."""
        batch = entry.batch
        return batch.is_transactional and any(
            aborted.producer_id == batch.producer_id and aborted.first_offset <= entry.base < aborted.last_offset
            for aborted in self.aborted
        )


class Model:
    """The expected state of one log."""

    def __init__(self) -> None:
        self.line = Line([])
        self.older: list[tuple[Line, int]] = []
        """The earlier lines that a crash may restore, each with its truncation offset."""
        self.end = 0
        self.start = 0
        self.trimmed = 0
        """The highest log start offset so far. State about lower offsets may have been discarded."""
        self.flushed = 0
        """The offset below which all batches are flushed and have not been truncated since."""
        self.cleaned = 0
        """The offset below which compaction may have removed superseded records."""
        self.high_watermark = 0

    def append(self, entries: list[Entry]) -> None:
        """Record an append."""
        for entry in entries:
            self.line.add(entry)
        self.end = self.line.entries[-1].last + 1

    def cut(self, offset: int, base: int) -> int | None:
        """Record a truncation to `offset`, and return the new end offset, or None if the model cannot predict it.

        `base` is the base offset of the first segment, below which the log cannot end.
        """
        kept = [entry for entry in self.line.entries if entry.last < offset]
        end = max(kept[-1].last + 1, base) if kept else None
        self.older.append((self.line, offset))
        if len(kept) < len(self.line.entries):
            self.line = Line(kept)
        self.end_at(end if end is not None else min(offset, self.end))
        return end

    def start_over(self, offset: int) -> None:
        """Record a full truncation that restarts the log at `offset`."""
        self.line.emptied = True
        self.older.append((self.line, offset))
        self.line = Line([])
        self.flushed = 0
        self.end = self.start = self.high_watermark = offset

    def start_at(self, offset: int) -> None:
        """Record a new log start offset."""
        self.start = offset
        self.trimmed = max(self.trimmed, offset)

    def flush(self, point: int) -> None:
        """Record a flush up to `point`, after which a crash cannot restore lines that differ below it."""
        self.flushed = max(self.flushed, point)
        self.older = [(line, cut) for line, cut in self.older if cut >= point]

    def end_at(self, end: int) -> None:
        """Set the end offset, and lower all other offsets to at most that value."""
        self.end = end
        self.flushed = min(self.flushed, end)
        self.high_watermark = min(self.high_watermark, end)
        self.start = min(self.start, end)

    def settle(self, line: Line, end: int, start: int, *, durable: bool) -> None:
        """Adopt the state after a restart, in which the log is the prefix of `line` that ends at `end`.

        `durable` is true after a power loss, when all remaining data is on disk.
        """
        kept = [entry for entry in line.entries if entry.last < end]
        if line is not self.line or len(kept) < len(line.entries):
            self.line = Line(kept)
        self.end_at(end)
        if durable:
            self.older.clear()
            self.flushed = end
        self.start = start

    def adopt_survivors(self, found: list[Entry], start: int) -> None:
        """Adopt the batches from `start` on that survived a crash during a full truncation.

        They may already be compacted, although the newer records that superseded them are lost.
        """
        self.line = Line([*self.line.between(0, start), *found])

    def superseded(self, line: Line) -> set[int]:
        """Return the offsets of the records that compaction up to `cleaned` may have removed."""
        gone: set[int] = set()
        newer: set[bytes] = set()
        for entry in reversed(line.entries):
            if entry.base >= self.cleaned or entry.batch.is_control:
                continue
            if line.is_aborted(entry):
                gone.update(record.offset for record in entry.records)
                continue
            for record in reversed(entry.records):
                if record.key is None or record.value is None or record.key in newer:
                    gone.add(record.offset)
                if record.key is not None:
                    newer.add(record.key)
        return gone
