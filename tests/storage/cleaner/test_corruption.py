"""Compaction stops without removing records if a batch or a transaction index is corrupt."""

from __future__ import annotations

import pytest

from blumfeld.protocol.batch import CorruptBatch
from blumfeld.storage.cleaner.compaction import (
    CompactionAborted,
    CompactionLimits,
    CompactionRound,
    find_cleanable_range,
)
from blumfeld.storage.errors import CorruptLog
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


@pytest.mark.parametrize("first_dirty", [0, 3], ids=["dirty", "clean"])
def test_corrupt_small_batch_in_the_middle_of_a_segment_is_not_dropped(first_dirty: int) -> None:
    history = History()
    for key in ("key0", "key1", "key2"):
        history.put(key, "old")
    history.roll()
    history.put("key2", "new")
    history.roll()
    path = history.log.segments[0].data.path
    overwrite(history, path, history.disk.read_file(path).index(b"key1"), b"key2")
    before = contents(history)
    with pytest.raises(CorruptBatch, match=f"damaged at byte {len(before[0]) // 3}: the CRC does not match"):
        history.compact(first_dirty=first_dirty)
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


@pytest.mark.parametrize("value", ["small", "large" * 1_000], ids=["small", "large"])
@pytest.mark.parametrize(("offset", "first_dirty"), [(1, 3), (3, 3), (3, 6), (4, 0)])
def test_base_offset_that_is_too_low_does_not_remove_the_newest_value(value, offset, first_dirty) -> None:
    history = History(segment_bytes=1 << 20)
    for keys in ("xyz", "aba", "b"):
        for key in keys:
            history.put(key, value)
        history.roll()
    segment = history.log.segments[1]
    overwrite(history, segment.data.path, segment.find(5)[0], offset.to_bytes(8, "big"))
    before = contents(history)
    with pytest.raises(CorruptBatch, match=f"the base offset is {offset}, but must be at least 5"):
        history.compact(first_dirty=first_dirty)
    assert contents(history) == before


def commit_then_abort(*, roll_before_marker: bool = False) -> History:
    """Return a log in which offset 0 is committed and offset 2, which has the same key, is aborted."""
    history = History(segment_bytes=150 if roll_before_marker else 2_000)
    history.put("k", "committed", producer_id=5, transactional=True)
    history.end(5, commit=True)
    history.roll()
    history.put("k", "aborted", producer_id=5, transactional=True)
    if roll_before_marker:
        history.roll()
    history.end(5, commit=False)
    return history


def assert_rejected(history: History, **how: int) -> None:
    before = contents(history)
    with pytest.raises(CorruptLog, match=r"producer 5.*delete the files \*index"):
        history.compact(**how)
    assert contents(history) == before
    history.reopen(deleting="*index")
    history.compact(**how)
    assert history.state()[b"k"] == b"committed"


@pytest.mark.parametrize("marker_in", ["same segment", "next segment", "active segment"])
def test_missing_transaction_index_stops_compaction(marker_in: str) -> None:
    history = commit_then_abort(roll_before_marker=marker_in != "same segment")
    index = history.log.active.txn_index
    if marker_in != "active segment":
        history.roll()
    index.reset()
    assert_rejected(history)


@pytest.mark.parametrize("first_dirty", [0, 2])
@pytest.mark.parametrize(
    ("position", "value"), [(9, 4), (17, 0), (17, 3), (25, 1)], ids=["producer", "first-low", "first-high", "last"]
)
def test_corrupt_transaction_index_stops_compaction(position: int, value: int, first_dirty: int) -> None:
    history = commit_then_abort()
    path = history.log.active.txn_index.path
    history.roll()
    overwrite(history, path, position, bytes([value]))
    history.reopen()
    assert_rejected(history, first_dirty=first_dirty)


def test_transaction_index_is_checked_beyond_a_full_offset_map() -> None:
    history = History()
    history.put("k", "committed")
    history.put("k", "aborted", producer_id=5, transactional=True)
    history.put("does not fit", "x")
    history.end(5, commit=False)
    history.log.active.txn_index.reset()
    history.roll()
    assert_rejected(history, map_bytes=200)


def test_abort_marker_without_readable_records_needs_no_index_entry() -> None:
    history = commit_then_abort()
    history.log.active.txn_index.reset()
    history.end(6, commit=False)
    history.put("k", "new")
    history.roll()
    history.log.advance_log_start_offset(3)
    assert history.compact() is not None
    assert history.state() == {b"k": b"new"}


def test_marker_replaced_by_a_truncation_is_not_corruption() -> None:
    history = History(segment_bytes=5_000)
    history.put("key", "value", producer_id=5, transactional=True)
    history.roll()
    history.end(5, commit=False)
    truncated = False

    def truncate_once(_size: int) -> None:
        nonlocal truncated
        if not truncated:
            truncated = True
            history.log.truncate_to(1)
            history.end(5, commit=True)

    due = find_cleanable_range(history.log, 0, history.clock.time_ms())
    prepare = next(CompactionRound(due, 0, CompactionLimits(throttle=truncate_once)).steps())
    with pytest.raises(CompactionAborted):
        prepare()
