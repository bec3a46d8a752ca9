"""Validates and recompresses record batches before a leader appends them (Kafka's `LogValidator`).

These checks do not depend on the log's contents; the producer state checks sequences. Most of them use only batch
headers. Records are decoded only to check keys for compacted topics, to change the compression type, and to identify
the invalid records of a rejected batch. Unlike Kafka, which inspects every compressed batch, this module trusts the
header's record count and timestamps unless the max timestamp is unset (`max_timestamps.py`).

Invariant: validation modifies neither the buffer nor the log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, TypeAlias

from blumfeld.protocol.batch import (
    APPEND_TIME_FLAG,
    CONTROL_FLAG,
    HEADER,
    HEADER_SIZE,
    MAGIC,
    PREFIX_SIZE,
    TRANSACTIONAL_FLAG,
    CorruptBatch,
    RecordBatch,
    UnsupportedMagic,
)
from blumfeld.protocol.checksum import crc32c
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.storage.log.log_config import FOREVER
from blumfeld.storage.log.max_timestamps import MAX_DECODED_RECORDS, NO_TIMESTAMP, from_records

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.storage.log.log_config import LogConfig
    from blumfeld.storage.segment.scan import HeaderFields

Origin: TypeAlias = Literal["client", "coordinator", "raft"]
_MAX_RECORD_ERRORS = 1000
"""The maximum number of invalid records that a response lists for one batch."""
_MAX_CODEC = 4
_ALL_BUT_TRANSACTIONAL = ~TRANSACTIONAL_FLAG
_MAGIC_AT = 16
_ATTRIBUTES_AT = 21
_unpack_header = HEADER.unpack_from


class AppendRejected(Exception):
    """An append failed validation. The exception carries the error code and any per-record errors."""

    def __init__(self, error: ErrorCode, message: str, record_errors: tuple[tuple[int, str], ...] = ()) -> None:
        super().__init__(message)
        self.error = error
        self.message = message
        self.record_errors = record_errors


def plain_header(view: memoryview, config: LogConfig, now_ms: int) -> HeaderFields | None:
    """Return the header of `view` if it is a single client batch whose header and CRC pass all checks.

    Return None if the batch needs full validation. Use this only for logs that need not decode records and that keep
    the producer's timestamps.
    """
    size = len(view)
    if size < HEADER_SIZE:
        return None
    header: HeaderFields = _unpack_header(view)
    base, length, _, magic, crc, attributes, delta, base_timestamp, max_timestamp, _, _, _, count = header
    latest = now_ms + config.message_timestamp_after_max_ms
    earliest = now_ms - config.message_timestamp_before_max_ms
    if (
        length == size - PREFIX_SIZE
        and magic == MAGIC
        and base == 0
        and 0 <= delta == count - 1
        and 0 <= attributes & _ALL_BUT_TRANSACTIONAL <= _MAX_CODEC
        and size <= config.max_message_bytes
        and size <= config.segment_bytes
        and earliest <= base_timestamp <= max_timestamp <= latest
        and max_timestamp >= 0
        and crc32c(view[_ATTRIBUTES_AT:]) == crc
    ):
        return header
    return None


def split(records: Buffer) -> list[RecordBatch]:
    """Split a buffer into batches. Raise `AppendRejected` unless it consists of one or more complete batches."""
    if not len(records):
        raise AppendRejected(ErrorCode.INVALID_RECORD, "the request contains no record batch")
    batches = []
    position = 0
    while position < len(records):
        try:
            batch = RecordBatch(records, position)
        except UnsupportedMagic as error:
            old = len(records) - position > _MAGIC_AT and records[position + _MAGIC_AT] < 2
            code = ErrorCode.INVALID_RECORD if old else ErrorCode.CORRUPT_MESSAGE
            raise AppendRejected(code, str(error)) from None
        except CorruptBatch as error:
            raise AppendRejected(ErrorCode.CORRUPT_MESSAGE, str(error)) from None
        batches.append(batch)
        position += batch.length
    return batches


def check(batches: list[RecordBatch], config: LogConfig, *, origin: Origin, leader_epoch: int, now_ms: int) -> None:
    """Validate the batches in the same order as Kafka, and raise `AppendRejected` for the first error."""
    for batch in batches:
        _check_bytes(batch, config, origin, leader_epoch)
    for batch in batches:
        if origin == "client":
            _check_client(batch)
        if batch.codec > _MAX_CODEC:
            raise AppendRejected(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"compression type {batch.codec} is unknown")
        if origin != "raft":
            _check_records(batch, config, origin, now_ms)


def _check_bytes(batch: RecordBatch, config: LogConfig, origin: Origin, leader_epoch: int) -> None:
    if origin == "raft" and batch.leader_epoch != leader_epoch:
        raise AppendRejected(
            ErrorCode.INVALID_RECORD, f"the batch has leader epoch {batch.leader_epoch}, not {leader_epoch}"
        )
    if origin == "client" and batch.base_offset != 0:
        raise AppendRejected(
            ErrorCode.INVALID_RECORD, f"the base offset of a batch should be 0, but is {batch.base_offset}"
        )
    if batch.length > config.max_message_bytes:
        raise AppendRejected(
            ErrorCode.MESSAGE_TOO_LARGE,
            f"the batch has {batch.length} bytes, which exceeds max.message.bytes={config.max_message_bytes}",
        )
    if not batch.is_valid_crc():
        raise AppendRejected(
            ErrorCode.CORRUPT_MESSAGE, f"the batch's CRC does not match its contents (stored CRC: {batch.crc})"
        )


def _check_client(batch: RecordBatch) -> None:
    count = batch.record_count
    if batch.last_offset_delta < 0:
        message = f"the batch's last offset is {-batch.last_offset_delta} below its base offset"
    elif count <= 0:
        message = f"the batch has an invalid record count of {count}"
    elif batch.last_offset_delta + 1 != count:
        message = (
            f"the batch's offset range covers {batch.last_offset_delta + 1} records, but its record count is {count}"
        )
    elif batch.is_control:
        message = "clients may not write control records"
    elif batch.producer_id >= 0 and batch.base_sequence < 0:
        message = f"the batch of producer {batch.producer_id} has an invalid sequence number {batch.base_sequence}"
    else:
        return
    raise AppendRejected(ErrorCode.INVALID_RECORD, message)


def _check_records(batch: RecordBatch, config: LogConfig, origin: Origin, now_ms: int) -> None:
    """Check a batch's timestamps and, for a compacted topic, that every record has a key."""
    if config.log_append_time:
        if batch.attributes & APPEND_TIME_FLAG:
            errors = ((0, "the producer must not set the timestamp type to LogAppendTime"),)
            raise AppendRejected(ErrorCode.INVALID_TIMESTAMP, errors[0][1], errors)
        suspect = False
    else:
        earliest = now_ms - config.message_timestamp_before_max_ms
        latest = now_ms + config.message_timestamp_after_max_ms
        suspect = not earliest <= batch.base_timestamp <= latest or not earliest <= batch.max_timestamp <= latest
    keyed = config.compact and origin == "client"
    if suspect or keyed:
        _check_decoded_records(batch, config, keyed=keyed, now_ms=now_ms)


def _check_decoded_records(batch: RecordBatch, config: LogConfig, *, keyed: bool, now_ms: int) -> None:
    from blumfeld.protocol.records import read_records

    earliest = now_ms - config.message_timestamp_before_max_ms
    latest = min(now_ms + config.message_timestamp_after_max_ms, FOREVER)
    timed = not config.log_append_time
    errors: list[tuple[int, str]] = []
    has_invalid_timestamp = False
    try:
        for index, record in enumerate(read_records(batch, config.max_decompressed_bytes, MAX_DECODED_RECORDS)):
            if keyed and record.key is None:
                error = "a compacted topic cannot accept a record without a key"
            elif timed and record.timestamp != NO_TIMESTAMP and not earliest <= record.timestamp <= latest:
                has_invalid_timestamp = True
                error = f"timestamp {record.timestamp} is outside the allowed range [{earliest}, {latest}]"
            else:
                continue
            if len(errors) < _MAX_RECORD_ERRORS:
                errors.append((index, error))
    except ProtocolError as error:
        raise AppendRejected(ErrorCode.CORRUPT_MESSAGE, str(error)) from None
    if has_invalid_timestamp:
        raise AppendRejected(
            ErrorCode.INVALID_TIMESTAMP,
            "one or more records have a timestamp that the topic does not allow",
            tuple(errors),
        )
    if errors:
        raise AppendRejected(
            ErrorCode.INVALID_RECORD, "one or more records were rejected: " + errors[0][1], tuple(errors)
        )


def derive_max_timestamp(batch: RecordBatch, config: LogConfig, now_ms: int) -> int:
    """Return the largest timestamp of the records, for a header that lacks it.

    Raises `AppendRejected` if the records cannot be decoded, or if that timestamp is too far in the future.
    """
    try:
        largest = from_records(batch, config)
    except ProtocolError as error:
        raise AppendRejected(ErrorCode.CORRUPT_MESSAGE, str(error)) from None
    if largest > now_ms + config.message_timestamp_after_max_ms:
        _check_decoded_records(batch, config, keyed=False, now_ms=now_ms)
    return largest


def target_codec(config: LogConfig, batch: RecordBatch) -> int:
    """Return the compression codec with which a batch must be stored."""
    if config.compression_type == "producer" or batch.attributes & CONTROL_FLAG:
        return batch.codec
    return Codec.NONE if config.compression_type == "uncompressed" else Codec[config.compression_type.upper()]


def recompress(batch: RecordBatch, codec: int, config: LogConfig) -> bytes:
    """Recompress a batch with another codec. Raise `AppendRejected` if it is corrupt or becomes too large."""
    from blumfeld.protocol.records import recompress

    try:
        rebuilt = recompress(batch, codec, config.max_decompressed_bytes, level=config.compression_level(codec))
    except CorruptBatch as error:
        raise AppendRejected(ErrorCode.CORRUPT_MESSAGE, str(error)) from None
    if len(rebuilt) > config.max_message_bytes:
        raise AppendRejected(
            ErrorCode.MESSAGE_TOO_LARGE,
            f"after recompression the batch has {len(rebuilt)} bytes, which exceeds "
            f"max.message.bytes={config.max_message_bytes}",
        )
    return rebuilt
