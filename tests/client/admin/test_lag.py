"""Estimating the timestamp of a group's next record from its batch header."""

from __future__ import annotations

import pytest

from blumfeld.client.admin.lag import PartitionLag, _estimate_timestamp
from blumfeld.protocol.batch import RecordBatch, set_append_time
from blumfeld.protocol.records import Record, build_batch


@pytest.mark.parametrize(
    ("offset", "append_time", "date"),
    [
        (10, None, 1000),
        (13, None, 1300),
        (20, None, 2000),
        (7, None, 1000),  # compaction removed the earlier records
        (13, 5000, 5000),
    ],
)
def test_timestamps_are_interpolated_within_a_batch(offset: int, append_time: int | None, date: int) -> None:
    records = [Record(10 + number, 1000 + number * 100, None, b"") for number in range(11)]
    data = bytearray(build_batch(records, base_offset=10))
    if append_time is not None:
        set_append_time(data, append_time)
    assert _estimate_timestamp(RecordBatch(data), offset) == date


@pytest.mark.parametrize(
    ("next_offset", "end", "stable", "is_blocked_by_transaction"),
    [(5, 9, 5, True), (5, 9, 9, False), (9, 9, 9, False), (4, 9, 5, False), (None, None, None, False)],
)
def test_group_at_the_last_stable_offset_is_blocked_by_a_transaction(
    next_offset: int, end: int, stable: int, is_blocked_by_transaction: bool
) -> None:
    assert (
        PartitionLag("orders", 0, next_offset, end, stable, None, None, None).is_blocked_by_transaction
        is is_blocked_by_transaction
    )
