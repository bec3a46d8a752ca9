"""Reads the batches of a segment for compaction, in chunks that the kernel can process without a call per batch.

Invariants:
- Every batch that the iterator returns is complete, has a correct CRC and starts after the previous batch. The CRC
  does not cover the base offset, and a record with an offset that is too low would be removed as obsolete.
- `position` is always the start of a batch in `chunk`, or the end of `chunk`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.protocol.batch import PREFIX_SIZE, CorruptBatch, RecordBatch
from blumfeld.storage.segment.scan import CHUNK_BYTES

if TYPE_CHECKING:
    from blumfeld.storage.segment.log_segment import Segment
    from blumfeld.storage.segment.scan import Readable

_LENGTH_FIELD = slice(PREFIX_SIZE - 4, PREFIX_SIZE)


class SegmentReader:
    """An iterator over the batches in the first `size` bytes of a segment, whose data file is open as `file`.

    Attributes:
        chunk: The bytes that were read last. The last batch in them can be incomplete.
        position: The position of the next batch in `chunk`.
        next_offset: The lowest offset at which the next batch may start.

    A caller that processes batches in `chunk` itself must check them, and advance `position` and `next_offset`.
    """

    def __init__(self, segment: Segment, file: Readable, size: int) -> None:
        self.chunk = b""
        self.position = 0
        self.next_offset = segment.base_offset
        self._file = file
        self._size = size
        self._path = segment.data.path
        self._chunk_start = 0

    def __iter__(self) -> SegmentReader:
        return self

    def __next__(self) -> RecordBatch:
        """Return the next batch. Raise `CorruptBatch` if it is incomplete or corrupt."""
        if self._chunk_start + self.position == self._size:
            raise StopIteration
        try:
            batch = RecordBatch(self.chunk, self.position)
        except CorruptBatch:  # The batch usually continues in the next chunk.
            batch = self._read_chunk()
        if not batch.is_valid_crc():
            raise self._damaged("the CRC does not match")
        if batch.base_offset < self.next_offset:
            raise self._damaged(f"the base offset is {batch.base_offset}, but must be at least {self.next_offset}")
        self.position += batch.length
        self.next_offset = batch.next_offset
        return batch

    def _read_chunk(self) -> RecordBatch:
        """Read a chunk that starts with the next batch, and return that batch."""
        start = self._chunk_start = self._chunk_start + self.position
        remaining = self._size - start
        self.chunk, self.position = bytes(self._file.read_at(start, min(CHUNK_BYTES, remaining))), 0
        length = PREFIX_SIZE + int.from_bytes(self.chunk[_LENGTH_FIELD], "big")
        if len(self.chunk) < length <= remaining:
            self.chunk = bytes(self._file.read_at(start, length))
        try:
            return RecordBatch(self.chunk)
        except CorruptBatch as error:
            raise self._damaged(str(error)) from None

    def _damaged(self, reason: str) -> CorruptBatch:
        return CorruptBatch(
            f"{self._path} is damaged at byte {self._chunk_start + self.position}: {reason}. Restore the partition "
            "from another replica or a backup"
        )
