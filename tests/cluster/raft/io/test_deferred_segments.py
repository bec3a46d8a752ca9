"""The startup defers the check of a metadata segment only if a snapshot covers it and its tail is as expected."""

from __future__ import annotations

from unittest.mock import MagicMock

import pytest

from blumfeld.cluster.raft.io import checkpoint, integrity, marker_files
from blumfeld.cluster.raft.io.integrity import DamagedLogError
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.segment.scan import BadBatch

DIRECTORY = "/data/__cluster_metadata-0"
SEGMENT_OFFSETS = 6
"""Each segment has three batches of two records. Its index has one entry, for the second batch."""


def batch(offset: int, epoch: int) -> bytes:
    records = [Record(offset + index, 0, None, b"record") for index in range(2)]
    return build_batch(records, base_offset=offset, leader_epoch=epoch, control=True)


BATCH_BYTES = len(batch(0, 0))


def path(number: int, suffix: str = "log") -> str:
    return f"{DIRECTORY}/{number * SEGMENT_OFFSETS:020}.{suffix}"


@pytest.fixture
def disk() -> MemoryDisk:
    disk = MemoryDisk()
    disk.make_directories(DIRECTORY)
    return disk


def write(disk: MemoryDisk, name: str, data: bytes, position: int = 0) -> None:
    file = disk.open(name, create=True)
    file.write_at(position, data)
    file.close()


def write_log(disk: MemoryDisk, patch: pytest.MonkeyPatch, epochs: str, snapshot_offset: int = 24) -> None:
    """Write and flush a segment for each word of `epochs`, which has the epoch of each batch."""
    for number, word in enumerate(epochs.split()):
        first = number * SEGMENT_OFFSETS
        write(disk, path(number), b"".join(batch(first + 2 * at, int(epoch)) for at, epoch in enumerate(word)))
        write(disk, path(number, "index"), (3).to_bytes(4, "big") + BATCH_BYTES.to_bytes(4, "big"))
    end = OffsetAndEpoch(len(epochs.split()) * SEGMENT_OFFSETS, int(epochs[-1]))
    write(disk, f"{DIRECTORY}/{marker_files.FLUSHED}", marker_files.encode(end))
    patch.setattr(integrity, "snapshot_files", lambda *_: {OffsetAndEpoch(snapshot_offset, 1): "snapshot"})
    patch.setattr(checkpoint, "Checkpoint", MagicMock())


def deferred(disk: MemoryDisk) -> list[int]:
    return [segment.offsets.start // SEGMENT_OFFSETS for segment in integrity.verify(disk, DIRECTORY).deferred]


@pytest.mark.parametrize(
    ("epochs", "snapshot_offset", "numbers"),
    [
        ("111 111 111 111", 24, [1, 2]),
        ("111 111 111 111", 18, [1, 2]),
        ("111 111 111 111", 17, [1]),
        ("111 111 111 111", 11, []),
        ("111 122 223 334", 24, [1, 2]),
        ("111 112 222 222", 24, [2]),
        ("111 122 223 333", 24, [1]),
    ],
)
def test_the_first_and_last_segments_and_the_start_of_the_last_epoch_are_read(
    disk: MemoryDisk, monkeypatch: pytest.MonkeyPatch, epochs: str, snapshot_offset: int, numbers: list[int]
) -> None:
    write_log(disk, monkeypatch, epochs, snapshot_offset)
    assert deferred(disk) == numbers
    for segment in integrity.verify(disk, DIRECTORY).deferred:
        segment.verify(disk)


@pytest.mark.parametrize("position", [None, 0, 1, 3 * BATCH_BYTES], ids=str)
def test_a_segment_with_a_missing_or_unusable_index_is_read(
    disk: MemoryDisk, monkeypatch: pytest.MonkeyPatch, position: int | None
) -> None:
    write_log(disk, monkeypatch, "111 111 111 111")
    if position is None:
        disk.remove(path(1, "index"))
    else:
        write(disk, path(1, "index"), position.to_bytes(4, "big"), 4)
    assert deferred(disk) == [2]


@pytest.mark.parametrize("last", [batch(11, 2), batch(10, 1), batch(10, 2)[:-1] + b"!"], ids=["offset", "epoch", "CRC"])
def test_damage_in_the_tail_is_found_at_the_startup(
    disk: MemoryDisk, monkeypatch: pytest.MonkeyPatch, last: bytes
) -> None:
    write_log(disk, monkeypatch, "222 222 222 222")
    write(disk, path(1), last, 2 * BATCH_BYTES)
    with pytest.raises(DamagedLogError, match=path(1)):
        integrity.verify(disk, DIRECTORY)


@pytest.mark.parametrize("first", [batch(7, 2), batch(6, 1), batch(6, 2)[:-1] + b"!"], ids=["offset", "epoch", "CRC"])
def test_damage_before_the_tail_is_found_by_the_deferred_check(
    disk: MemoryDisk, monkeypatch: pytest.MonkeyPatch, first: bytes
) -> None:
    write_log(disk, monkeypatch, "222 222 222 222")
    write(disk, path(1), first)
    with pytest.raises(BadBatch):
        integrity.verify(disk, DIRECTORY).deferred[0].verify(disk)


def test_an_interrupted_write_at_the_end_keeps_the_deferred_checks(
    disk: MemoryDisk, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_log(disk, monkeypatch, "111 111 111 111")
    write(disk, path(3), batch(24, 1)[:-1], 3 * BATCH_BYTES)
    assert (integrity.verify(disk, DIRECTORY).invalid_offset, deferred(disk)) == (24, [1, 2])
