"""Finds the batches that a loading coordinator must replay, and skips those that later records have superseded.

Most of a long `__consumer_offsets` or `__transaction_state` log sets the same few keys again and again. Reading a key
is much cheaper than decoding and applying its record, so each chunk of the log is first scanned for keys.

Invariants:
- A batch is skipped only if compaction would remove it too: each of its keys has a later value in the chunk, which is
  outside any transaction or in one that commits within the chunk.
- A batch is never skipped if it has a tombstone, a key of another type or a malformed record, or if its transaction is
  aborted or still open at the end of the chunk.
- A transaction marker is skipped only if no replayed batch can be waiting for it.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from blumfeld.concurrency import budgets
from blumfeld.protocol.batch import (
    CODEC_MASK,
    CONTROL_FLAG,
    HEADER_SIZE,
    MAGIC,
    PREFIX_SIZE,
    TRANSACTIONAL_FLAG,
    RecordBatch,
)
from blumfeld.protocol.compression import MAX_DECOMPRESSED_BYTES, decompress_to_bytes

if TYPE_CHECKING:
    from blumfeld.concurrency.time_slicing import TimeSlice

_unpack_header: Final = Struct(">8xi4xb4xh20xq6xi").unpack_from  # length, magic, attributes, producer ID, record count
_ABORT_KEYS: Final = [b"\0\0\0\0"]
_COMMIT_KEYS: Final = [b"\0\0\0\1"]
_NULL: Final = 1
"""The length -1 as a zigzag varint."""


async def needed_batches(chunk: bytes, key_type: bytes, time_slice: TimeSlice) -> list[int]:
    """Return the ascending positions of the batches in `chunk` that must be replayed. They include the last batch.

    `key_type` is the prefix of the keys whose value replaces all earlier values. Raise ProtocolError if a batch header
    is invalid or a batch cannot be decompressed.
    """
    scan, position = _Scan(chunk, key_type), 0
    while position < len(chunk):
        position = scan.advance(position)
        if time_slice.is_over:
            await time_slice.yield_to_loop()
    return scan.result()


class _Scan:
    """The state of one pass over a chunk. A batch is identified by its position."""

    def __init__(self, chunk: bytes, key_type: bytes) -> None:
        self._chunk = chunk
        self._key_type = key_type
        self._last = 0
        self._needed: set[int] = set()
        self._latest: dict[bytes, int] = {}
        """The batch with the latest value of each key."""
        self._open: dict[int, list[tuple[int, list[bytes]]]] = {}
        """The batches and keys of each producer's open transaction."""
        self._has_marker: set[int] = set()
        """The producers that have a marker in the chunk. Their first marker may end a transaction of an earlier one."""
        self._marker_of: dict[int, int] = {}
        """The marker of each batch whose transaction has ended."""

    def advance(self, position: int) -> int:
        """Scan a bounded number of batches from `position` on, and return the position of the next one."""
        chunk, latest, size = self._chunk, self._latest, len(self._chunk)
        budget = budgets.COORDINATOR_SCAN_RECORDS
        while position < size and budget > 0:
            header = _unpack_header(chunk, position) if position + HEADER_SIZE <= size else (0, 0, 0, 0, 0)
            length, magic, attributes, producer_id, count = header
            start, end = position + HEADER_SIZE, position + PREFIX_SIZE + length
            if magic != MAGIC or not start <= end <= size:
                RecordBatch(chunk, position)  # This raises an error that names the defect.
            if attributes & CONTROL_FLAG:
                if producer_id in self._open or producer_id not in self._has_marker:
                    self._add_marker(position, producer_id, _keys(chunk, start, end, count, b""))
            else:
                if attributes & CODEC_MASK:
                    data = decompress_to_bytes(attributes & CODEC_MASK, chunk[start:end], MAX_DECOMPRESSED_BYTES)
                    keys = _keys(data, 0, len(data), count, self._key_type)
                else:
                    keys = _keys(chunk, start, end, count, self._key_type)
                if keys is None:
                    self._needed.add(position)
                    keys = []
                if attributes & TRANSACTIONAL_FLAG:
                    self._open.setdefault(producer_id, []).append((position, keys))
                else:
                    for key in keys:
                        latest[key] = position
            self._last, position = position, end
            budget -= count if count > 0 else 1
        return position

    def _add_marker(self, position: int, producer_id: int, keys: list[bytes] | None) -> None:
        if keys != _COMMIT_KEYS and keys != _ABORT_KEYS:
            self._needed.add(position)
            self._needed.update([batch for batch, _ in self._open.pop(producer_id, [])])
            return
        if producer_id not in self._has_marker:
            self._has_marker.add(producer_id)
            self._needed.add(position)
        for batch, batch_keys in self._open.pop(producer_id, []):
            self._marker_of[batch] = position
            if keys == _ABORT_KEYS:
                self._needed.add(batch)
                continue
            for key in batch_keys:
                if self._latest.get(key, -1) < batch:
                    self._latest[key] = batch

    def result(self) -> list[int]:
        """Return the ascending positions of the batches to replay."""
        needed = {self._last, *self._needed, *self._latest.values()}
        needed.update([batch for batches in self._open.values() for batch, _ in batches])
        needed.update([self._marker_of[batch] for batch in needed if batch in self._marker_of])
        return sorted(needed)


def _keys(data: bytes, position: int, end: int, count: int, prefix: bytes) -> list[bytes] | None:
    """Return the keys of the `count` records between `position` and `end`.

    Return None unless every record is well framed, is smaller than 8 KiB, and has a value and a key with `prefix`.
    Lengths are zigzag varints, so they are stored doubled, in at most two bytes here.
    """
    keys: list[bytes] = []
    try:
        for _ in range(count):
            size = data[position]
            if size > 0x7F:
                position += 1
                if data[position] > 0x7F:
                    return None
                size += (data[position] - 1) << 7
            field = position + 2  # The timestamp delta follows the length and the attributes.
            position += 1 + (size >> 1)
            while data[field] > 0x7F:
                field += 1
            field += 1  # The offset delta.
            while data[field] > 0x7F:
                field += 1
            size = data[field + 1]
            field += 2
            if size > 0x7F:
                size += (data[field] - 1) << 7
                field += 1
            value = field + (size >> 1)
            key = data[field:value]
            if value >= position or data[value] == _NULL or not key.startswith(prefix):
                return None
            keys.append(key)
    except IndexError:
        return None
    return keys if position == end else None
