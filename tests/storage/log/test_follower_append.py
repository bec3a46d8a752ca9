"""A follower appends the leader's bytes unchanged."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.storage.builders import LogHarness, batch, marker, ranges, sized_batch


def test_offsets_and_epochs_are_kept(log_harness: LogHarness) -> None:
    data = batch(b"a", b"b", base_offset=10, leader_epoch=3) + batch(b"c", base_offset=15, leader_epoch=4)
    result = log_harness.follow(data)
    assert (result.base_offset, result.last_offset) == (10, 15)
    assert log_harness.log.log_end_offset == 16
    assert log_harness.log.epochs.entries == [(3, 10), (4, 15)]
    assert bytes(log_harness.read(0).records) == bytes(data)


def test_a_read_only_buffer_is_written_unchanged(log_harness: LogHarness) -> None:
    data = bytes(batch(b"a", base_offset=0, leader_epoch=1))
    log_harness.follow(data)
    assert bytes(log_harness.read(0).records) == data


def test_partial_last_batch_is_ignored(log_harness: LogHarness) -> None:
    whole = batch(b"a", base_offset=0)
    torn = batch(b"b" * 100, base_offset=1)
    for missing in (1, 99, len(torn) - 12, len(torn) - 3):
        log_harness.log.truncate_to(0)
        log_harness.follow(whole + torn[:-missing])
        assert ranges(log_harness.read(0).records) == [(0, 0)]
    result = log_harness.follow(torn[:50])
    assert (result.base_offset, result.last_offset) == (-1, -1)


def test_offsets_below_the_log_end_are_rejected(log_harness: LogHarness) -> None:
    log_harness.follow(batch(b"a", b"b", base_offset=0))
    result = log_harness.log.append_as_follower(batch(b"c", base_offset=1))
    assert result.error is ErrorCode.OFFSET_OUT_OF_RANGE
    overlapping = batch(b"c", base_offset=5) + batch(b"d", base_offset=5)
    assert log_harness.log.append_as_follower(overlapping).error is ErrorCode.OFFSET_OUT_OF_RANGE
    assert log_harness.log.log_end_offset == 2


def test_corrupt_batches_are_rejected(log_harness: LogHarness) -> None:
    data = batch(b"a", base_offset=0)
    data[-1] ^= 1
    assert log_harness.log.append_as_follower(data).error is ErrorCode.CORRUPT_MESSAGE
    assert log_harness.log.append_as_follower(bytes(100)).error is ErrorCode.CORRUPT_MESSAGE
    assert log_harness.log.log_end_offset == 0


def test_append_larger_than_a_segment_is_split(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=2500)
    fetched = bytearray()
    for offset in range(7):
        fetched += sized_batch(1000, base_offset=offset)
    result = log_harness.follow(fetched)
    assert (result.base_offset, result.last_offset) == (0, 6)
    assert [segment.base_offset for segment in log_harness.log.segments] == [0, 2, 4, 6]
    assert log_harness.read_all() == list(range(7))


def test_every_batch_can_be_indexed(log_harness: LogHarness) -> None:
    fetched = bytearray()
    for offset in range(20):
        fetched += sized_batch(1000, base_offset=offset)
    log_harness.follow(fetched)
    assert log_harness.log.active.offset_index.all() == [(5, 5000), (10, 10000), (15, 15000)]


def test_producer_state_is_updated_without_validation(log_harness: LogHarness) -> None:
    log_harness.follow(
        batch(b"a", base_offset=0, producer_id=1, producer_epoch=5, base_sequence=40, transactional=True)
        + batch(b"b", base_offset=1, producer_id=1, producer_epoch=5, base_sequence=70, transactional=True)
    )
    log_harness.commit()
    assert log_harness.log.producers.by_id[1].last_sequence == 70
    assert log_harness.log.last_stable_offset == 0
    abort = marker(commit=False, producer_id=1, producer_epoch=5)
    abort[0:8] = (2).to_bytes(8, "big")
    log_harness.follow(abort)
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 3
    assert [aborted.first_offset for aborted in log_harness.log.aborted_transactions(0, 3)] == [0]


def interleaved() -> list[bytearray]:
    """Return batches at offsets 0 to 7 with overlapping aborted transactions of three producers."""

    def write(offset: int, producer_id: int) -> bytearray:
        return batch(b"x", base_offset=offset, producer_id=producer_id, producer_epoch=0, transactional=True)

    def end(offset: int, producer_id: int, *, commit: bool) -> bytearray:
        data = marker(commit=commit, producer_id=producer_id, producer_epoch=0)
        data[0:8] = offset.to_bytes(8, "big")
        return data

    return [
        write(0, 3),
        write(1, 1),
        write(2, 2),
        end(3, 3, commit=False),
        end(4, 1, commit=False),
        write(5, 3),
        write(6, 1),
        end(7, 2, commit=False),
    ]


@pytest.mark.parametrize("at_once", [1, 2, 3, 8])
def test_aborted_transactions_do_not_depend_on_append_size(log_harness: LogHarness, at_once: int) -> None:
    batches = interleaved()
    for start in range(0, len(batches), at_once):
        log_harness.follow(b"".join(batches[start : start + at_once]))
    log_harness.commit()
    assert log_harness.log.last_stable_offset == 5
    known = [
        (found.producer_id, found.first_offset, found.last_stable_offset)
        for found in log_harness.log.active.txn_index.all()
    ]
    assert known == [(3, 0, 1), (1, 1, 2), (2, 2, 5)]
    for end in range(3, 6):  # even a short read must list all overlapping aborted transactions
        assert [found.producer_id for found in log_harness.log.aborted_transactions(0, end)] == [3, 1, 2]


def test_open_transactions_are_ordered_by_first_offset(log_harness: LogHarness) -> None:
    batches = interleaved()
    log_harness.follow(b"".join(batches[:3]))
    # producer 3 appears first in the append, but its new transaction starts after producer 4's
    swapped = bytearray(batches[5])
    swapped[0:8] = (5).to_bytes(8, "big")
    other = batch(b"x", base_offset=4, producer_id=4, producer_epoch=0, transactional=True)
    log_harness.follow(bytes(batches[3]) + bytes(other) + bytes(swapped))
    assert list(log_harness.log.producers.ongoing) == [1, 2, 4, 5]
