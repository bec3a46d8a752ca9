"""The transaction index of a segment: which ranges of offsets were aborted by markers in it.

Owns `.txnindex`: 34 bytes an entry (int16 version 0, int64 producer id, first offset, last offset, last stable offset
when the marker was written), in the order of the markers. Knows nothing of batches.

It is read from the disk when it is first needed, and then kept. `warm` does that in a thread, so that the event loop
need not wait for the device.

Invariants: there is no file before the first abort; last offsets ascend, and so do last stable offsets.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from contextlib import suppress
from struct import Struct
from typing import TYPE_CHECKING

from blumfeld.storage.log.results import AbortedTransaction

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk

ENTRY = Struct(">hqqqq")
_last_offset_at = Struct(">18xq").unpack_from
_last_stable_offset_at = Struct(">26xq").unpack_from


class TransactionIndex:
    """Aborted transactions whose markers are in one segment."""

    __slots__ = ("_content", "_disk", "_warmed", "exists", "path")

    def __init__(self, disk: Disk, path: str, *, exists: bool) -> None:
        self._disk = disk
        self.path = path
        self.exists = exists
        self._content: bytearray | None = None
        self._warmed: bytes | None = None
        """What a thread has read, until the log's owner takes it over; void once there is `_content`."""

    @property
    def is_cold(self) -> bool:
        """Whether the next look would read the file."""
        return self.exists and self._content is None and self._warmed is None

    def warm(self) -> None:
        """Read the file ahead; from any thread. Raises OSError."""
        if self.is_cold:
            self._warmed = self._disk.read_file(self.path)

    def append(self, aborted: AbortedTransaction) -> None:
        """Add a transaction; its marker is behind all others'."""
        entry = ENTRY.pack(0, *aborted.as_tuple())
        content = self._loaded()
        file = self._disk.open(self.path, create=True)
        try:
            file.truncate(len(content))
            file.append(entry)
        finally:
            file.close()
        self.exists = True
        content += entry

    def _loaded(self) -> bytearray:
        content = self._content
        if content is None:
            warmed = self._warmed
            content = bytearray()
            if self.exists:
                content += self._disk.read_file(self.path) if warmed is None else warmed
            del content[len(content) - len(content) % ENTRY.size :]
            self._content, self._warmed = content, None
        return content

    def copy(self) -> bytes:
        """All entries as they are now, for `overlapping`. From any thread: nothing is kept, nothing changes."""
        content = self._content
        data = self._disk.read_file(self.path) if content is None and self.exists else bytes(content or b"")
        return data[: len(data) - len(data) % ENTRY.size]

    def all(self) -> list[AbortedTransaction]:
        """Every entry."""
        return [AbortedTransaction(*fields[1:]) for fields in ENTRY.iter_unpack(self._loaded())] if self.exists else []

    def collect(self, start: int, end: int, found: list[AbortedTransaction]) -> bool:
        """Add to `found` the transactions that overlap [start, end); True where no later one can."""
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
        """Whether no later index knows of transactions that began before `end`. From any thread, where it is warm."""
        content = self._content or self._warmed or b""
        last = len(content) // ENTRY.size - 1
        return last >= 0 and _last_stable_offset_at(content, last * ENTRY.size)[0] >= end

    def truncate(self, offset: int) -> None:
        """Drop the transactions whose markers are at or behind `offset`."""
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
        """Forget everything, the file too."""
        if self.exists:
            with suppress(FileNotFoundError):
                self._disk.remove(self.path)
        self.exists = False
        self._content = self._warmed = None

    def sync(self) -> None:
        """Make what was appended durable; the directory's entry is synced by the log."""
        if self.exists:
            file = self._disk.open(self.path)
            try:
                file.sync()
            finally:
                file.close()


def overlapping(copies: Iterable[bytes], start: int, end: int) -> list[AbortedTransaction]:
    """The transactions that overlap [start, end), from copies of the indexes of successive segments."""
    return [
        AbortedTransaction(producer_id, first_offset, last_offset, last_stable_offset)
        for copy in copies
        for _, producer_id, first_offset, last_offset, last_stable_offset in ENTRY.iter_unpack(copy)
        if last_offset >= start and first_offset < end
    ]
