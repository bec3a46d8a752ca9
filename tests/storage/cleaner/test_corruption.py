"""Compaction stops without removing records if a batch or a transaction index is corrupt."""

from __future__ import annotations

import pytest

from blumfeld.protocol.batch import CorruptBatch
from tests.storage.history import History


def overwrite(history: History, path: str, position: int, data: bytes) -> None:
    file = history.disk.open(path)
    file.write_at(position, data)
    file.close()


def contents(history: History) -> list[bytes]:
    return [history.disk.read_file(segment.data.path) for segment in history.log.segments]


@pytest.mark.parametrize("value", ["small", "large" * 1_000], ids=["small", "large"])
def test_corrupt_key_does_not_remove_the_value_of_another_key(value: str) -> None:
    history = History(segment_bytes=6_000)
    history.put("key0", value)
    history.roll()
    history.put("key1", value)
    history.roll()
    path = history.log.segments[1].data.path
    overwrite(history, path, history.disk.read_file(path).index(b"key1"), b"key0")
    before = contents(history)
    with pytest.raises(CorruptBatch, match=f"{path} is damaged at byte 0"):
        history.compact()
    assert contents(history) == before


@pytest.mark.parametrize("first_dirty", [0, 2])
def test_corrupt_batch_does_not_get_a_valid_crc(first_dirty: int) -> None:
    history = History()
    history.write((b"a", b"100"), (b"b", b"x"))
    history.roll()
    history.put("b", "y")
    history.roll()
    path = history.log.segments[0].data.path
    overwrite(history, path, history.disk.read_file(path).index(b"100"), b"9")
    before = contents(history)
    with pytest.raises(CorruptBatch, match="the CRC does not match"):
        history.compact(first_dirty=first_dirty)
    assert contents(history) == before
    assert not [name for name in history.disk.list(history.directory) if name.endswith(".cleaned")]
