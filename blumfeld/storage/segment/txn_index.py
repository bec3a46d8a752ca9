"""Implements a segment's transaction index, which lists the transactions whose abort markers are in the segment.

A `.txnindex` entry has 34 bytes: an int16 version (0), then the producer ID, first offset, last offset and last stable
offset as int64. The file is read on first use and stays cached. `preload` lets a worker thread do that read.

Invariants:
- The file does not exist before the first abort.
- Entries are in marker order, so last offsets increase and last stable offsets never decrease.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from contextlib import suppress
from struct import Struct
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import CONTROL_FLAG, TRANSACTIONAL_FLAG
from blumfeld.storage.log.results import AbortedTransaction

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk

ENTRY = Struct(">hqqqq")
_last_offset_at = Struct(">18xq").unpack_from
_last_stable_offset_at = Struct(">26xq").unpack_from
MARKER_ATTRIBUTES = CONTROL_FLAG | TRANSACTIONAL_FLAG
"""The attributes of a transaction marker that compaction has not marked for removal."""
_MARKER_TYPE = slice(68, 70)
_ABORT = bytes(2)


class TransactionIndex:
    """The aborted transactions whose markers are in one segment."""

    __slots__ = ("_content", "_disk", "_preloaded", "exists", "has_seen_abort", "path")

    def __init__(self, disk: Disk, path: str, *, exists: bool) -> None:
        self._disk = disk
        self.path = path
        self.exists = exists
        self.has_seen_abort = False
        """Whether an abort marker was passed to `note_marker` while the file did not exist."""
        self._content: bytearray | None = None
        self._preloaded: bytes | None = None
        """The file contents that a worker thread has read ahead. They are ignored once the index is loaded."""

    @property
    def needs_load(self) -> bool:
        """Whether the next access would read the file from disk."""
        return self.exists and self._content is None and self._preloaded is None

    def preload(self) -> None:
        """Read the file into memory ahead of its use. This is thread-safe and may raise OSError."""
        if self.needs_load:
            self._preloaded = self._disk.read_file(self.path)

    def append(self, aborted: AbortedTransaction) -> None:
        """Append an aborted transaction, whose marker must follow those of all existing entries."""
        entry = ENTRY.pack(0, *aborted.as_tuple())
        content = self._loaded()
        file = self._disk.open(self.path, create=True)
        try:
            if file.size < len(content):  # Another program has deleted the file.
                file.write_at(0, bytes(content))
            file.truncate(len(content))
            file.append(entry)
        finally:
            file.close()
        self.exists = True
        content += entry

    def note_marker(self, batch: memoryview) -> None:
        """Record whether a transaction marker of the segment suggests that the index file was deleted."""
        if not self.exists and batch[_MARKER_TYPE] == _ABORT:
            self.has_seen_abort = True

    def replace(self, aborted: Iterable[AbortedTransaction]) -> None:
        """Replace all entries atomically and durably."""
        self._disk.write_file_atomically(self.path, b"".join([ENTRY.pack(0, *each.as_tuple()) for each in aborted]))
        self.exists = True
        self._content = self._preloaded = None

    def _loaded(self) -> bytearray:
        content = self._content
        if content is None:
            preloaded = self._preloaded
            content = bytearray()
            if self.exists:
                content += self._disk.read_file(self.path) if preloaded is None else preloaded
            del content[len(content) - len(content) % ENTRY.size :]
            self._content, self._preloaded = content, None
        return content

    def copy(self) -> bytes:
        """Return a copy of the index's encoded entries. Another thread can search the copy safely.

        This method is thread-safe and caches nothing.
        """
        content = self._content
        data = self._disk.read_file(self.path) if content is None and self.exists else bytes(content or b"")
        return data[: len(data) - len(data) % ENTRY.size]

    def all(self) -> list[AbortedTransaction]:
        """Return all aborted transactions in the index."""
        return [AbortedTransaction(*fields[1:]) for fields in ENTRY.iter_unpack(self._loaded())] if self.exists else []

    def collect(self, start: int, end: int, found: list[AbortedTransaction]) -> bool:
        """Append to `found` the aborted transactions that overlap the offsets from `start` up to `end` (exclusive).

        Return True if the indexes of later segments need not be searched.
        """
        if not self.exists:
            return False
        content = self._loaded()
        entries = range(len(content) // ENTRY.size)
        first = bisect_left(entries, start, key=lambda entry: _last_offset_at(content, entry * ENTRY.size)[0])
        for entry in entries[first:]:
            _, producer_id, first_offset, last_offset, stable = ENTRY.unpack_from(content, entry * ENTRY.size)
            if first_offset < end:
                found.append(AbortedTransaction(producer_id, first_offset, last_offset, stable))
            if stable >= end:
                return True
        return False

    def reaches(self, end: int) -> bool:
        """Return whether later segments can be skipped in a search for aborted transactions that start below `end`.

        That is the case if the last stable offset in this index's last entry is at least `end`. The file is not read,
        so the result is False if the entries are not in memory.
        """
        content = self._content or self._preloaded or b""
        last = len(content) // ENTRY.size - 1
        return last >= 0 and _last_stable_offset_at(content, last * ENTRY.size)[0] >= end

    def truncate(self, offset: int) -> None:
        """Remove the transactions whose markers are at or above `offset`."""
        if not self.exists:
            return
        content = self._loaded()
        kept = len(content)
        while kept and _last_offset_at(content, kept - ENTRY.size)[0] >= offset:
            kept -= ENTRY.size
        if kept < len(content):
            file = self._disk.open(self.path)
            try:
                file.truncate(kept)
            finally:
                file.close()
            del content[kept:]

    def reset(self) -> None:
        """Remove all entries and delete the file."""
        if self.exists:
            with suppress(FileNotFoundError):
                self._disk.remove(self.path)
        self.exists = False
        self._content = self._preloaded = None

    def sync(self) -> None:
        """Sync the index file's contents to disk. The file's directory entry is synced when the log is flushed."""
        if self.exists:
            file = self._disk.open(self.path)
            try:
                file.sync()
            finally:
                file.close()


def overlapping(copies: Iterable[bytes], start: int, end: int) -> list[AbortedTransaction]:
    """Return the aborted transactions that overlap the offsets from `start` up to `end` (exclusive).

    `copies` holds the encoded entries of the transaction indexes of consecutive segments.
    """
    return [
        AbortedTransaction(producer_id, first_offset, last_offset, last_stable_offset)
        for copy in copies
        for _, producer_id, first_offset, last_offset, last_stable_offset in ENTRY.iter_unpack(copy)
        if last_offset >= start and first_offset < end
    ]
