"""Generates valid and invalid record batches for Produce requests.

Invalid batches have wrong counts, offsets, timestamps, codecs, attributes, producer fields, magic bytes or lengths. The
CRC is recomputed where the error is meant to pass the CRC check. Decompression bombs expand to hundreds of megabytes or
millions of records.
"""

from __future__ import annotations

import random
import struct
import time
from collections.abc import Callable
from functools import cache

from blumfeld.protocol.checksum import crc32c
from blumfeld.protocol.compression import Codec, compress
from blumfeld.protocol.records import Record, build_batch

LENGTH_AT, EPOCH_AT, MAGIC_AT, CRC_AT, ATTRIBUTES_AT = 8, 12, 16, 17, 21
LAST_DELTA_AT, BASE_TIME_AT, MAX_TIME_AT, PRODUCER_AT, COUNT_AT = 23, 27, 35, 43, 57
HEADER_BYTES = 61
BOMB_BYTES = 300 << 20
BOMB_RECORDS = 3_000_000
BOMBS = 6
EXTREME_VALUES = (-(2**31), -1, 0, 1, 2, 1000, 2**31 - 1)


class Batches:
    """A generator of random record batches."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._mutations: tuple[Callable[[], bytes], ...] = (
            self._wrong_crc,
            self._wrong_length,
            self._wrong_count,
            self._wrong_times,
            self._wrong_flags,
            self._wrong_payload,
            self._wrong_magic,
            self._producer,
            self._several,
            self._cut,
        )

    def records(self) -> bytes:
        """Return the records of one partition in a Produce request, valid or not."""
        draw = self._rng.random()
        if draw < 0.35:
            return self.valid()
        if draw < 0.37:
            return bomb(self._rng.randrange(BOMBS))
        return self._rng.choice(self._mutations)()

    def valid(self) -> bytes:
        """Return a valid batch."""
        rng = self._rng
        now = int(time.time() * 1000)
        records = [
            Record(i, now, rng.choice((b"k", b"l")), rng.choice((b"v", b"w" * 100, None)))
            for i in range(rng.choice((1, 1, 2, 5)))
        ]
        return build_batch(records, codec=rng.choice(tuple(Codec)))

    def _wrong_crc(self) -> bytes:
        return _patched(self.valid(), CRC_AT, ">I", self._rng.randrange(2**32), seal=False)

    def _wrong_length(self) -> bytes:
        return _patched(self.valid(), LENGTH_AT, ">i", self._rng.choice((*EXTREME_VALUES, 49, 48, 50)), seal=False)

    def _wrong_count(self) -> bytes:
        at = self._rng.choice((COUNT_AT, LAST_DELTA_AT))
        count = self._rng.choice(EXTREME_VALUES)
        batch = _patched(self.valid(), at, ">i", count)
        if self._rng.random() < 0.3 and count < 2**31 - 1:  # Make both fields agree on the wrong count.
            batch = _patched(_patched(batch, COUNT_AT, ">i", count), LAST_DELTA_AT, ">i", max(count - 1, -(2**31)))
        return batch

    def _wrong_times(self) -> bytes:
        at = self._rng.choice((BASE_TIME_AT, MAX_TIME_AT))
        return _patched(self.valid(), at, ">q", self._rng.choice((-(2**63), -2, -1, 0, 2**62, 2**63 - 1)))

    def _wrong_flags(self) -> bytes:
        flags = self._rng.choice((5, 6, 7, 0x08, 0x10, 0x20, 0x30, 0x40, 0x80, 0x7FFF, -1, -(2**15)))
        return _patched(self.valid(), ATTRIBUTES_AT, ">h", flags)

    def _wrong_payload(self) -> bytes:
        """Return a batch with a valid header and a payload that does not match its codec."""
        batch = bytearray(self.valid())
        for _ in range(self._rng.choice((1, 1, 3, 10))):
            if len(batch) > HEADER_BYTES:
                batch[self._rng.randrange(HEADER_BYTES, len(batch))] = self._rng.randrange(256)
        codec = self._rng.choice((0, 1, 2, 3, 4))
        return _patched(bytes(batch), ATTRIBUTES_AT, ">h", codec)

    def _wrong_magic(self) -> bytes:
        return _patched(self.valid(), MAGIC_AT, ">b", self._rng.choice((0, 1, 3, -1, 127)), seal=False)

    def _producer(self) -> bytes:
        rng = self._rng
        batch = _patched(self.valid(), PRODUCER_AT, ">q", rng.choice((0, 1, 1000, -2, 2**63 - 1)))
        batch = _patched(batch, PRODUCER_AT + 8, ">h", rng.choice((0, 1, -1, 2**15 - 1)))
        batch = _patched(batch, PRODUCER_AT + 10, ">i", rng.choice((0, 1, 2, -1, 2**31 - 1)))
        return _patched(batch, ATTRIBUTES_AT, ">h", rng.choice((0, 0x10, 0x30)))

    def _several(self) -> bytes:
        return self.valid() + self._rng.choice((self.valid, self._wrong_count, self._wrong_length))()

    def _cut(self) -> bytes:
        batch = self.valid()
        return batch[: self._rng.randrange(len(batch))]


@cache
def bomb(which: int) -> bytes:
    """Return a small batch that decompresses to a very large one."""
    if which < 4:
        codec = (Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD)[which]
        size = BOMB_BYTES if codec in (Codec.GZIP, Codec.ZSTD) else BOMB_BYTES // 10
        payload, count = bytes(size), 1
    else:  # Millions of minimal records.
        codec = (Codec.GZIP, Codec.ZSTD)[which - 4]
        payload, count = b"\x0c\x00\x00\x00\x01\x01\x00" * BOMB_RECORDS, BOMB_RECORDS
    batch = build_batch([Record(0, int(time.time() * 1000), None, None)])[:HEADER_BYTES] + compress(codec, payload)
    batch = _patched(batch, LENGTH_AT, ">i", len(batch) - 12, seal=False)
    batch = _patched(_patched(batch, COUNT_AT, ">i", count), LAST_DELTA_AT, ">i", count - 1)
    return _patched(batch, ATTRIBUTES_AT, ">h", codec)


def make_bombs() -> None:
    """Build and cache all decompression bombs, which take up to a second of CPU time each."""
    for which in range(BOMBS):
        bomb(which)


def _patched(batch: bytes, at: int, form: str, value: int, *, seal: bool = True) -> bytes:
    """Return the batch with one header field replaced. Recompute the CRC if `seal` is true."""
    changed = bytearray(batch)
    struct.pack_into(form, changed, at, value)
    if seal:
        struct.pack_into(">I", changed, CRC_AT, crc32c(bytes(changed[ATTRIBUTES_AT:])))
    return bytes(changed)
