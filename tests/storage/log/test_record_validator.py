"""A leader validates every record of a client's batch, but stored and replicated batches are never rejected."""

from __future__ import annotations

import pytest

from blumfeld.protocol.batch import HEADER_SIZE, RecordBatch
from blumfeld.protocol.compression import Codec, compress
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.primitives import encode_varint
from blumfeld.protocol.records import Header, Record, build_batch, read_records, replace_payload
from blumfeld.storage.errors import WouldBlock
from blumfeld.storage.log.log_config import LogConfig
from blumfeld.storage.log.record_validator import Budget, must_validate, validate_records
from tests.storage.builders import NOW, LogHarness, batch

TWO = bytes(batch(count=2)[HEADER_SIZE:])
CODECS = pytest.mark.parametrize("codec", Codec, ids=lambda codec: codec.name)


def record(fields: str) -> bytes:
    body = bytes.fromhex("00 00 00" + fields)
    return encode_varint(len(body)) + body


MALFORMED = {
    "too few records": (TWO, 3),
    "too many records": (TWO, 1),
    "a truncated record": (TWO[:-1], 2),
    "trailing bytes": (TWO + b"\0", 2),
    "a negative record size": (b"\x01" + TWO[1:], 2),
    "an endless varint": (b"\xff" * 20, 1),
    "a key beyond its record": (record("7e 01 00"), 1),
    "a value length of -2": (record("01 03 00"), 1),
    "a negative header count": (record("01 01 01"), 1),
    "a null header key": (record("01 01 02 01 01"), 1),
    "unused bytes in a record": (record("01 01 00 00"), 1),
}


def with_records(payload: bytes, count: int, codec: int = Codec.NONE) -> bytes:
    return replace_payload(RecordBatch(batch(count=count)), codec, compress(codec, payload))


@pytest.mark.parametrize("fault", MALFORMED)
def test_malformed_records_are_rejected(log_harness: LogHarness, fault: str) -> None:
    for codec in Codec:
        assert log_harness.try_append(with_records(*MALFORMED[fault], codec)).error is ErrorCode.INVALID_RECORD
    assert log_harness.append(with_records(record("01 01 00"), 1)).base_offset == 0


def test_records_that_do_not_match_their_codec_are_rejected(log_harness: LogHarness) -> None:
    for codec in list(Codec)[1:]:
        assert (
            log_harness.try_append(replace_payload(RecordBatch(batch(count=2)), codec, TWO)).error
            is ErrorCode.CORRUPT_MESSAGE
        )


@CODECS
def test_wrong_offset_deltas_are_rejected_or_corrected(log_harness: LogHarness, codec: Codec) -> None:
    records = [Record(offset, NOW, b"k", b"%d" % offset, (Header("h", None),)) for offset in (900, -3, 900)]
    log_harness.append()
    data = build_batch(records, codec=codec, last_offset=2)
    if codec is not Codec.NONE:
        assert log_harness.try_append(data).error is ErrorCode.INVALID_RECORD
        log_harness.configure(compression_type="uncompressed")
    log_harness.append(data)
    stored = RecordBatch(log_harness.read(1).records)
    assert (stored.codec, stored.is_valid_crc()) == (Codec.NONE, True)
    assert list(read_records(stored)) == [each._replace(offset=n) for n, each in enumerate(records, 1)]


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.LZ4])
@pytest.mark.parametrize("distance", [-1001, 1001])
def test_the_header_cannot_hide_a_timestamp(log_harness: LogHarness, codec: Codec, distance: int) -> None:
    log_harness.configure(message_timestamp_before_max_ms=1000, message_timestamp_after_max_ms=1000)
    records = [Record(n, timestamp, None, b"") for n, timestamp in enumerate((NOW, -1, NOW + distance, NOW))]
    result = log_harness.try_append(build_batch(records, codec=codec, max_timestamp=NOW))
    assert result.error is ErrorCode.INVALID_TIMESTAMP
    assert [index for index, _ in result.record_errors] == [2]


@pytest.mark.parametrize("claimed", [NOW + 1, NOW + 500])
def test_a_wrong_max_timestamp_is_corrected(log_harness: LogHarness, claimed: int) -> None:
    log_harness.append(build_batch([Record(0, NOW, None, b""), Record(1, NOW + 9, None, b"")], max_timestamp=claimed))
    stored = RecordBatch(log_harness.read(0).records)
    assert (stored.max_timestamp, stored.is_valid_crc()) == (NOW + 9, True)


@pytest.mark.parametrize("way", ["follower", "validation off"])
def test_an_unvalidated_batch_survives_recovery(log_harness: LogHarness, way: str) -> None:
    data = with_records(*MALFORMED["too few records"])
    (log_harness.follow if way == "follower" else log_harness.configure(validate_records=False).append)(data)
    log_harness.configure(validate_records=True).reopen()
    assert bytes(log_harness.read(0).records)[HEADER_SIZE:] == TWO
    assert log_harness.append().base_offset == 3


@pytest.mark.parametrize("work", ["bytes", "records", "headers", "recompression"])
def test_every_kind_of_work_counts_against_the_budget(work: str) -> None:
    config = LogConfig(compression_type="gzip" if work == "recompression" else "producer")
    data = {
        "bytes": lambda: batch(bytes(2 << 20), codec=Codec.ZSTD),
        "records": lambda: batch(count=20_000),
        "headers": lambda: build_batch([Record(0, NOW, None, None, (Header("", None),) * 20_000)]),
        "recompression": lambda: batch(bytes(200_000)),
    }[work]()
    with pytest.raises(WouldBlock):
        validate_records(RecordBatch(data), config, NOW, from_client=True, budget=Budget())
    assert validate_records(RecordBatch(data), config, NOW, from_client=True).error is ErrorCode.NONE


@CODECS
@pytest.mark.parametrize(("limit", "is_too_large"), [(907, False), (906, True)])
def test_decompressed_size_limit_applies_to_each_compressed_record(
    codec: Codec, limit: int, is_too_large: bool
) -> None:
    values = [bytes(800), bytes(900), bytes(800)]  # A record has 7 bytes besides its value.
    produced = RecordBatch(build_batch([Record(i, NOW, None, value) for i, value in enumerate(values)], codec=codec))
    config = LogConfig(max_decompressed_message_bytes=limit, validate_records=False)
    assert must_validate(produced, config, NOW, from_client=True) is bool(codec)
    result = validate_records(produced, config, NOW, from_client=True)
    if is_too_large and codec:
        assert result.error is ErrorCode.INVALID_RECORD
        assert result.message == "record 1 has 907 bytes, which exceeds max.decompressed.message.bytes=906"
    else:
        assert result.error is ErrorCode.NONE
