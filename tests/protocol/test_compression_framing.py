"""Tests that the block reader for lz4 accepts nothing that the library's frame reader rejects or reads differently."""

import cProfile
import random
import struct

import cramjam
import pytest
import xxhash

from blumfeld.kernel import let_threads_run
from blumfeld.protocol.compression import Codec, decompress
from blumfeld.protocol.compression_framing import (
    SNAPPY_HEADER,
    CorruptCompression,
    decompress_lz4_blocks,
    is_standard_lz4,
    standardize_lz4,
    standardize_snappy,
)

LIMIT = 1 << 20
PLAIN, WITH_CHECKSUM = 0x60, 0x64


def orders(count):
    rng = random.Random(count)
    return b"".join(b'{"id":%d,"total":"%.2f"}' % (rng.getrandbits(32), rng.random()) for _ in range(count))


def frame(pieces, flags=PLAIN, block_size=0x40, *, size_prefix=False):
    descriptor = bytes([flags, block_size])
    data = struct.pack("<I", 0x184D2204) + descriptor + bytes([xxhash.xxh32_intdigest(descriptor) >> 8 & 0xFF])
    for piece in pieces:
        block = bytes(cramjam.lz4.compress_block(piece, store_size=size_prefix))
        data += struct.pack("<I", len(block)) + block
    checksum = struct.pack("<I", xxhash.xxh32_intdigest(b"".join(pieces))) if flags & 4 else b""
    return data + bytes(4) + checksum


def is_accepted(data):
    """Return whether the block reader accepts `data`, after comparing its result with the frame reader's."""
    try:
        content = decompress_lz4_blocks(memoryview(data), LIMIT) if is_standard_lz4(data) else None
    except CorruptCompression:
        return False
    assert content is None or content == bytes(cramjam.lz4.decompress(data))
    return content is not None


@pytest.mark.parametrize("flags", [PLAIN, WITH_CHECKSUM])
@pytest.mark.parametrize("pieces", [[], [orders(1)], [orders(3000)[: 64 << 10], orders(20)]], ids=len)
def test_usual_frames_are_read(flags, pieces):
    assert decompress_lz4_blocks(frame(pieces, flags), LIMIT) == b"".join(pieces)


def test_only_valid_descriptors_are_accepted():
    pieces = [orders(5)]
    assert [flags for flags in range(256) if is_accepted(frame(pieces, flags))] == [PLAIN, WITH_CHECKSUM]
    assert [size for size in range(256) if is_accepted(frame(pieces, block_size=size))] == [0x40, 0x50, 0x60, 0x70]


@pytest.mark.slow
@pytest.mark.parametrize("flags", [PLAIN, WITH_CHECKSUM])
def test_both_readers_agree_after_any_flipped_bit(flags):
    data = frame([orders(8), orders(3)], flags)
    number = int.from_bytes(data)
    verdicts = [is_accepted((number ^ 1 << bit).to_bytes(len(data))) for bit in range(8 * len(data))]
    assert not any(verdicts[:32] + verdicts[-56:])  # the end and the header
    assert any(verdicts)


def test_a_block_with_a_size_prefix_or_too_much_content_is_not_accepted():
    assert not is_accepted(frame([orders(5)], size_prefix=True))
    assert not is_accepted(frame([orders(3000)[: (64 << 10) + 1]]))


def test_the_buffers_stay_within_the_limit():
    data = frame([bytes(64 << 10)] * 2)
    assert decompress_lz4_blocks(data, 128 << 10) == bytes(128 << 10)
    assert decompress_lz4_blocks(data, (128 << 10) - 1) is None


@pytest.mark.parametrize("flags", [PLAIN, WITH_CHECKSUM])
def test_a_stored_frame_does_not_need_the_frame_reader(flags, monkeypatch):
    monkeypatch.delattr(cramjam.lz4, "decompress_into")
    assert decompress(Codec.LZ4, frame([orders(20)], flags, block_size=0x70), LIMIT) == orders(20)


@pytest.mark.parametrize(
    ("read", "data"),
    [
        (is_standard_lz4, frame([b"a"] * 50)),
        (standardize_lz4, frame([b"a"] * 50)),
        (standardize_snappy, SNAPPY_HEADER * 51),
    ],
    ids=["scan", "lz4", "snappy"],
)
def test_other_threads_can_run_after_each_block(read, data):
    with cProfile.Profile() as profile:
        read(data)
    assert [entry.callcount for entry in profile.getstats() if entry.code is let_threads_run.__code__] == [50]
