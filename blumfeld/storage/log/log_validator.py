"""Validates record batches before a leader appends them (Kafka's `LogValidator`).

These checks do not depend on the log's contents. Producer sequence numbers are checked separately, in
`state_manager.py`. This module checks batch headers, and `record_validator.py` checks the records. Followers and
recovery skip both sets of checks, so that they do not reject a batch that a leader has already stored.

Invariant: validation modifies neither the buffer nor the log.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, TypeAlias

from blumfeld.kernel import kernel, let_threads_run
from blumfeld.protocol.batch import (
    APPEND_TIME_FLAG,
    ATTRIBUTES,
    ATTRIBUTES_AT,
    BASE_TIMESTAMP,
    CODEC_MASK,
    HEADER,
    HEADER_SIZE,
    MAGIC,
    MAGIC_AT,
    MAX_TIMESTAMP,
    PREFIX_SIZE,
    RECORD_COUNT,
    TRANSACTIONAL_FLAG,
    CorruptBatch,
    RecordBatch,
    UnsupportedMagic,
)
from blumfeld.protocol.checksum import crc32c
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log.max_timestamps import MAX_DECODED_RECORDS, NO_TIMESTAMP
from blumfeld.storage.log.record_validator import ValidatedRecords, must_validate, validate_records

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.storage.log.log_config import LogConfig

Origin: TypeAlias = Literal["client", "coordinator", "raft"]
PlainHeader: TypeAlias = tuple[int, ...]
"""The fields of a batch header. Compiled code would copy a tuple of fixed length at every call."""
_MAX_CODEC: Final = 4
_ALL_BUT_TRANSACTIONAL: Final = ~TRANSACTIONAL_FLAG
_unpack_header: Final = HEADER.unpack_from


class AppendRejected(Exception):
    """An append failed validation. The exception carries the error code and any per-record errors."""

    def __init__(self, error: ErrorCode, message: str, record_errors: tuple[tuple[int, str], ...] = ()) -> None:
        super().__init__(message)
        self.error = error
        self.message = message
        self.record_errors = record_errors


def plain_header(view: memoryview, config: LogConfig, now_ms: int) -> PlainHeader | None:
    """Validate the header and CRC of a produced batch for the fast append path.

    Return the header fields if `view` holds exactly one valid batch, or None if full validation is needed. Use this
    only for logs that neither recompress batches nor use LogAppendTime.
    """
    size = len(view)
    if size < HEADER_SIZE:
        return None
    header: PlainHeader = _unpack_header(view)
    base, length, _, magic, crc, attributes, delta, base_timestamp, max_timestamp, _, _, _, count = header
    if (
        length == size - PREFIX_SIZE
        and magic == MAGIC
        and base == 0
        and 0 <= delta == count - 1
        and 0 <= attributes & _ALL_BUT_TRANSACTIONAL <= _MAX_CODEC
        and size <= config.max_message_bytes
        and size <= config.segment_bytes
        and base_timestamp <= max_timestamp
        and now_ms - base_timestamp <= config.message_timestamp_before_max_ms
        and max_timestamp - now_ms <= config.message_timestamp_after_max_ms
        and max_timestamp >= 0
        and crc32c(view[ATTRIBUTES_AT:]) == crc
    ):
        return header
    return None


def has_plain_records(
    view: memoryview, header: PlainHeader, config: LogConfig, now_ms: int, validated: ValidatedRecords | None
) -> bool:
    """Return whether a batch's records are known to be valid and can be stored unchanged.

    False means that the batch needs full validation. The batch must have passed `plain_header`.
    """
    if validated is not None:
        return not validated.error and validated.rewritten is None and validated.max_timestamp == header[MAX_TIMESTAMP]
    if not (config.validate_records or config.compact or config.limits_record_size):
        return True
    count, base = header[RECORD_COUNT], header[BASE_TIMESTAMP]
    if header[ATTRIBUTES] & CODEC_MASK or count > MAX_DECODED_RECORDS:
        return False
    try:
        lowest, highest, has_keys, is_sequential = kernel.check_records(
            view.tobytes(), HEADER_SIZE, count, let_threads_run
        )
    except ValueError:
        return False
    return (
        is_sequential
        and base + highest == header[MAX_TIMESTAMP]
        and now_ms - base - lowest <= config.message_timestamp_before_max_ms
        and (has_keys or not config.compact)
    )


def split(records: Buffer) -> list[RecordBatch]:
    """Split a buffer into batches. Raise `AppendRejected` unless it consists of one or more complete batches."""
    if not len(records):
        raise AppendRejected(ErrorCode.INVALID_RECORD, "the request contains no record batch")
    batches = []
    position = 0
    while position < len(records):
        try:
            batch = RecordBatch(records, position)
        except UnsupportedMagic as unsupported:
            old = len(records) - position > MAGIC_AT and records[position + MAGIC_AT] < 2
            code = ErrorCode.INVALID_RECORD if old else ErrorCode.CORRUPT_MESSAGE
            raise AppendRejected(code, str(unsupported)) from None
        except CorruptBatch as error:
            raise AppendRejected(ErrorCode.CORRUPT_MESSAGE, str(error)) from None
        batches.append(batch)
        position += batch.length
    return batches


def check(
    batches: list[RecordBatch],
    config: LogConfig,
    *,
    origin: Origin,
    leader_epoch: int,
    now_ms: int,
    validated: ValidatedRecords | None = None,
) -> list[ValidatedRecords | None]:
    """Validate the batches, running the checks in Kafka's order, and raise `AppendRejected` for the first error.

    `validated` is the result of validating the first batch's records, if the caller has already done that. Return a
    list with the record validation result of each batch. An entry is None if the batch's records were not read.
    """
    for batch in batches:
        _check_bytes(batch, config, origin, leader_epoch)
    results = []
    for batch in batches:
        if origin == "client":
            _check_client(batch)
        if batch.codec > _MAX_CODEC:
            raise AppendRejected(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"compression type {batch.codec} is unknown")
        results.append(None if origin == "raft" else _check_records(batch, config, origin, now_ms, validated))
        validated = None
    return results


def _check_bytes(batch: RecordBatch, config: LogConfig, origin: Origin, leader_epoch: int) -> None:
    if origin == "raft" and batch.leader_epoch != leader_epoch:
        raise AppendRejected(
            ErrorCode.INVALID_RECORD,
            f"the batch has leader epoch {batch.leader_epoch}, but the current leader epoch is {leader_epoch}",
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
        message = f"the batch's last offset is lower than its base offset by {-batch.last_offset_delta}"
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


def _check_records(
    batch: RecordBatch, config: LogConfig, origin: Origin, now_ms: int, validated: ValidatedRecords | None
) -> ValidatedRecords | None:
    """Validate the records of a batch, and raise `AppendRejected` if they are invalid.

    Return the validation result, or None if the records did not have to be read.
    """
    if batch.attributes & APPEND_TIME_FLAG:
        _check_append_time(batch, config, now_ms)
    from_client = origin == "client"
    if validated is None and must_validate(batch, config, now_ms, from_client=from_client):
        validated = validate_records(batch, config, now_ms, from_client=from_client)
    if validated is not None and validated.error:
        raise AppendRejected(validated.error, validated.message, validated.record_errors)
    return validated


def _check_append_time(batch: RecordBatch, config: LogConfig, now_ms: int) -> None:
    """Validate a batch whose producer set the timestamp type to LogAppendTime.

    As in Kafka, the batch is accepted only if the topic uses CreateTime and the batch's max timestamp is in the allowed
    range.
    """
    timestamp = batch.max_timestamp
    if (
        config.log_append_time
        or timestamp == NO_TIMESTAMP
        or not -config.message_timestamp_before_max_ms <= timestamp - now_ms <= config.message_timestamp_after_max_ms
    ):
        errors = ((0, "the producer must not set the timestamp type to LogAppendTime"),)
        raise AppendRejected(ErrorCode.INVALID_TIMESTAMP, errors[0][1], errors)
