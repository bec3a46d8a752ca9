"""Reads and writes producer snapshots, which store the state of all producers as of a given offset.

The files are named `<offset>.snapshot` and use version 1 of Kafka's format: an int16 version, a uint32 CRC-32C of the
rest, an int32 count and 46 bytes per producer.

Invariants:
- A snapshot with a wrong CRC is treated as missing.
- There is at most one snapshot per offset.
"""

from __future__ import annotations

import logging
import threading
from contextlib import suppress
from struct import Struct
from typing import TYPE_CHECKING

from blumfeld.protocol.checksum import crc32c
from blumfeld.storage.producer_state.state_manager import Producer, ProducerStates, WrittenBatch

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk

_logger = logging.getLogger("blumfeld.storage.snapshots")

SUFFIX = ".snapshot"
VERSION = 1
_HEADER = Struct(">hIi")
_ENTRY = Struct(">qhiqiqiq")
_ENTRIES_AT = 6


class CorruptSnapshot(ValueError):
    """A producer snapshot file is damaged or has an unsupported format."""


def encode(producers: list[Producer]) -> bytes:
    """Encode the producers' state as a snapshot file."""
    body = b"".join([_ENTRY.pack(*producer.as_tuple()) for producer in producers])
    data = bytearray(_HEADER.pack(VERSION, 0, len(producers)) + body)
    data[2:6] = crc32c(memoryview(data)[_ENTRIES_AT:]).to_bytes(4, "big")
    return bytes(data)


def decode(data: bytes) -> list[Producer]:
    """Decode a snapshot file. Raise `CorruptSnapshot` if it is invalid."""
    validate(data)
    return [_producer(*fields) for fields in _ENTRY.iter_unpack(memoryview(data)[_HEADER.size :])]


def validate(data: bytes) -> None:
    """Raise `CorruptSnapshot` if a snapshot file has the wrong version, CRC or size."""
    if len(data) < _HEADER.size:
        raise CorruptSnapshot(f"the file is too short ({len(data)} bytes)")
    version, crc, count = _HEADER.unpack_from(data)
    if version != VERSION:
        raise CorruptSnapshot(f"unsupported version {version} (expected {VERSION})")
    if crc32c(memoryview(data)[_ENTRIES_AT:]) != crc:
        raise CorruptSnapshot("the CRC does not match")
    if len(data) != _HEADER.size + count * _ENTRY.size:
        raise CorruptSnapshot(f"the file size of {len(data)} bytes does not match its count of {count} producers")


def _producer(
    producer_id: int,
    epoch: int,
    last_sequence: int,
    last_offset: int,
    offset_delta: int,
    timestamp: int,
    coordinator_epoch: int,
    txn_first_offset: int,
) -> Producer:
    producer = Producer(producer_id)
    producer.epoch = epoch
    producer.coordinator_epoch = coordinator_epoch
    producer.last_timestamp = timestamp
    producer.txn_first_offset = txn_first_offset
    if last_offset >= 0:
        first = -1 if last_sequence < 0 else (last_sequence - offset_delta) & 0x7FFFFFFF
        producer.batches.append(WrittenBatch(first, last_sequence, last_offset, offset_delta, timestamp))
    return producer


class Snapshots:
    """The producer snapshot files of one log. They are written on the event loop; a thread may call `remove`."""

    __slots__ = ("_disk", "_lock", "directory", "offsets")

    def __init__(self, disk: Disk, directory: str, offsets: list[int]) -> None:
        self._disk = disk
        self._lock = threading.Lock()
        self.directory = directory
        self.offsets = sorted(offsets)

    def path(self, offset: int) -> str:
        """Return the path of the snapshot at `offset`."""
        return f"{self.directory}/{offset:020}{SUFFIX}"

    def write(self, states: ProducerStates) -> bool:
        """Write a snapshot of the producer state, and return whether a file was written.

        The write is skipped if the state's end offset has not advanced since the last snapshot. The caller
        syncs the file and the directory.
        """
        offset = states.end_offset
        if offset <= states.snapshot_offset:
            return False
        self._disk.write_file_atomically(self.path(offset), encode(list(states.by_id.values())), sync=False)
        with self._lock:
            self.offsets = sorted({*self.offsets, offset})
        states.snapshot_offset = offset
        return True

    def load(self, states: ProducerStates, limit: int, lowest: int) -> None:
        """Load the producer state from the newest valid snapshot at or below the offset `limit`.

        If there is no such snapshot, all producers are removed from the state, and its end offset is set to `lowest`.
        """
        for offset in [offset for offset in reversed(self.offsets) if offset <= limit]:
            try:
                producers = decode(self._disk.read_file(self.path(offset)))
            except (CorruptSnapshot, FileNotFoundError) as error:
                _logger.warning("Discarding unreadable producer snapshot %s: %s", self.path(offset), error)
                self.remove(offset)
                continue
            states.restore(producers, offset)
            states.snapshot_offset = offset
            return
        states.clear(lowest)

    def remove(self, offset: int) -> None:
        """Delete the snapshot at `offset`, if it exists."""
        with self._lock:
            self.offsets = [other for other in self.offsets if other != offset]
        with suppress(FileNotFoundError):
            self._disk.remove(self.path(offset))

    def remove_above(self, offset: int) -> bool:
        """Delete the snapshots above `offset`, and return whether there were any."""
        removed = [other for other in self.offsets if other > offset]
        for other in removed:
            self.remove(other)
        return bool(removed)

    def remove_below(self, offset: int) -> None:
        """Delete the producer snapshots below `offset`, the offset at which the log's segments begin.

        Such a snapshot is useless, because the batches that would have to be replayed after it no longer exist.
        """
        for other in [other for other in self.offsets if other < offset]:
            self.remove(other)

    def remove_stray(self, base_offsets: set[int], end_offset: int) -> None:
        """Delete the producer snapshots that are no longer needed.

        The snapshots at segment base offsets and the newest snapshot are kept, unless they are above `end_offset`.
        """
        newest = max((offset for offset in self.offsets if offset <= end_offset), default=-1)
        for offset in self.offsets:
            if offset > end_offset or (offset not in base_offsets and offset != newest):
                self.remove(offset)
