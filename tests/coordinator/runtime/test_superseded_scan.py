"""The scan for superseded batches reads every encoding of a record, and leaves what it cannot read to the replay."""

from struct import pack
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from blumfeld.concurrency import budgets
from blumfeld.coordinator.runtime.superseded import needed_batches
from blumfeld.protocol.batch import HEADER_SIZE, PREFIX_SIZE, CorruptBatch
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.records import ControlType, Record, build_batch, control_batch

TYPE = b"\0\1"
KEY = TYPE + b"key"
LENGTH_AT, MAGIC_AT, COUNT_AT = 8, 16, HEADER_SIZE - 4
MAX_RECORD_BYTES = 8191
VARINT_EDGES = [0, 1, 63, 64, 65, 127, 128, 8191, 8192, 8193, 1 << 20]
CODECS = pytest.mark.parametrize("codec", [Codec.NONE, Codec.GZIP])


def write(key=KEY, value=b"v", *, producer_id=-1, codec=Codec.NONE):
    return build_batch([Record(0, 0, key, value)], producer_id=producer_id, transactional=producer_id >= 0, codec=codec)


def marker(producer_id, kind=ControlType.COMMIT):
    return control_batch(
        [(kind, bytes(6))], base_offset=0, timestamp=0, leader_epoch=0, producer_id=producer_id, transactional=True
    )


def changed(batch, position, data):
    return batch[:position] + data + batch[position + len(data) :]


async def needed(*batches, time_slice=None):
    """Return the indexes of the batches that must be replayed."""
    starts = [sum(map(len, batches[:index])) for index in range(len(batches))]
    found = await needed_batches(b"".join(batches), TYPE, time_slice or SimpleNamespace(is_over=False))
    return list(map(starts.index, found))


@CODECS
async def test_a_key_of_any_length_is_compared_up_to_its_last_byte_and_no_further(codec):
    for length in (3, 63, 64, 65, 127, 128, 129, 200, 8000):
        one, other = (TYPE.ljust(length - 1, b"k") + last for last in (b"1", b"2"))
        writes = [(one, b""), (other, b"v"), (one, b"another value")]
        assert await needed(*(write(*each, codec=codec) for each in writes)) == [1, 2], length


async def test_a_record_is_skipped_up_to_the_largest_size_that_two_bytes_encode():
    overhead = len(write(value=bytes(100))) - HEADER_SIZE - 2 - 100
    for size in (*range(60, 70), *range(126, 131), *range(8126, 8131), *range(8189, 8195), 8256, 16384, 16385):
        batch = write(value=bytes(size - overhead))
        assert await needed(batch, write()) == ([1] if size <= MAX_RECORD_BYTES else [0, 1]), size


async def test_the_deltas_before_a_key_can_have_any_length():
    for offset in VARINT_EDGES[1:]:
        for timestamp in (*VARINT_EDGES, -1, -64, -65, -8192):
            records = [Record(0, 10**6, KEY, b"v"), Record(offset, 10**6 + timestamp, TYPE + b"second", b"v")]
            assert await needed(build_batch(records), write(), write(TYPE + b"second")) == [1, 2], (offset, timestamp)


@CODECS
async def test_a_tombstone_and_a_key_of_another_type_are_always_replayed(codec):
    for key, value in [(KEY, None), (None, b"v"), (b"", b"v"), (b"\0\2key", b"v"), (b"\0", b"\1")]:
        special = write(key, value, codec=codec)
        assert await needed(write(), special, special, write(TYPE + b"other")) == [0, 1, 2, 3], (key, value)


async def test_a_batch_whose_records_do_not_fit_its_count_or_their_lengths_is_replayed():
    two = build_batch([Record(0, 0, KEY, b"v"), Record(1, 0, KEY, b"v")])
    for count in (-1, 0, 1, 3, 1000):
        assert await needed(changed(two, COUNT_AT, pack(">i", count)), write()) == [0, 1], count
    key_length_at = HEADER_SIZE + 4
    to_the_end = changed(write(), key_length_at, bytes([2 * (len(write()) - key_length_at - 1)]))
    assert await needed(to_the_end, to_the_end, write()) == [0, 1, 2]


async def test_the_last_batch_is_replayed_even_if_it_is_empty():
    empty = build_batch([], last_offset=0, max_timestamp=0)
    assert await needed(empty, write(), empty) == [1, 2]
    assert await needed(empty) == [0]


@pytest.mark.parametrize(
    ("position", "data"),
    [(MAGIC_AT, b"\1"), (LENGTH_AT, pack(">i", HEADER_SIZE - PREFIX_SIZE - 1)), (LENGTH_AT, pack(">i", -PREFIX_SIZE))],
    ids=["magic", "shorter than a header", "no progress"],
)
async def test_an_invalid_header_is_an_error(position, data):
    with pytest.raises(CorruptBatch):
        await needed(write(), changed(write(), position, data))


BATCHES = {
    "w": write(),
    "x": write(TYPE + b"other"),
    "1": write(producer_id=1),
    "2": write(producer_id=2),
    "C": marker(1),
    "D": marker(2),
    "A": marker(1, ControlType.ABORT),
    "?": marker(1, ControlType.LEADER_CHANGE),
}


@pytest.mark.parametrize(
    ("log", "replayed"),
    [
        ("w1Cx", ".1Cx"),
        ("1Cx", "1Cx"),
        ("1wCx", ".wCx"),
        ("1Cw1Cw", ".C...w"),
        ("C1Cx", "C1Cx"),
        ("CCAx", "C..x"),
        ("CD12DCx", "CD.2D.x"),
        ("CD21DCx", "CD.1.Cx"),
        ("C1Aw", "C1Aw"),
        ("Cw11Ax", "Cw11Ax"),
        ("w11x", "w11x"),
        ("w1?x", "w1?x"),
        ("C1?w", "C1?w"),
        ("?Cx", "?Cx"),
        ("Cw1?Cx", "Cw1?.x"),
    ],
)
async def test_a_transaction_supersedes_only_older_values_and_only_once_it_commits(log, replayed):
    found = await needed(*map(BATCHES.get, log))
    assert "".join(name if index in found else "." for index, name in enumerate(log)) == replayed


@pytest.mark.parametrize(("records", "steps"), [(0, 3), (1, 3), (2, 6), (4, 12)])
async def test_the_scan_can_yield_after_a_bounded_number_of_records(monkeypatch, records, steps):
    monkeypatch.setattr(budgets, "COORDINATOR_SCAN_RECORDS", 4)
    batch = build_batch([Record(n, 0, KEY, b"v") for n in range(records)], last_offset=records, max_timestamp=0)
    for is_over in (False, True):
        time_slice = SimpleNamespace(is_over=is_over, yield_to_loop=AsyncMock())
        assert await needed(*[batch] * 12, time_slice=time_slice) == [11]
        assert time_slice.yield_to_loop.await_count == steps * is_over
