"""Reads as much as possible from damaged metadata files, without changing them.

A single flipped bit in a batch is corrected exactly, because CRC-32C identifies its position. After any other damage,
reading continues at the next valid batch and the gap is reported.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from blumfeld.cluster.raft.core.voters import NO_VOTERS
from blumfeld.cluster.raft.io import marker_files
from blumfeld.cluster.raft.io.batches import voters_in
from blumfeld.cluster.raft.io.files import segment_files, snapshot_files
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.protocol.batch import (
    ATTRIBUTES_AT,
    CRC_AT,
    HEADER_SIZE,
    LEADER_EPOCH_AT,
    LENGTH_AT,
    MAGIC,
    MAGIC_AT,
    PREFIX_SIZE,
    RecordBatch,
)
from blumfeld.protocol.checksum import crc32c
from blumfeld.protocol.records import ControlType, read_control_records

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.voters import VoterSet
    from blumfeld.env.disk import Disk

_POLYNOMIAL = 0x82F63B78
_MAX_BATCH_BYTES = 16 << 20
_SECTOR_BYTES = 512
_MAX_UNFLUSHED_MS = 5_000
_UNWRITTEN_TAIL_BYTES = 16
"""The number of zeros at the end of a file from which its last write counts as unfinished.

After a power cut, a file can have its new size but zeros in place of its last bytes. A finished batch also ends in a
few zeros, such as its last record's counts of tagged fields and headers, so a shorter run is no evidence. The exact
number is a heuristic.
"""


@dataclass(slots=True)
class Salvaged:
    """The readable contents of a metadata directory."""

    batches: list[RecordBatch] = field(default_factory=list)
    """The batches of a snapshot, followed by those of the log after it."""
    voters: VoterSet = NO_VOTERS
    end: OffsetAndEpoch = marker_files.START
    """The end offset and epoch of the log before it was damaged, as far as they are known."""
    repairs: list[str] = field(default_factory=list)
    """Damage that was corrected without loss."""
    losses: list[str] = field(default_factory=list)
    """Damage that could not be corrected."""


def salvage(disk: Disk, directory: str) -> Salvaged:
    """Read as much as possible from a damaged metadata directory, without changing it.

    Each snapshot is tried as the starting point, newest first, and then the start of the log. The first attempt that
    loses no metadata and ends no earlier than the attempt from the newest snapshot is returned. If there is none, the
    attempt from the newest snapshot is returned. Raises OSError.
    """
    if not disk.exists(directory):
        return Salvaged()
    snapshots = snapshot_files(disk, directory)
    attempts = []
    for start in sorted({*snapshots, marker_files.START}, reverse=True):
        attempts.append(_salvage_from(disk, directory, start, snapshots.get(start)))
        if not attempts[-1].losses and attempts[-1].end.offset >= attempts[0].end.offset:
            return attempts[-1]
    return attempts[0]


def _salvage_from(disk: Disk, directory: str, start: OffsetAndEpoch, snapshot: str | None) -> Salvaged:
    found = Salvaged()
    if snapshot is not None:
        _read_file(disk, snapshot, 0, 0, found)
        last = found.batches[-1] if found.batches else None
        kinds = [kind for _, kind in read_control_records(last)] if last is not None and last.is_control else []
        if ControlType.SNAPSHOT_FOOTER not in kinds:
            found.losses.append(f"{snapshot}: the end of the snapshot is missing")
    from_snapshot, offset = len(found.batches), start.offset
    segments = segment_files(disk, directory)
    for index, (base_offset, path) in enumerate(segments):
        if index + 1 < len(segments) and segments[index + 1][0] <= start.offset:
            continue
        if base_offset > offset:
            found.losses.append(f"{directory}: offsets {offset} to {base_offset - 1} are missing")
        offset = max(offset, _read_file(disk, path, base_offset, start.offset, found))
    # The epoch is outside the CRC, so the epoch that was recorded at the last flush is preferred.
    epoch = found.batches[-1].leader_epoch if len(found.batches) > from_snapshot else start.epoch
    flushed = marker_files.read(disk, directory, marker_files.FLUSHED) or marker_files.START
    found.end = flushed if flushed.offset >= offset else OffsetAndEpoch(offset, max(epoch, flushed.epoch))
    if flushed.offset > offset:
        found.losses.append(f"{directory}: offsets {offset} to {flushed.offset - 1} are missing")
    for batch in found.batches:
        voters = voters_in(batch)[0] if batch.is_control else None
        found.voters = found.voters if voters is None else voters
    return found


def _read_file(disk: Disk, path: str, offset: int, keep_from: int, found: Salvaged) -> int:
    """Read the batches of one metadata file, and add them to `found`.

    Batches below offset `keep_from` are skipped. Return the offset after the last batch.
    """
    data = memoryview(disk.read_file(path))
    position = 0
    while position < len(data):
        batch = _valid_batch(data, position)
        if batch is None:
            batch = _corrected_batch(data, position)
            if batch is not None:
                found.repairs.append(f"{path}: corrected a flipped bit in the batch at byte {position}")
        if batch is None:
            following = _next_valid_batch(data, position)
            if following is None:
                break  # the caller knows whether this part had been flushed
            position, resumed = following[0], max(offset, following[1].base_offset)
            if resumed > keep_from:
                found.losses.append(f"{path}: offsets {offset} to {resumed - 1} cannot be read")
            offset = resumed
            continue
        if offset >= keep_from:
            found.batches.append(batch)
        offset += batch.last_offset - batch.base_offset + 1
        position += batch.length
    return offset


def is_interrupted_write(contents: bytes, position: int, offset: int) -> bool:
    """Return whether the invalid bytes at `position` look like an unfinished write of the batch at `offset`."""
    data = memoryview(contents)
    if _valid_batch(data, position) or _corrected_batch(data, position):
        return False
    following = _next_valid_batch(data, position)
    if _has_unwritten_sector(data, position, offset):
        # A power cut can keep later sectors and lose earlier ones, but only among the writes of its last moments.
        later = []
        while following is not None:
            later.append(following[1])
            following = _next_valid_batch(data, following[0] + following[1].length - 1)
        return not any(b.is_control or b.max_timestamp - later[0].max_timestamp > _MAX_UNFLUSHED_MS for b in later)
    has_full_length = _integer(data, position, 8) == offset > 0 and _fits(data, position, _length(data, position))
    has_unwritten_tail = not any(data[-_UNWRITTEN_TAIL_BYTES:])
    is_last_batch = following is None
    return is_last_batch and (not has_full_length or has_unwritten_tail)


def _has_unwritten_sector(data: memoryview, position: int, offset: int) -> bool:
    """Return whether the batch at `position` has a disk sector that contains only zeros.

    Bytes of the sector that belong to an earlier batch are ignored.
    """
    length = _length(data, position)
    end = position + PREFIX_SIZE + (length if _fits(data, position, length) else 0)
    for sector in range(position - position % _SECTOR_BYTES, min(end, len(data)), _SECTOR_BYTES):
        part = data[max(sector, position) : sector + _SECTOR_BYTES]
        is_offset_prefix = sector <= position and offset.to_bytes(8, "big").startswith(part)
        if not any(part) and not is_offset_prefix:
            return True
    return False


def _integer(data: memoryview, position: int, size: int) -> int:
    return int.from_bytes(data[position : position + size], "big")


def _length(data: memoryview, position: int) -> int:
    return _integer(data, position + LENGTH_AT, 4)


def _fits(data: memoryview, position: int, length: int) -> bool:
    return HEADER_SIZE <= length + PREFIX_SIZE <= min(len(data) - position, _MAX_BATCH_BYTES)


def _syndrome(data: memoryview, position: int, length: int) -> int:
    """Return the XOR of a batch's stored and computed CRCs, which is 0 if they match."""
    computed = crc32c(data[position + ATTRIBUTES_AT : position + PREFIX_SIZE + length])
    return computed ^ _integer(data, position + CRC_AT, 4)


def _valid_batch(data: memoryview, position: int) -> RecordBatch | None:
    length = _length(data, position)
    if not _fits(data, position, length) or data[position + MAGIC_AT] != MAGIC or _syndrome(data, position, length):
        return None
    return RecordBatch(data[position : position + PREFIX_SIZE + length])


def _next_valid_batch(data: memoryview, position: int) -> tuple[int, RecordBatch] | None:
    for candidate in range(position + 1, len(data) - HEADER_SIZE + 1):
        batch = _valid_batch(data, candidate) if data[candidate + MAGIC_AT] == MAGIC else None
        if batch is not None:
            return candidate, batch
    return None


def _corrected_batch(data: memoryview, position: int) -> RecordBatch | None:
    """Return a repaired copy of the batch at `position`, or None if it cannot be repaired.

    A single flipped bit or a wrong magic byte can be repaired.
    """
    stored = _length(data, position)
    for length in (stored, *(stored ^ 1 << bit for bit in range(32))):
        if _fits(data, position, length) and not _syndrome(data, position, length):
            batch = bytearray(data[position : position + PREFIX_SIZE + length])
            batch[LENGTH_AT:LEADER_EPOCH_AT] = length.to_bytes(4, "big")
            batch[MAGIC_AT] = MAGIC
            return RecordBatch(bytes(batch))
    if not _fits(data, position, stored) or data[position + MAGIC_AT] != MAGIC:
        return None
    syndrome = _syndrome(data, position, stored)
    batch = bytearray(data[position : position + PREFIX_SIZE + stored])
    if syndrome.bit_count() == 1:  # the bit is in the stored CRC
        batch[CRC_AT:ATTRIBUTES_AT] = (_integer(data, position + CRC_AT, 4) ^ syndrome).to_bytes(4, "big")
        return RecordBatch(bytes(batch))
    # A CRC is linear: flipping a bit changes it by a value that depends only on the bit's distance from the end.
    effect = 1
    for distance in range((len(batch) - ATTRIBUTES_AT) * 8):
        effect = effect >> 1 ^ _POLYNOMIAL if effect & 1 else effect >> 1
        if effect == syndrome:
            batch[-1 - distance // 8] ^= 0x80 >> distance % 8
            return RecordBatch(bytes(batch))
    return None
