"""Tests that read buffers are reused, but never while a view of them exists."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from blumfeld.env.disk import RealDisk
from blumfeld.env.read_buffers import MAX_POOLED_BYTES, MIN_POOLED_SIZE, ReadBuffers

MIB = 1 << 20
needs_counts = pytest.mark.skipif(not hasattr(sys, "getrefcount"), reason="requires reference counting")


@needs_counts
def test_unreferenced_buffer_is_reused() -> None:
    buffers = ReadBuffers()
    first = buffers.take(MIB)
    memory = id(first.obj)
    del first
    assert id(buffers.take(MIB - 1000).obj) == memory


def test_buffer_is_not_reused_while_a_slice_of_it_exists() -> None:
    buffers = ReadBuffers()
    whole = buffers.take(MIB)
    whole[5:7] = b"ab"
    piece = whole[5:7]
    del whole
    for _ in range(3):
        other = buffers.take(MIB)
        other[:] = bytes(MIB)
    assert bytes(piece) == b"ab"


def test_view_has_the_requested_size() -> None:
    buffers = ReadBuffers()
    for size in (
        0,
        1,
        MIN_POOLED_SIZE - 1,
        MIN_POOLED_SIZE,
        MIN_POOLED_SIZE + 1,
        MIB,
        MAX_POOLED_BYTES,
        MAX_POOLED_BYTES + 1,
    ):
        assert len(buffers.take(size)) == size


@pytest.mark.slow
@needs_counts
def test_pool_size_is_bounded() -> None:
    buffers = ReadBuffers()
    in_use = [buffers.take(MIB) for _ in range(100)]
    assert sum(map(len, buffers._buffers)) == MAX_POOLED_BYTES
    in_use.clear()
    large = [buffers.take(5 * MIB) for _ in range(4)]
    assert sum(map(len, buffers._buffers)) <= MAX_POOLED_BYTES
    assert sum(len(buffer) == 5 * MIB for buffer in buffers._buffers) == 3
    assert len(large) == 4


def test_threads_never_share_memory() -> None:
    buffers = ReadBuffers()

    def work(number: int) -> bool:
        for _ in range(200):
            view = buffers.take(MIN_POOLED_SIZE)
            view[:] = bytes([number]) * MIN_POOLED_SIZE
            if bytes(view) != bytes([number]) * MIN_POOLED_SIZE:
                return False
        return True

    with ThreadPoolExecutor(4) as threads:
        assert all(threads.map(work, range(4)))


def test_file_reads_do_not_overwrite_each_other(tmp_path: Path) -> None:
    file = RealDisk().open(str(tmp_path / "f"), create=True)
    file.append(b"a" * MIB + b"b" * MIB)
    first, second = file.read_cached(0, MIB), file.read_cached(MIB, MIB)
    if first is None or second is None:
        pytest.skip("this platform does not support cached reads")
    assert bytes(first) == b"a" * MIB
    assert bytes(second) == b"b" * MIB
    file.close()
