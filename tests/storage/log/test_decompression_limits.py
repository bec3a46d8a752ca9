"""Limits on decompressing and decoding client batches."""

from __future__ import annotations

import tracemalloc
from typing import Any

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.protocol.batch import HEADER_SIZE, RecordBatch
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log import log_config, log_validator, record_validator
from blumfeld.storage.log_config_cache import LogConfigCache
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
def test_decompressed_size_limit_is_exact(log_harness: LogHarness, settings: dict[str, Any], codec: Codec) -> None:
    log_harness.configure(max_decompressed_bytes=MIB, segment_bytes=8 * MIB, max_message_bytes=8 * MIB, **settings)
    log_harness.append(bomb(MIB, codec))
    result = log_harness.try_append(bomb(MIB + 1, codec))
    assert result.error is ErrorCode.CORRUPT_MESSAGE
    assert str(MIB) in (result.message or "")
    assert log_harness.log.log_end_offset == 1


@pytest.mark.parametrize(
    ("settings", "overrides", "limit"),
    [
        ([], {}, 64 * MIB),
        (["message.max.bytes=100000000"], {}, 100_000_000),
        (["message.max.bytes=100000000"], {"max.message.bytes": "1000"}, 64 * MIB),
        ([], {"max.message.bytes": "1000000000"}, 256 * MIB),
        ([f"blumfeld.max.decompressed.bytes={64 * MIB}"], {"max.message.bytes": "100000000"}, 64 * MIB),
    ],
)
def test_limit_follows_max_message_bytes_unless_it_is_set(settings, overrides, limit: int) -> None:
    assert LogConfigCache(load(settings=settings)).of(overrides).produce_decompression_limit == limit


def test_accepted_batch_is_found_by_timestamp_after_the_limit_is_lowered(
    log_harness: LogHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_config, "DEFAULT_DECOMPRESSED_BYTES", MIB)
    large = bomb(MIB + 1, Codec.ZSTD)
    log_harness.configure(segment_bytes=8 * MIB, max_message_bytes=2 * MIB)
    log_harness.append(bytearray(large))
    log_harness.configure(max_message_bytes=MIB)
    assert log_harness.try_append(large).error is ErrorCode.CORRUPT_MESSAGE
    for explicit in (None, MIB):
        found = log_harness.configure(max_decompressed_bytes=explicit).look_up(NOW)
        assert found is not None
        assert found.offset == 0


@pytest.mark.parametrize(("size", "codec"), [(1000, Codec.ZSTD), (1001, Codec.NONE)])
def test_batch_is_not_compressed_beyond_what_can_be_read(
    log_harness: LogHarness, monkeypatch: pytest.MonkeyPatch, size: int, codec: Codec
) -> None:
    monkeypatch.setattr(record_validator, "MAX_DECOMPRESSED_BYTES", 1000)
    log_harness.configure(compression_type="zstd")
    result = record_validator.validate_records(
        RecordBatch(bomb(size, Codec.NONE)), log_harness.config, NOW, from_client=True
    )
    assert result.error is ErrorCode.NONE
    assert (Codec.NONE if result.rewritten is None else RecordBatch(result.rewritten).codec) == codec


def test_batch_with_too_many_records_is_rejected(log_harness: LogHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (log_validator, record_validator):
        monkeypatch.setattr(module, "MAX_DECODED_RECORDS", 100)
    log_harness.configure(cleanup_policy=("compact",))
    log_harness.append(batch(count=100))
    result = log_harness.try_append(batch(count=101))
    assert result.error is ErrorCode.CORRUPT_MESSAGE
    assert "101 records" in (result.message or "")


def test_number_of_record_errors_is_limited(log_harness: LogHarness) -> None:
    log_harness.configure(cleanup_policy=("compact",))
    result = log_harness.try_append(batch(count=1500, key=None))
    assert result.error is ErrorCode.INVALID_RECORD
    assert len(result.record_errors) == 1000


@pytest.mark.slow
def test_timestamp_lookup_skips_a_decompression_bomb_in_bounded_memory(log_harness: LogHarness) -> None:
    log_harness.configure(max_decompressed_bytes=MIB, segment_bytes=8 * MIB, validate_records=False)
    log_harness.append(bomb(64 * MIB, Codec.ZSTD))
    log_harness.append(batch(b"after", timestamp=NOW + 1))
    tracemalloc.start()
    found = log_harness.look_up(NOW)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert found is not None
    assert found.offset == 1, "the oversized batch must be skipped"
    assert peak < 4 * MIB
