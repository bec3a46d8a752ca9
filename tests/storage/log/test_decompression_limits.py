"""Limits on decompressing and decoding client batches."""

from __future__ import annotations

import tracemalloc
from typing import Any

import pytest

from blumfeld.protocol.batch import HEADER_SIZE
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log import log_validator, record_validator
from tests.storage.builders import NOW, LogHarness, batch

CODECS = [Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD]
OPENING: list[dict[str, Any]] = [
    {"validate_records": True},
    {"cleanup_policy": ("compact",)},
    {"compression_type": "uncompressed"},
]
MIB = 1 << 20


def bomb(size: int, codec: Codec) -> bytearray:
    """Build a batch whose records decompress to `size` bytes."""
    around = len(batch(bytes(size - 20))) - HEADER_SIZE - (size - 20)
    return batch(bytes(size - around), codec=codec, timestamp=NOW)


@pytest.mark.parametrize("codec", CODECS, ids=lambda codec: codec.name)
@pytest.mark.parametrize("settings", OPENING, ids=lambda settings: next(iter(settings)))
def test_decompressed_size_limit_is_exact(bench: LogHarness, settings: dict[str, Any], codec: Codec) -> None:
    bench.configure(max_decompressed_bytes=MIB, segment_bytes=8 * MIB, max_message_bytes=8 * MIB, **settings)
    bench.append(bomb(MIB, codec))
    result = bench.try_append(bomb(MIB + 1, codec))
    assert result.error is ErrorCode.CORRUPT_MESSAGE
    assert str(MIB) in (result.message or "")
    assert bench.log.log_end_offset == 1


def test_batch_with_too_many_records_is_rejected(bench: LogHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (log_validator, record_validator):
        monkeypatch.setattr(module, "MAX_DECODED_RECORDS", 100)
    bench.configure(cleanup_policy=("compact",))
    bench.append(batch(count=100))
    result = bench.try_append(batch(count=101))
    assert result.error is ErrorCode.CORRUPT_MESSAGE
    assert "101 records" in (result.message or "")


def test_number_of_record_errors_is_limited(bench: LogHarness) -> None:
    bench.configure(cleanup_policy=("compact",))
    result = bench.try_append(batch(count=1500, key=None))
    assert result.error is ErrorCode.INVALID_RECORD
    assert len(result.record_errors) == 1000


def test_timestamp_lookup_skips_a_decompression_bomb_in_bounded_memory(bench: LogHarness) -> None:
    bench.configure(max_decompressed_bytes=MIB, segment_bytes=8 * MIB, validate_records=False)
    bench.append(bomb(64 * MIB, Codec.ZSTD))
    bench.append(batch(b"after", timestamp=NOW + 1))
    tracemalloc.start()
    found = bench.look_up(NOW)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert found is not None
    assert found.offset == 1, "the oversized batch must be skipped"
    assert peak < 4 * MIB
